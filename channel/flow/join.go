package flow

import (
	"cmp"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/join"
)

// Join merges the answers of a Parallel's branches, or several events at a Trigger, into one event. A Parallel's steps share the
// same Join.
type Join struct {
	*join.Spec
	// Host is the step that stores the events waiting to be joined: the Trigger's step, or a Parallel's first branch. In a Parallel, the
	// merged event is forwarded as that branch's answer.
	Host *Step
	// Names are the step names of a Parallel's branches, or the event types that a Trigger joins.
	Names []string
}

// addJoins sets Step.Join for all steps that take part in a join.
//
// A Parallel's branches can have different settings during an update, so branch 0 decides. The merged event also goes to branch 0's reply
// address. A branch without a subscriber does not have the Parallel's reply address, so if branch 0 has no subscriber, there is no join.
func (v *View) addJoins() {
	parallels := make(map[string]*Join)
	for _, s := range v.steps {
		switch spec := s.Channel.Join; {
		case spec == nil || s.PassesOn() || s.Channel.Ordered:
		case s.Channel.Trigger != nil && len(spec.Types) > 0:
			s.Join = &Join{Spec: spec, Host: s, Names: spec.Types}
		case s.IsBranch() && s.Part.Number == 0:
			if other := parallels[s.JoinSource()]; other == nil || s.hostsBefore(other.Host) {
				parallels[s.JoinSource()] = &Join{Spec: spec, Host: s, Names: s.branchNames()}
			}
		}
	}
	if len(parallels) == 0 {
		return
	}
	for _, s := range v.steps {
		if s.IsBranch() && s.row == nil && parallels[s.JoinSource()] != nil {
			parallels[s.JoinSource()].nameDraining(s)
		}
	}
	for _, s := range v.steps {
		if s.Part.Parallel {
			if j := parallels[s.JoinSource()]; j != nil && len(j.Names) <= join.MaxSlots {
				s.Join = j
			}
		}
	}
}

// nameDraining records the name of a deleted Parallel's branch. The Parallel's remaining events are still joined, and the merged event
// needs the branch names.
func (j *Join) nameDraining(branch *Step) {
	n := min(branch.Part.Number, join.MaxSlots)
	for len(j.Names) <= n {
		j.Names = append(j.Names, "(removed)")
	}
	j.Names[n] = branch.PartName()
}

// hostsBefore reports whether s, rather than the other step, should store the events that wait for a Parallel's join. Branch 0 does that,
// but after an edit there can be two: the current one, and a removed one that is still draining. The current one wins.
func (s *Step) hostsBefore(other *Step) bool {
	if s.inFlow() != other.inFlow() {
		return s.inFlow()
	}
	return s.UID < other.UID
}

func (s *Step) branchNames() (names []string) {
	if s.row == nil {
		return nil
	}
	for _, branch := range s.row.steps {
		name := "(removed)"
		if branch != nil {
			name = branch.PartName()
		}
		names = append(names, name)
	}
	return names
}

// DisplayName returns the name to show users for a Parallel's branch, given the name that labels its answer in the merged event. If no
// branch has that label, it returns the label itself.
func (j *Join) DisplayName(part string, slot int) string {
	if j == nil || j.Host.row == nil || !j.Host.IsBranch() {
		return part
	}
	branches := j.Host.row.steps
	for i := range branches { // try the given slot first, then the others, in case the branches were reordered
		if branch := branches[(slot+i)%len(branches)]; branch != nil && branch.PartName() == part {
			return branch.StepName()
		}
	}
	return part
}

// IsBranch reports whether s is the subscriber of a Parallel's branch.
func (s *Subscription) IsBranch() bool { return s.Part.Parallel && !s.Part.Filter }

// LacksFilter reports whether s is a filter Subscription that only forwards events. Each branch of a Parallel has a filter Subscription,
// even if the user gave it no filter.
func (s *Subscription) LacksFilter() bool { return s.Part.Filter && (s.PassesOn() || s.Reply == nil) }

// JoinsAnswer reports whether s is a branch of a Parallel that merges the answers of its branches.
func (s *Step) JoinsAnswer() bool { return s.Join != nil && s.IsBranch() }

// takesPart reports whether s's answer must wait to be merged with the answers of the other branches. Pass the event's Context.Joins, which
// lists the Parallels that still expect an answer for this event.
func (s *Step) takesPart(tickets join.Tickets) bool {
	if !s.JoinsAnswer() {
		return false
	}
	_, has := tickets.Find(s.JoinSource())
	return has
}

// JoinSource returns the CloudEvents source attribute for the merged events that s's Parallel or Trigger produces.
func (s *Step) JoinSource() string {
	return "/" + s.Channel.Namespace + "/" + cmp.Or(s.Part.Flow, s.Name)
}

// IsJoined reports whether e is the merged event produced by s's join. It works even if that join has since been removed.
func (s *Step) IsJoined(e *event.Event) bool {
	return e.Type == join.Type && e.Source == s.JoinSource()
}

// EntersBranchOverHTTP reports whether an HTTP request by s passes the event from a Parallel's filter on to its branch. "leg" says whether
// the request goes to s's subscriber or to its reply address. The result is always false for a Parallel without a join.
//
// Filters pass events on over HTTP when an EventPolicy must be checked.
func (s *Step) EntersBranchOverHTTP(leg Leg) bool {
	return s.Join != nil && s.Part.Filter && (leg == ToReply || leg == ToStep && s.Reply == nil)
}
