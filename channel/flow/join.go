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
	// Host is the step under which the join's inputs are stored while they wait: the Trigger's step, or a Parallel's first
	// branch. A Parallel's joined event continues as if it were this step's answer.
	Host *Step
	// Names are the step names of a Parallel's branches, or the event types that a Trigger joins.
	Names []string
}

// addJoins sets Step.Join for all steps that take part in a join. A Parallel's settings are read from its first branch only,
// because the branches may disagree while a cluster updates their channels one by one. If the first branch calls no step, the
// table lacks the Parallel's reply address, so the Parallel gets no join.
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

// nameDraining adds a branch of a deleted Parallel to j.Names. The name is needed because the remaining events are still joined.
func (j *Join) nameDraining(branch *Step) {
	n := min(branch.Part.Number, join.MaxSlots)
	for len(j.Names) <= n {
		j.Names = append(j.Names, "(removed)")
	}
	j.Names[n] = branch.PartName()
}

// hostsBefore breaks the tie for Join.Host when two steps are both branch 0, and reports whether s wins. A step that is still in the flow
// wins over a removed step.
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

// DisplayName returns the display name of the branch with the given PartName. If there is no such branch, it returns that PartName.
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

// LacksFilter reports whether s is the placeholder for a branch without a filter, and just forwards events to the branch.
func (s *Subscription) LacksFilter() bool { return s.Part.Filter && (s.PassesOn() || s.Reply == nil) }

// JoinsAnswer reports whether the answer of s is a part of a join.
func (s *Step) JoinsAnswer() bool { return s.Join != nil && s.IsBranch() }

// takesPart reports whether an event with these tickets is an input to the join of s, rather than its output.
func (s *Step) takesPart(tickets join.Tickets) bool {
	if !s.JoinsAnswer() {
		return false
	}
	_, has := tickets.Find(s.JoinSource())
	return has
}

// JoinSource returns the source of the joined events of the Parallel or Trigger that s belongs to.
func (s *Step) JoinSource() string {
	return "/" + s.Channel.Namespace + "/" + cmp.Or(s.Part.Flow, s.Name)
}

// IsJoined reports whether e was made by the join that s belongs to, or once belonged to.
func (s *Step) IsJoined(e *event.Event) bool {
	return e.Type == join.Type && e.Source == s.JoinSource()
}

// EntersBranchOverHTTP reports whether the given HTTP request of s (the step call or the reply) takes the event from a Parallel's filter
// to its branch. HTTP is used there to check an EventPolicy. The result is false if the Parallel has no join.
func (s *Step) EntersBranchOverHTTP(leg Leg) bool {
	return s.Join != nil && s.Part.Filter && (leg == ToReply || leg == ToStep && s.Reply == nil)
}
