package remover

import (
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/sequence"
)

// Flows knows which removed channels cannot be deleted yet, because events in other channels may still need them. It identifies channels by
// log name.
type Flows struct {
	living map[Flow]bool
	needs  map[string][]string
}

// Flow names a Sequence or Parallel. The zero value is for a channel that is part of neither.
type Flow struct{ Name, Kind string }

// FlowOf derives the flow that owns a channel from the channel's log name. A "namespace/" prefix is preserved.
func FlowOf(log string) Flow {
	if name, kind := sequence.OwnerOf(log); kind == sequence.SequenceKind || kind == sequence.ParallelKind {
		return Flow{name, kind}
	}
	return Flow{}
}

// FlowsOf returns the Flows of a table.
func FlowsOf(t *flow.Table) *Flows {
	f := &Flows{living: make(map[Flow]bool), needs: make(map[string][]string)}
	removed := make(map[string]bool)
	for _, c := range t.Channels {
		if log := c.LogName(); c.Draining {
			removed[log] = true
		} else if of := FlowOf(log); of != (Flow{}) && sequence.IsEntrance(log) {
			f.living[of] = true
		}
	}
	first := make(map[Flow]string) // a channel of each deleted flow
	for _, c := range t.Channels {
		log := c.LogName()
		if of := FlowOf(log); c.Draining && of != (Flow{}) && !f.living[of] {
			if first[of] == "" {
				first[of] = log
			}
			f.join(log, first[of])
		}
		for _, s := range c.Subscriptions {
			for _, to := range []*flow.Destination{s.Reply, s.DeadLetter} {
				if to != nil && removed[to.Channel] {
					f.needs[log] = append(f.needs[log], to.Channel)
				}
			}
			if c.Draining && removed[s.Calls] { // each channel needs the other, because the called flow sends its answer back to c
				f.join(log, s.Calls)
			}
		}
	}
	return f
}

func (f *Flows) join(a, b string) {
	f.needs[a], f.needs[b] = append(f.needs[a], b), append(f.needs[b], a)
}

// Lives reports whether a removed channel's Sequence or Parallel still exists, as it does after an edit that made the flow shorter. Such a
// channel must be drained completely, because its events may be meant for steps that the flow still has.
func (f *Flows) Lives(log string) bool { return f.living[FlowOf(log)] }

// Needed takes channels that still have events, and returns the channels that must be kept until those events finish. These are the given
// channels, the removed channels downstream of them and, for a deleted flow, all of its other channels.
func (f *Flows) Needed(by ...string) map[string]bool {
	needed := make(map[string]bool, len(by))
	var add func(logs []string)
	add = func(logs []string) {
		for _, log := range logs {
			if !needed[log] {
				needed[log] = true
				add(f.needs[log])
			}
		}
	}
	add(by)
	return needed
}
