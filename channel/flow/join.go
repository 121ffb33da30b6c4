package flow

import (
	"cmp"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/join"
)

// Join is where the parts of a Parallel or a Trigger meet. All filters and branches of a Parallel have the same one.
type Join struct {
	*join.Spec
	// Host has the side logs in which parts wait: the Trigger's step, or the first branch. A Parallel's joined event
	// goes on as the answer of its Host.
	Host *Step
	// Names are the names of the branches' steps, or the types.
	Names []string
}

// addJoins finds the joins of the table. The channel of the first branch decides for a Parallel, as on a cluster its
// channels change one after the other. If that branch calls no step, the table does not have the Parallel's reply,
// and there is no join.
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

// nameDraining adds a branch of a deleted Parallel, which has no row, and still joins its stored events.
func (j *Join) nameDraining(branch *Step) {
	n := min(branch.Part.Number, join.MaxSlots)
	for len(j.Names) <= n {
		j.Names = append(j.Names, "(removed)")
	}
	j.Names[n] = branch.PartName()
}

// hostsBefore chooses between two first branches, one of which drains. All processes choose the same.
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

// DisplayName returns the name that people know a part by: a branch's Subscription.StepName, and else the name itself.
func (j *Join) DisplayName(part string, slot int) string {
	if j == nil || j.Host.row == nil || !j.Host.IsBranch() {
		return part
	}
	branches := j.Host.row.steps
	for i := range branches { // from its slot on, as an edit may have moved the branch
		if branch := branches[(slot+i)%len(branches)]; branch != nil && branch.PartName() == part {
			return branch.StepName()
		}
	}
	return part
}

// IsBranch reports whether s is the subscriber of a Parallel's branch.
func (s *Subscription) IsBranch() bool { return s.Part.Parallel && !s.Part.Filter }

// LacksFilter reports whether s stands where the filter of a branch would, and only hands events to that branch.
func (s *Subscription) LacksFilter() bool { return s.Part.Filter && (s.PassesOn() || s.Reply == nil) }

// JoinsAnswer reports whether the answer of s is a part of a join.
func (s *Step) JoinsAnswer() bool { return s.Join != nil && s.IsBranch() }

// takesPart reports whether an event with these tickets is in the join of s, and not the joined event.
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

// EntersBranchOverHTTP reports whether a request on this leg takes an event to the channel of a branch that is joined.
// It does where an EventPolicy has to be asked.
func (s *Step) EntersBranchOverHTTP(leg Leg) bool {
	return s.Join != nil && s.Part.Filter && (leg == ToReply || leg == ToStep && s.Reply == nil)
}
