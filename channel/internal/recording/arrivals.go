package recording

import (
	"slices"
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
)

// A run is in history from its acceptance on, also behind a backlog, at a paused step, or during a long call. But most runs end
// within a moment, and a second entry for each would double the cost. So that entry waits in memory, and the run's first activation
// takes it back. A crash loses it, but not the run, which appears with its first activation.

const (
	arrivalWait = 400 * time.Millisecond
	maxArrivals = 2048
)

type arrivals struct {
	mu    sync.Mutex
	pages map[runName]*Page
}

// put reports whether there was room.
func (a *arrivals) put(p *Page) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if len(a.pages) >= maxArrivals {
		return false
	}
	if a.pages == nil {
		a.pages = map[runName]*Page{}
	}
	a.pages[p.run] = p
	return true
}

// take returns nil if the run has no entry that waits.
func (a *arrivals) take(run runName) *Page {
	a.mu.Lock()
	defer a.mu.Unlock()
	p := a.pages[run]
	delete(a.pages, run)
	return p
}

// writeArrivals writes the entries of the runs that were accepted up to a time.
func (recorder *Recorder) writeArrivals(until time.Time) {
	var due []*Page
	recorder.arrivals.mu.Lock()
	for _, p := range recorder.arrivals.pages {
		if !p.entry.Began.After(until) {
			due = append(due, p)
		}
	}
	recorder.arrivals.mu.Unlock()
	for _, p := range due {
		p.write()
	}
}

// Entered notes an event that was stored in a channel, or for the Triggers of a Broker. from is nil for an event from outside.
func (recorder *Recorder) Entered(from *flow.Step, c *flow.Channel, e *event.Event) {
	if len(c.Subscriptions) == 0 {
		return
	}
	f := recorder.flowOf(c.Subscriptions[0])
	if !recorder.keeps(f) || c.LogName() != f.first.Channel.LogName() {
		return
	}
	p, inside := recorder.newPage(f, f.first, e), from != nil && recorder.flowOf(from.Subscription) == f
	if p == nil {
		return
	}
	if p.entry.Branch, p.entry.Ended = "", p.entry.Began; !inside {
		p.enter(e)
	}
	if f.kind != kindWorkflow && f.kind != kindSequence {
		for _, s := range recorder.takers(c, e) {
			p.entry.Opens = append(p.entry.Opens, f.branchOf(s, e))
		}
		if p.identify(p.entry.Opens...); len(p.entry.Opens) == 0 {
			p.finish()
		}
	}
	// Several branches have to be known before the first ends. Only here is it known which event begins a Broker's run.
	if len(p.entry.Opens) > 1 || p.entry.Status != "" || c.Broker && from != nil || !recorder.arrivals.put(p) {
		p.write()
	}
}

// takers returns the steps of a channel's flow that get an event. A workflow that listens to a Broker has a run of its own.
func (recorder *Recorder) takers(c *flow.Channel, e *event.Event) (steps []*flow.Step) {
	v := recorder.Tables.Current()
	if b := v.Broker(c.LogName()); b != nil {
		return slices.DeleteFunc(b.Wanted(e), func(s *flow.Step) bool { return s.Workflow != nil })
	}
	for _, sub := range c.Subscriptions {
		if s := v.Step(sub.UID); s != nil && !s.Removed() && recorder.flowOf(sub) == recorder.flowOf(c.Subscriptions[0]) {
			steps = append(steps, s)
		}
	}
	return steps
}
