package flow

import (
	"cmp"
	"slices"
	"strconv"

	"github.com/sidestep-dev/sidestep/internal/base/scope"
)

// Identity returns a hash that the step keeps when its flow is edited, or deleted and made again. A step of a Sequence or
// Parallel is known by its flow and its address, and any other step by its name.
//
// An edit that changes how often an address is in a flow gives those steps new identities. Else the second of two could
// inherit the identity of the first, and skip an event for a key that it has seen.
func (s *Step) Identity() string { return s.identity }

// Exit returns what narrows the scope of a run whose event leaves its flow as the answer of s; "" if the answer stays in
// the flow. So two events of one run that reach a step on different ways, or in a circle, have different keys.
func (s *Step) Exit() string { return s.exit }

// addIdentities needs the steps' reply channels.
func (v *View) addIdentities() {
	type alike struct {
		row      rowKey
		address  string
		draining bool
	}
	twins := make(map[alike][]*Step)
	for _, s := range v.steps {
		if s.Part.Flow == "" {
			s.identity = scope.Of(s.Channel.log, cmp.Or(s.Name, s.UID))
			continue
		}
		key := alike{rowKey{s.Namespace, s.Part.Flow, s.Part.Filter}, s.address(), s.Channel.Draining}
		twins[key] = append(twins[key], s)
	}
	for key, steps := range twins {
		slices.SortFunc(steps, func(a, b *Step) int { return cmp.Or(a.Part.Number-b.Part.Number, cmp.Compare(a.UID, b.UID)) })
		for i, s := range steps {
			s.identity = scope.Of(key.row.namespace, key.row.flow, strconv.FormatBool(key.row.filter), key.address, strconv.Itoa(i), strconv.Itoa(len(steps)))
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
