package flow

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// Tables tracks the current View and the earlier Views that are still in use. Code that uses a View must hold it, so that Tables
// knows when an old table is no longer needed:
//
//   - Hold holds the View for all channels. It is for short operations, such as a publish or a lookup.
//   - HoldStep holds it only for the channels reachable from one step. It is for tasks, which last as long as a step or a whole
//     chain takes.
type Tables struct {
	current atomic.Pointer[View]

	mu    sync.Mutex
	edits map[flowName]Edits
	old   []*View // replaced Views that may still be held, oldest first
}

// Holders is the reference count of a View or one of its steps.
//
// Tables.Hold may increment the count of a View that was replaced a moment ago. That is harmless: Hold undoes it, and takes the new View.
type Holders struct{ n atomic.Int64 }

// Release decrements the reference count.
func (h *Holders) Release() { h.n.Add(-1) }

// Current returns the View of the current table, without marking it as in use.
func (t *Tables) Current() *View { return t.current.Load() }

// Replace makes v the current View.
func (t *Tables) Replace(v *View) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if last := t.current.Load(); last != nil {
		t.edits = v.editsAfter(last, t.edits, time.Now())
		last.held = slices.Collect(maps.Values(last.steps))
		t.old = append(t.inUse(), last)
	}
	t.current.Store(v)
}

// Hold returns the current View, and marks it as in use until View.Release.
func (t *Tables) Hold() *View {
	for {
		if v := t.current.Load(); t.count(&v.holders, v) {
			return v
		}
	}
}

// HoldStep returns the current View and the step with the given UID. It takes a reference on the step, which the caller must release with
// Holders.Release. If there is no such step, it takes a reference on the whole View instead.
func (t *Tables) HoldStep(uid string) (*View, *Step, *Holders) {
	for {
		v := t.current.Load()
		s, holders := v.steps[uid], &v.holders
		if s != nil {
			holders = &s.holders
		}
		if t.count(holders, v) {
			return v, s, holders
		}
	}
}

// count increments h, the reference count of v or of one of its steps. If v is no longer the current View, it undoes that and returns
// false, because v may already have been reported as unused.
func (t *Tables) count(h *Holders, v *View) bool {
	h.n.Add(1)
	if t.current.Load() == v {
		return true
	}
	h.Release()
	return false
}

// inUse returns the tables that were replaced but are still in use, oldest first. The caller must hold t.mu.
func (t *Tables) inUse() []*View {
	t.old = slices.DeleteFunc(t.old, func(v *View) bool {
		// Drop the steps that nobody uses any more. A replaced View gains no new users, so they need not be checked again.
		v.held = slices.DeleteFunc(v.held, func(s *Step) bool { return s.holders.n.Load() == 0 })
		return len(v.held) == 0 && v.holders.n.Load() == 0
	})
	return t.old
}

// Observed returns the epoch of the oldest table that is still in use.
func (t *Tables) Observed() uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	if old := t.inUse(); len(old) > 0 {
		return old[0].epoch
	}
	return t.current.Load().epoch
}

// ObservedOf returns, for each given channel ("namespace/name"), the epoch of the oldest table that is still in use for it. An old table
// counts only if some operation that still uses it could reach that channel.
func (t *Tables) ObservedOf(logs ...string) map[string]uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	current := t.current.Load()
	epochs := make(map[string]uint64, len(logs))
	for _, v := range t.inUse() {
		r := reach{logs: make(map[string]bool), steps: make(map[*Step]bool), brokers: make(map[*Broker]bool)}
		for _, s := range v.held {
			r.add(s)
		}
		all := v.holders.n.Load() > 0
		for _, log := range logs {
			// An event sent to a Broker may end up in the channel of any of its Triggers, even of one that only the current table has.
			reached := all || r.logs[log] || r.logs[v.brokerOf(log)] || r.logs[current.brokerOf(log)]
			if _, older := epochs[log]; reached && !older {
				epochs[log] = v.epoch
			}
		}
	}
	for _, log := range logs {
		if _, older := epochs[log]; !older {
			epochs[log] = current.epoch
		}
	}
	return epochs
}

// brokerOf returns the Broker of a Trigger's channel, or "".
func (v *View) brokerOf(log string) string {
	if c := v.ByLog(log); c != nil && c.Trigger != nil {
		return c.Trigger.Broker
	}
	return ""
}

// reach is the set of logs, steps and Brokers that the deliveries still using an old table could send events to.
type reach struct {
	logs    map[string]bool
	steps   map[*Step]bool
	brokers map[*Broker]bool
}

// add adds the steps and logs that an event at step s may reach.
func (r *reach) add(s *Step) {
	if s == nil || r.steps[s] {
		return
	}
	r.steps[s], r.logs[s.Channel.log] = true, true
	for _, c := range []*Channel{s.ReplyChannel, s.DeadLetterChannel} {
		if c != nil {
			r.logs[c.log] = true
		}
	}
	if s.Kind == CallsFlow {
		r.logs[s.Calls] = true
	}
	if s.Workflow != nil {
		r.addWorkflow(s.Workflow)
	}
	r.add(s.Next)
	if b := s.ReplyBroker; b != nil && !r.brokers[b] {
		r.brokers[b] = true
		for _, next := range b.triggers {
			r.add(next)
		}
	}
}
