package flow

import (
	"cmp"
	"slices"
	"strconv"

	"github.com/sidestep-dev/sidestep/internal/scope"
)

// Identity returns a stable ID for the step, used in idempotency keys. It is a hash of the flow and the step's address, so it survives
// editing or recreating the flow. Outside a flow, the step's name is hashed instead. For an event in flight, use IdentityFor.
//
// A flow may have several steps with the same address. Adding or removing one of them gives them all new IDs. Otherwise a step could
// inherit the ID of another, and the receiver would take its calls for duplicates.
func (s *Step) Identity() string { return s.identity }

// Sibling looks up a step of s's flow by its stable ID (see Step.Identity). It returns s if there is no such step.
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

// Exit returns an ID for s if its answer leaves the flow, and otherwise "". The ID is mixed into all later idempotency keys of the event.
// Without it, an event that reaches a later step twice, by two paths or in a loop, would look like a duplicate the second time.
func (s *Step) Exit() string { return s.exit }

// IdentityFor returns the ID of s to use in an event's idempotency keys. A flow edit can change a step's ID, but the keys of an event in
// flight must not change. So this is the ID that s had when the event entered the flow. If s was added later, it is the first ID that s
// had.
func (s *Step) IdentityFor(way Way) string {
	r := s.row
	if way.Began == "" || !s.inRow || way.Began == r.sums || r.sums == "" || s.Part.Filter {
		return s.identity
	}
	if identity := r.identitySince(way.Began, r.sums, s.Part.Number); identity != "" {
		return identity
	}
	// We no longer remember the flow version that the event started in. But if the step still has the same address, we can compute the
	// Identity that it had then.
	if i := r.numberIn(way.Began, r.sums, s.Part.Number); i >= 0 && way.Began.at(i) == r.sums.at(s.Part.Number) {
		return r.identityAt(way.Began, i, s.address())
	}
	return s.identity
}

// IdentityOf returns the Identity of the step that an event in s's log was meant for. A flow edit may since have moved or removed that
// step.
func (s *Step) IdentityOf(were Steps, way Way) string {
	if to, _ := s.StepFor(were, way); to != nil {
		return to.IdentityFor(way)
	}
	order, i, _ := s.row.locate(s, were, way)
	return cmp.Or(s.row.identitySince(cmp.Or(way.Began, order), order, i), s.identity)
}

// FormerStep is a step for which a stored event was meant, in the flow version Steps. Now is nil if an edit has removed the step.
type FormerStep struct {
	Identity string
	Steps    Steps
	Now      *Step
}

// FormerSteps returns the steps that may have been called with an event in s's log. The first is the step for which it was stored.
// At the start of a Sequence an event goes to whichever step is first at the time, so the first steps of all known versions follow.
func (s *Step) FormerSteps(were Steps, way Way) (all []FormerStep) {
	versions := []Steps{cmp.Or(were, way.Order())}
	if were == "" && s.row != nil && !s.Part.Parallel && s.Part.Number == 0 {
		for _, v := range s.row.versions() {
			versions = append(versions, v.Steps)
		}
	}
	for _, v := range versions {
		identity := ""
		now, err := s.StepFor(v, way)
		if now != nil {
			identity = now.IdentityFor(way)
		} else if err != nil {
			order, i, _ := s.row.locate(s, v, way)
			identity = cmp.Or(s.row.identitySince(cmp.Or(way.Began, order), order, i), s.row.identitySince(order, order, i))
		}
		if identity != "" && !slices.ContainsFunc(all, func(f FormerStep) bool { return f.Identity == identity }) {
			all = append(all, FormerStep{identity, v, now})
		}
	}
	return all
}

// identitySince takes step "number" of the given flow version, and returns the ID that this step had in the earlier version. If the step
// was added in between, it returns the step's first ID. It returns "" if the ID is unknown.
func (r *row) identitySince(earlier, version Steps, number int) string {
	for _, v := range r.between(earlier, version) {
		if i := r.numberIn(v.Steps, version, number); i >= 0 && i < len(v.Identities) {
			return v.Identities[i]
		}
	}
	return ""
}

// numberIn takes step "number" of the given flow version, and returns the number that this step had in the earlier version, or -1.
func (r *row) numberIn(earlier, version Steps, number int) int {
	return slices.IndexFunc(r.fates(earlier, version), func(f fate) bool { return f.isOne() && f.now[0] == number })
}

// identityAt computes the ID that a step has in the given version of the flow, for use in idempotency keys.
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

// identity computes a step's Identity. Steps with the same address are told apart by how many of them come before this one, and how many
// there are in all.
func (k rowKey) identity(address string, before, all int) string {
	return scope.Of(k.namespace, k.flow, strconv.FormatBool(k.filter), address, strconv.Itoa(before), strconv.Itoa(all))
}

// addIdentities computes Step.Identity and Step.Exit, from which idempotency keys are derived. Resolve the reply channels first.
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
		default: // use the flow's name, so that later idempotency keys do not depend on which step is last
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
