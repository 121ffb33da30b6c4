package engine

import (
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
)

// Tracer follows events on their way. It is called on the hot path from many
// goroutines at once, and must not block. Where there is none, the engine does
// nothing for it.
type Tracer interface {
	// Begin begins a hop, whose fields are set except for its result. It returns the event as it is
	// to travel, with that hop as its trace context, and the Span: nil if the trace is not recorded.
	// h is the caller's, and not kept.
	Begin(h *flow.Hop) (*event.Event, Span)
}

// Span is a hop under way.
type Span interface {
	// Then begins the span of the next hop in the same pod. Its context is Trace.Next of this span's.
	Then(h *flow.Hop) Span
	// End reports the hop's result. It is called once, and last.
	End(h *flow.Hop)
}

// BeginHop has the Tracer begin a span for h.
func (eng *Engine) BeginHop(h *flow.Hop) (s Span) {
	if eng.Tracer != nil {
		h.Event, s = eng.Tracer.Begin(h)
	}
	return s
}

// EndHop reports h's result to the observer and the span.
func (eng *Engine) EndHop(h *flow.Hop, s Span) {
	eng.Observer.Hop(h)
	if s != nil {
		s.End(h)
	}
}

// UnderWay is an attempt that has begun and is not over: the event is at its destination, or waits
// for a place there. Its fields match the Hop that it becomes.
type UnderWay struct {
	Leg          flow.Leg
	Travel       flow.Travel
	Stores       bool
	Channel      *flow.Channel
	Subscription *flow.Subscription
	Event        *event.Event
	Dest, Task   string
	Began        *flow.Trail
	Attempt      int
	Start        time.Time
	// Called is when the destination had a place for the event, and was called; zero: it has none yet.
	Called time.Time
	// Timeout ends the attempt that long after Called; 0: nothing does.
	Timeout time.Duration
	// Steps is how many steps a pod may run in this attempt, of which the Subscription's is the first. 0: it is
	// called by itself.
	Steps int
	// Record is the UID of the subscription in whose log the event is stored meanwhile. Due is since when the event
	// is due there.
	Record string
	Due    time.Time

	identity string // of the step that is called
}

// attempts lists the attempts under way. The tasks are the elements of the lists: an attempt takes
// no memory of its own.
type attempts struct {
	shards [16]struct {
		mu    sync.Mutex
		first *attemptInFlight
		_     [48]byte // no two shards are in one line of a processor's cache
	}
}

type attemptInFlight struct {
	UnderWay
	called         atomic.Int64 // Unix time in nanoseconds: Called
	shard          uint32
	listed         bool
	previous, next *attemptInFlight
}

func (a *attempts) add(one *attemptInFlight) {
	one.shard, one.listed = rand.Uint32()%uint32(len(a.shards)), true
	p := &a.shards[one.shard]
	p.mu.Lock()
	defer p.mu.Unlock()
	if one.next = p.first; one.next != nil {
		one.next.previous = one
	}
	p.first = one
}

func (a *attempts) remove(one *attemptInFlight) {
	if !one.listed {
		return
	}
	p := &a.shards[one.shard]
	p.mu.Lock()
	defer p.mu.Unlock()
	if one.previous != nil {
		one.previous.next = one.next
	} else {
		p.first = one.next
	}
	if one.next != nil {
		one.next.previous = one.previous
	}
	one.listed, one.previous, one.next = false, nil, nil
}

// UnderWay calls f for each attempt that is under way. f must be quick, must not call the
// Engine, and must not keep the values behind the pointers. An attempt that ends meanwhile was
// told to the Observer before.
func (eng *Engine) UnderWay(f func(*UnderWay)) {
	for i := range eng.attempts.shards {
		p := &eng.attempts.shards[i]
		p.mu.Lock()
		for one := p.first; one != nil; one = one.next {
			u := one.UnderWay
			if at := one.called.Load(); at != 0 {
				u.Called = time.Unix(0, at)
			}
			f(&u)
		}
		p.mu.Unlock()
	}
}

// reporter is the component of a task that makes its hops known.
type reporter struct {
	r  *runner
	at *LegState
	in *input

	hop      flow.Hop         // the hop under way
	inFlight attemptInFlight  // likewise, for Engine.UnderWay
	spilled  flow.SpillReason // why the event was given back in mid-chain, until it has gone on
	began    *flow.Trail      // tasks of a workflow that no hop has told of
	emitting string           // the task of a workflow whose event is being stored
	notes    Notes            // nil unless a run is recorded
}

// call returns the Hop of the next attempt to send e to dest.
func (rep *reporter) call(s *flow.Step, leg flow.Leg, dest string, e *event.Event) *flow.Hop {
	rep.hop = flow.Hop{
		Leg: leg, Travel: rep.at.Travel, Channel: s.Channel, Subscription: s.Subscription, Event: e,
		Start: time.Now(), Dest: dest, Spilled: rep.spilled, Attempt: rep.at.Tried.Attempts + 1, Identity: s.Identity(),
	}
	if s.Workflow != nil {
		rep.nameTasks(&rep.hop)
	}
	return &rep.hop
}

// write returns the Hop of the next attempt to store e in a log.
func (rep *reporter) write(s *flow.Step, leg flow.Leg, log string, e *event.Event) *flow.Hop {
	h := rep.call(s, leg, log, e)
	h.Stores, h.Attempt = true, rep.at.Pauses+1
	return h
}

// begins notes that the attempt h is under way; steps is UnderWay.Steps. The task ends it with ends.
func (rep *reporter) begins(h *flow.Hop, timeout time.Duration, steps int) {
	u := &rep.inFlight
	u.UnderWay = UnderWay{
		Leg: h.Leg, Travel: h.Travel, Stores: h.Stores, Channel: h.Channel, Subscription: h.Subscription, Event: h.Event,
		Dest: h.Dest, Task: h.Task, Began: h.Began, Attempt: h.Attempt, Start: h.Start, Timeout: timeout, Steps: steps,
		Record: rep.r.uid, Due: rep.in.due, identity: h.Identity,
	}
	u.called.Store(0)
	if h.Stores || steps > 0 {
		u.called.Store(h.Start.UnixNano())
	}
	rep.r.eng.attempts.add(u)
}

// ends ends the attempt that begins has noted.
func (rep *reporter) ends() { rep.r.eng.attempts.remove(&rep.inFlight) }

// taskBegins notes a task for the run's next hop.
func (rep *reporter) taskBegins(task string) {
	if rep.began == nil {
		rep.began = new(flow.Trail)
	}
	rep.began.Add(task)
}

// takeBegan returns the tasks that no hop has told of.
func (rep *reporter) takeBegan() (began *flow.Trail) {
	began, rep.began = rep.began, nil
	return began
}

// nameTasks completes a hop of a workflow.
func (rep *reporter) nameTasks(h *flow.Hop) {
	if h.Task = rep.emitting; h.Task != "" {
		return // an emitted event has a way of its own
	}
	if h.Began = rep.takeBegan(); h.Leg == flow.ToDeadLetter || h.Leg != flow.ToStep && h.Event.Type == flow.StoredRunType {
		h.Task = FirstTask(flow.TasksOf(h.Event))
	}
}

// FirstTask returns the first of some paths of tasks, or "".
func FirstTask(tasks []string) string {
	if len(tasks) == 0 {
		return ""
	}
	return tasks[0]
}
