package flow

import (
	"cmp"
	"slices"
	"strconv"

	"github.com/sidestep-dev/sidestep/internal/scope"
)

// Identity returns a hash that stays the same when the step's flow is edited, or deleted and recreated. It is derived from the
// flow and address for a step of a Sequence or Parallel, and from the name for any other step.
//
// If an edit changes how often an address occurs in a flow, those steps get new identities. Otherwise the second occurrence could
// inherit the first one's identity, and skip an event whose Idempotency-Key it has already seen. In-flight events use
// IdentityFor.
func (s *Step) Identity() string { return s.identity }

// Sibling returns the step with the given Identity in the same flow as s, or s if there is none.
func (s *Step) Sibling(identity string) *Step {
	if s.row != nil && (s.identity != identity || s.Removed()) {
		for _, other := range s.row.steps {
			if other != nil && other.identity == identity {
				return other
			}
		}
	}
	return s
}

// Exit returns the value that is mixed into Run.Scope when the answer of s leaves its flow, or "" if the answer stays inside.
// Events of one run that reach a step by different paths, or in a loop, thus get different idempotency keys.
func (s *Step) Exit() string { return s.exit }

// IdentityFor returns the Identity that s had when an event entered the flow (way.Began), so that changing a step's address does
// not change the event's idempotency keys. For a step added since, it returns the step's first Identity.
func (s *Step) IdentityFor(way Way) string {
	r := s.row
	if way.Began == "" || !s.inRow || way.Began == r.sums || r.sums == "" || s.Part.Filter {
		return s.identity
	}
	if identity := r.identitySince(way.Began, r.sums, s.Part.Number); identity != "" {
		return identity
	}
	// The flow's history no longer has the version that the event entered. Recompute the identity, which is possible if the step
	// kept its address.
	if i := r.numberIn(way.Began, r.sums, s.Part.Number); i >= 0 && way.Began.at(i) == r.sums.at(s.Part.Number) {
		return r.identityAt(way.Began, i, s.address())
	}
	return s.identity
}

// IdentityOf returns the identity of an event's intended step. The event was stored for s, but its step may since have been moved
// or removed.
func (s *Step) IdentityOf(were Steps, way Way) string {
	if to, _ := s.StepFor(were, way); to != nil {
		return to.IdentityFor(way)
	}
	order, i, _ := s.row.locate(s, were, way)
	return cmp.Or(s.row.identitySince(cmp.Or(way.Began, order), order, i), s.identity)
}

// identitySince returns the Identity that a step had in the given earlier flow version or, if the step was added later, its first
// Identity. It returns "" if that is unknown. The last two arguments identify the step: a flow version and an index in it.
func (r *row) identitySince(earlier, version Steps, number int) string {
	for _, v := range r.between(earlier, version) {
		if i := r.numberIn(v.Steps, version, number); i >= 0 && i < len(v.Identities) {
			return v.Identities[i]
		}
	}
	return ""
}

// numberIn takes a step's number in one flow version, and returns its number in the given earlier version, or -1 if it had none.
func (r *row) numberIn(earlier, version Steps, number int) int {
	return slices.IndexFunc(r.fates(earlier, version), func(f fate) bool { return f.isOne() && f.now[0] == number })
}

// identityAt computes the Identity of the step with the given number and address in a version of the flow.
func (r *row) identityAt(version Steps, number int, address string) string {
	before, all := 0, 0
	for n := range version.Len() {
		if version.at(n) != version.at(number) {
			continue
		}
		if all++; n < number {
			before++
		}
	}
	return r.key.identity(address, before, all)
}

// identity computes a step's Identity from its address, the number of earlier steps with that address, and the total number with it.
func (k rowKey) identity(address string, before, all int) string {
	return scope.Of(k.namespace, k.flow, strconv.FormatBool(k.filter), address, strconv.Itoa(before), strconv.Itoa(all))
}

// addIdentities sets each step's identity and exit. The reply channels must already be resolved.
func (v *View) addIdentities() {
	type alike struct {
		row      rowKey
		address  string
		draining bool
	}
	twins := make(map[alike][]*Step)
	for _, s := range v.steps {
		switch r := s.row; {
		case s.Part.Flow == "":
			s.identity = scope.Of(s.Channel.log, cmp.Or(s.Name, s.UID))
		case s.inRow && r.complete && r.sums != "" && !s.Part.Filter:
			s.identity = r.identityAt(r.sums, s.Part.Number, s.address())
		default:
			key := alike{s.rowKey(), s.address(), s.Channel.Draining}
			twins[key] = append(twins[key], s)
		}
	}
	for key, steps := range twins {
		slices.SortFunc(steps, func(a, b *Step) int { return cmp.Or(a.Part.Number-b.Part.Number, cmp.Compare(a.UID, b.UID)) })
		for i, s := range steps {
			s.identity = key.row.identity(key.address, i, len(steps))
		}
	}
	for _, s := range v.steps {
		switch {
		case s.answersInsideFlow():
		case s.Part.Flow == "", s.Kind == PassesOn, s.Part.Parallel && !s.JoinsAnswer():
			s.exit = s.identity
		default: // use the flow's name, so that the exit does not depend on which step is last
			s.exit = scope.Of(s.Namespace, s.Part.Flow)
		}
	}
}

// answersInsideFlow reports whether the answer of s goes to the next step of a Sequence, or from a Parallel's filter to its branch.
func (s *Step) answersInsideFlow() bool {
	switch next := s.ReplyChannel; {
	case s.Part.Flow == "", s.IsBranch():
		return false
	case next == nil || s.awaitsSuccessor():
		return s.Part.Filter && s.Kind != PassesOn || s.RepliesOverHTTP() || s.EntersBranchOverHTTP(ToReply) || s.awaitsSuccessor()
	default:
		return next.Namespace == s.Namespace && !next.Entrance() &&
			slices.ContainsFunc(next.Subscriptions, func(n *Subscription) bool { return n.Part.Flow == s.Part.Flow })
	}
}
