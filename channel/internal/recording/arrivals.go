package recording

import (
	"slices"
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
)

// An "accepted" entry makes a run visible in history even while a backlog, a pause or a long call delays the run. But most runs
// finish almost at once, and the extra entry would double their cost. So the entry is buffered for arrivalWait, and discarded if
// the run writes a regular entry first. If a crash loses the buffer, the run still appears with its first regular entry.

const (
	arrivalWait = 400 * time.Millisecond
	maxArrivals = 2048
)

type arrivals struct {
	mu    sync.Mutex
	pages map[runName]*Page
}

// put buffers p. It returns false if the buffer is full.
func (a *arrivals) put(p *Page) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	if len(a.pages) >= maxArrivals {
		return false
	}
	if a.pages == nil {
		a.pages = map[runName]*Page{}
	}
	if repeated := a.pages[p.run]; repeated != nil {
		repeated.releaseInput(false)
	}
	a.pages[p.run] = p
	return true
}

// take removes and returns the run's buffered page, or nil if there is none.
func (a *arrivals) take(run runName) *Page {
	a.mu.Lock()
	defer a.mu.Unlock()
	p := a.pages[run]
	delete(a.pages, run)
	return p
}

// writeArrivals writes the buffered entries of all runs accepted at or before the given time.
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

// Entered records in history that channel or Broker c has accepted e. The given step is the sender; it is nil for external events.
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
	if p.keepInput(e); f.kind != kindWorkflow && f.kind != kindSequence {
		for _, s := range recorder.takers(c, e) {
			p.entry.Opens = append(p.entry.Opens, f.branchOf(s, e))
		}
		if p.identify(p.entry.Opens...); len(p.entry.Opens) == 0 {
			p.finish()
		}
	}
	// We normally buffer the "accepted" entry, and drop it if the run soon writes another entry. But some facts appear only in this entry:
	// that the run has several branches, that it has already ended, or that a step sent the event to a Broker. In those cases, or if the
	// buffer is full, write the entry now.
	if len(p.entry.Opens) > 1 || p.entry.Status != "" || c.Broker && from != nil || !recorder.arrivals.put(p) {
		p.write()
		p.releaseInput(true)
	}
}

// takers returns the steps of c's flow that receive e. Workflows that listen to a Broker are omitted: they have their own runs.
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
