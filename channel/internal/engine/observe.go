package engine

import (
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
)

// Tracer creates a span for each call or log write (a Hop). It is called concurrently, and must not block. A nil Tracer costs nothing.
type Tracer interface {
	// Begin starts a span for h, in which all fields except the result are set. It returns the event to send, which has the new
	// trace context. The returned Span is nil if the trace is not recorded. Begin must not retain h.
	Begin(h *flow.Hop) (*event.Event, Span)
}

// Span is the trace span of a hop in progress.
type Span interface {
	// Then starts the span of the next step, when one pod runs several steps in a row. It derives the trace context with Trace.Next.
	Then(h *flow.Hop) Span
	// End reports the hop's result. It is called once, and last.
	End(h *flow.Hop)
}

// BeginHop starts a trace span for the call or log write h, if there is a Tracer.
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

// UnderWay describes an attempt that is in flight, or queued for a slot at its destination. Its fields match those of flow.Hop.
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
	// Called is when the request was sent. It is zero while the attempt waits for a slot.
	Called time.Time
	// Pod is the pod that the Sender has chosen, if any.
	Pod string
	// Timeout limits the attempt, counting from Called. 0 means no limit.
	Timeout time.Duration
	// Steps is how many consecutive steps a pod was asked to run, starting with Subscription. It is 0 for a direct call to one step.
	Steps int
	// Record is the UID of the subscription that read the event's record. That is an earlier step if the event was passed on in memory. Due
	// is when the record became ready for delivery.
	Record string
	Due    time.Time
	// StoreNeed says why the event needs the payload store, if it is waiting for that store. No attempt is in flight then. Such waits are
	// listed only for events that were passed to the step in memory.
	StoreNeed string

	identity string // the called step's identity: see flow.Step.Identity
}

// attempts is a sharded list of the attempts in flight. The list nodes are embedded in the tasks, so adding one does not allocate.
type attempts struct {
	shards [16]struct {
		mu    sync.Mutex
		first *attemptInFlight
		_     [48]byte // padding against false sharing
	}
}

type attemptInFlight struct {
	UnderWay
	called         atomic.Int64 // UnderWay.Called, in Unix nanoseconds
	pod            atomic.Pointer[string]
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

// UnderWay calls f for each attempt in flight. f must be quick, must not call the Engine, and must not retain any pointer that it
// receives. An attempt is reported to the Observer before it disappears from this list.
func (eng *Engine) UnderWay(f func(*UnderWay)) {
	for i := range eng.attempts.shards {
		p := &eng.attempts.shards[i]
		p.mu.Lock()
		for one := p.first; one != nil; one = one.next {
			u := one.UnderWay
			if at := one.called.Load(); at != 0 {
				u.Called = time.Unix(0, at)
			}
			if pod := one.pod.Load(); pod != nil {
				u.Pod = *pod
			}
			f(&u)
		}
		p.mu.Unlock()
	}
}

// reporter is the component of a task that reports its calls and log writes (hops) to the Observer and the Tracer.
type reporter struct {
	r  *runner
	at *LegState
	in *input

	hop      flow.Hop         // the current call or log write
	inFlight attemptInFlight  // the current hop's entry in Engine.attempts
	spilled  flow.SpillReason // why the event could not go straight to its next step; cleared once it moves on
	began    *flow.Trail      // workflow tasks that have started but are not yet reported
	emitting string           // the workflow task whose emitted event is being stored
	notes    Notes            // writes the run's history; nil if none is recorded
}

// call prepares the report that the Observer will get about the next attempt to send e to dest.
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

// write prepares the report that the Observer will get about the next attempt to store e in a log.
func (rep *reporter) write(s *flow.Step, leg flow.Leg, log string, e *event.Event) *flow.Hop {
	h := rep.call(s, leg, log, e)
	h.Stores, h.Attempt = true, rep.at.Pauses+1
	return h
}

// begins lists the attempt h as in flight, until rep.ends is called. If a pod is asked to run consecutive steps, pass how many it may run.
// For a direct call to one step, pass 0.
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

// awaitsStore lists the event in Engine.UnderWay as waiting for the payload store, until rep.ends is called. This is for an event that
// reached its step in memory. Its record is still in an earlier step's log, so operators could not otherwise see where it is stuck.
func (rep *reporter) awaitsStore() {
	eng, at := rep.r.eng, rep.at
	s, need := eng.Tables.Current().Step(at.uid), eng.Warner.StoreNeed(at.uid)
	if s == nil || need == "" || s.UID == rep.r.uid || at.Event == nil {
		return
	}
	rep.inFlight.UnderWay = UnderWay{
		Leg: flow.ToStep, Channel: s.Channel, Subscription: s.Subscription, Event: at.Event, Attempt: at.Pauses, Start: rep.in.received,
		Record: rep.r.uid, StoreNeed: need, identity: s.Identity(),
	}
	rep.inFlight.called.Store(0)
	eng.attempts.add(&rep.inFlight)
}

// ends removes the current attempt from the in-flight list.
func (rep *reporter) ends() { rep.r.eng.attempts.remove(&rep.inFlight) }

// taskBegins records that a workflow task has started. The Observer receives the name later, in the next Hop's Began field.
func (rep *reporter) taskBegins(task string) {
	if rep.began == nil {
		rep.began = new(flow.Trail)
	}
	rep.began.Add(task)
}

// takeBegan returns and clears the workflow tasks that are not yet reported.
func (rep *reporter) takeBegan() (began *flow.Trail) {
	began, rep.began = rep.began, nil
	return began
}

// nameTasks fills in the workflow task names of h.
func (rep *reporter) nameTasks(h *flow.Hop) {
	if h.Task = rep.emitting; h.Task != "" {
		return // leave h.Began unset: the started tasks belong to the run's timeline, not to that of the event it emits
	}
	if h.Began = rep.takeBegan(); h.Leg == flow.ToDeadLetter || h.Leg != flow.ToStep && h.Event.Type == flow.StoredRunType {
		h.Task = FirstTask(flow.TasksOf(h.Event))
	}
}

func FirstTask(tasks []string) string {
	if len(tasks) == 0 {
		return ""
	}
	return tasks[0]
}
