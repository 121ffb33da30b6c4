package flow

import (
	"cmp"
	"slices"
	"strconv"

	"github.com/sidestep-dev/sidestep/internal/scope"
)

// Identity returns a hash that the step keeps when its flow is edited, or deleted and made again. A step of a Sequence or
// Parallel is known by its flow and its address, and any other step by its name.
//
// An edit that changes how often an address is in a flow gives those steps new identities. Else the second of two could
// inherit the identity of the first, and skip an event for a key that it has seen. Events under way use IdentityFor.
func (s *Step) Identity() string { return s.identity }

// Sibling returns the step of the flow of s that has an Identity, or else s.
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

// Exit returns what narrows the scope of a run whose event leaves its flow as the answer of s; "" if the answer stays in
// the flow. So two events of one run that reach a step on different ways, or in a circle, have different keys.
func (s *Step) Exit() string { return s.exit }

// IdentityFor returns the Identity that the step has for an event under way: the one that it had when the event set out, or
// else when it came into the flow. So a new address does not change the event's keys.
func (s *Step) IdentityFor(way Way) string {
	r := s.row
	if way.Began == "" || !s.inRow || way.Began == r.sums || r.sums == "" || s.Part.Filter {
		return s.identity
	}
	if identity := r.identitySince(way.Began, r.sums, s.Part.Number); identity != "" {
		return identity
	}
	// The version is forgotten. If the address is the same, the sums still tell how often it had that.
	if i := r.numberIn(way.Began, r.sums, s.Part.Number); i >= 0 && way.Began.at(i) == r.sums.at(s.Part.Number) {
		return r.identityAt(way.Began, i, s.address())
	}
	return s.identity
}

// IdentityOf is IdentityFor for the step that an event is stored for at s, even if that was removed. were is as in StepFor.
func (s *Step) IdentityOf(were Steps, way Way) string {
	if to, _ := s.StepFor(were, way); to != nil {
		return to.IdentityFor(way)
	}
	order, i, _ := s.row.locate(s, were, way)
	return cmp.Or(s.row.identitySince(cmp.Or(way.Began, order), order, i), s.identity)
}

// identitySince returns the first Identity that a step of a version has had since an earlier one, or "" if they are forgotten.
func (r *row) identitySince(earlier, version Steps, number int) string {
	for _, v := range r.between(earlier, version) {
		if i := r.numberIn(v.Steps, version, number); i >= 0 && i < len(v.Identities) {
			return v.Identities[i]
		}
	}
	return ""
}

// numberIn returns which number a step of a version had in an earlier one, or -1.
func (r *row) numberIn(earlier, version Steps, number int) int {
	return slices.IndexFunc(r.fates(earlier, version), func(f fate) bool { return f.isOne() && f.now[0] == number })
}

// identityAt returns the Identity of the step with a number and an address in a version of the flow.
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

// identity returns the Identity of one of the steps that have an address. Some of them are before it.
func (k rowKey) identity(address string, before, all int) string {
	return scope.Of(k.namespace, k.flow, strconv.FormatBool(k.filter), address, strconv.Itoa(before), strconv.Itoa(all))
}

// addIdentities needs the steps' reply channels.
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
		default: // the flow has one answer, whichever step is its last
			s.exit = scope.Of(s.Namespace, s.Part.Flow)
		}
	}
}

// answersInsideFlow reports whether the answer of s is for the next step of its Sequence, or for the branch behind its filter.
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
