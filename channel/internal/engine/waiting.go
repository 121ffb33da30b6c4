package engine

import (
	"errors"
	"math/rand/v2"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// An event waits in memory if the wait is short and few others are waiting. Otherwise it is stored in a side log with its
// attempts so far (see flow/progress.go), and its record is acked. Waiting events therefore cannot fill the window:
//
//	the event must wait (leaveWindow) --+-- in a side log --> the task ends
//	                                    '-- in memory (await) --+-- the wait is over --> the task tries again
//	                                                            '-- the runner stops --> the task ends (leave)
//
// A task that waits for a step's rate limiter releases its snapshot of the configuration (flow.View), so that it sees an edit of the rate.
const (
	// ShortWait is the longest that an event normally waits in memory. For a longer wait, it moves to a side log.
	ShortWait = time.Second
	// Short waits in memory may take up at most 1/waitShare of a subscription's in-flight slots.
	waitShare = 8
	// sideLogRetryInterval is the longest pause before a task retries a failed write, such as to a side log.
	sideLogRetryInterval = 10 * time.Second
)

// These bound the backoff of a task that retries forever, because the backend or a dead letter sink keeps failing. Sinks get a higher
// maximum, because many tasks may be retrying the same sink.
const (
	minStuckPause = 200 * time.Millisecond
	maxStuckPause = 30 * time.Second
	maxSinkPause  = 4 * time.Minute
)

// leaveWindow moves a waiting event to a side log, which frees its window slot. Short waits and unmovable events stay in memory.
func (t *task) leaveWindow(s *flow.Step, a action) action {
	if t.at.Leg == flow.ToReply && t.keepsOrderAt(s) && t.queue.orderAt(s) == nil {
		a.stays = true // an edit has brought the reply here, and only its unacked record holds back the key's later events
	}
	if a.stays || a.turnAt != nil || !t.in.movable(&t.at) {
		return a
	}
	if err := t.r.eng.Sides.Takes(sidelog.Retry(a.wait)); err != nil {
		if errors.Is(err, backend.ErrUnavailable) {
			a.wait = min(a.wait, sideLogRetryInterval)
		}
		return a
	}
	if a.wait <= ShortWait && t.r.waiting.Load() < int64(max(1, cap(t.r.slots)/waitShare)) && !t.in.holdsUp() && !t.beginsSleep() {
		return a
	}
	err := t.storeWaiting(s, a.wait)
	if err == nil {
		t.r.warnedInMemory.Store(false)
		return EndAs(flow.SetAside).action
	}
	if !Gone(err) && !errors.Is(err, ErrNotOurs) && !t.r.warnedInMemory.Swap(true) {
		t.r.eng.Logger.Warn("events that wait for their next attempt cannot be stored in side logs: they wait in memory, and may hold up others",
			"log", t.r.log, "subscription", t.r.uid, "error", err)
	}
	a.wait = min(a.wait, sideLogRetryInterval)
	if errors.Is(err, ErrNotOurs) {
		a.wait = min(a.wait, yieldAfter)
	}
	return a
}

// beginsSleep reports whether a workflow run is starting a sleep that is too long to spend in memory. It checks the run's wake-up time. The
// length of the task's next pause would not tell, because a long sleep may be split into several pauses.
func (t *task) beginsSleep() bool {
	e := t.at.Event
	return e != nil && e.Type == flow.StoredRunType && UntilDue(e) > ShortWait && (t.in.head == nil || !flow.SameState(e, t.in.head))
}

// holdsUp reports whether waiting in memory could stall the subscription. Later events with the same ordering key would queue behind this
// event, each taking an in-flight slot. That becomes a risk once over half of the slots are in use.
func (in *input) holdsUp() bool {
	return in.r.keyTasks != nil && in.rec.Key != "" && len(in.r.slots) > cap(in.r.slots)/2
}

// movable reports whether the event may be moved to a side log to wait.
func (in *input) movable(at *LegState) bool {
	switch {
	case in.r.fetch.Err() != nil && in.trigger == "" && !in.r.suspended.Load() && !at.unrepeatable:
		return false // shutting down: leave the record unacked
	case in.r.keyTasks != nil && in.rec.Key != "" && (in.r.session.Err() != nil || !in.r.order.usable()):
		return false // to keep the order, the record is redelivered with the later records of its key
	case at.Leg == flow.ToSpill, at.inputUnknown:
		return false
	}
	return true
}

// storeWaiting stores the event in a side log, to be resumed after pause.
func (t *task) storeWaiting(s *flow.Step, pause time.Duration) error {
	p := flow.Progress{Tried: t.at.Tried, Leg: t.at.legInSideLog(), Pauses: t.at.Pauses}
	p.Tried.NotBefore = time.Now().Add(pause)
	e, answer := t.at.Event, t.at.Reply
	if p.Leg == flow.ToDeadLetter {
		e = t.at.failed.letter
	}
	if p.Leg != flow.ToReply {
		answer = nil
	}
	if t.r.order != nil && t.in.rec.Key != "" && s.UID == t.r.uid {
		return t.queue.storeFirst(s, e, answer, &p)
	}
	if l := t.queue.lockAt(s); l != nil {
		return t.queue.storeFirstAt(l, s, e, answer, &p)
	}
	purpose := sidelog.Retry(pause)
	if p.Leg == flow.ToStep && UntilDue(t.at.Event) > 0 {
		purpose = sidelog.Later(pause)
	}
	return t.out.storeInSideLog(s, purpose, e, answer, &p)
}

// storeInSideLog stores e in a side log of s. The step's answer (reply) and the progress (p) are stored with it, if not nil.
func (out *writer) storeInSideLog(s *flow.Step, purpose string, e, reply *event.Event, p *flow.Progress, extra ...backend.Header) error {
	if err := out.r.eng.Sides.Takes(purpose); err != nil {
		return err
	}
	steps := out.at.Steps
	if s.UID != out.at.uid { // the flow has changed and the event is moving to another step, so save that step's flow version
		steps = s.Steps()
	}
	headers := steps.AppendTo(repliesLeftHeader(out.chain.RepliesLeft))
	if p != nil {
		headers = append(headers, out.r.eng.Signer.Header(e, s.UID, p))
	}
	isWaiting := purpose != sidelog.DeadLetters && UntilDue(e) == 0
	if isWaiting {
		headers = append(headers, sidelog.SinceHeader(sidelog.Since(out.in.rec, e)))
	}
	rec, err := out.recordFor(s, e, append(headers, extra...)...)
	if err != nil {
		return err
	}
	if reply != nil {
		answer, err := out.recordFor(s, reply)
		if err != nil {
			return err
		}
		flow.Enclose(&rec, &answer)
	}
	rec.Dedup = out.in.dedup(s, out.at.legInSideLog(), e.Payload)
	if sidelog.HasQueues(purpose) {
		rec.Key, rec.Dedup = out.in.rec.Key, out.r.eng.Nonces.Next() // bypass deduplication: the key's queue relies on this record being stored
	}
	ctx := out.r.work
	if out.sent != nil {
		ctx = backend.Pipelined(ctx, out.sent)
	}
	err = out.r.eng.Sides.Publish(ctx, s, purpose, &rec)
	if err == nil && isWaiting && p != nil {
		out.r.eng.overdue.Add(s.UID, sidelog.Since(out.in.rec, e), p.Tried.NotBefore)
	}
	if err == nil && purpose == sidelog.DeadLetters {
		out.r.eng.Letters.Stored(s, &rec)
	}
	return err
}

// recordFor returns e as a record for a side log of s.
func (out *writer) recordFor(s *flow.Step, e *event.Event, extra ...backend.Header) (backend.Record, error) {
	e, err := out.rehome(s.Channel, e)
	if err != nil {
		return backend.Record{}, err
	}
	rec, err := out.r.eng.Codec.Encode(out.r.work, s.Channel, e, out.chain.returned.appendTo(extra)...)
	if err == nil {
		out.stored.Publishing(e.Payload)
	}
	return rec, err
}

// await performs a wait action. It returns false if the runner's session ends first.
func (t *task) await(a action) bool {
	if a.stuck {
		t.hops.awaitsStore()
		defer t.hops.ends()
	}
	if a.turnAt == nil {
		t.r.waiting.Add(1)
		defer t.r.waiting.Add(-1)
		return sleep.For(t.r.session, a.wait)
	}
	pacer, _ := t.r.eng.Sender.(egress.Pacer)
	t.turn = pacer.Turn(t.r.session, a.turnAt)
	return t.turn || t.r.session.Err() == nil
}

// leave ends a task that is waiting in memory when its runner stops. Normally it leaves the record unacked, so delivery later starts from
// scratch. If the step is paused or must not run twice, we want to keep the progress. The event then goes to a side log, together with its
// attempt count and any answer.
func (t *task) leave(a action) flow.Ending {
	if !t.r.suspended.Load() && !t.at.unrepeatable || t.r.work.Err() != nil || a.stays || !t.in.movable(&t.at) ||
		a.turnAt != nil && t.at.Tried.None() {
		return flow.GivenBack
	}
	v := t.r.eng.Tables.Hold()
	defer v.Release()
	if s := v.Step(t.at.uid); s != nil && t.storeWaiting(s, a.wait) == nil {
		return flow.SetAside
	}
	return flow.GivenBack
}

// StuckPause returns the nth pause of an exponential backoff with jitter, for waits that have no retry limit.
func StuckPause(n int, maxPause time.Duration) time.Duration {
	d := sleep.Doubled(minStuckPause, n-1, maxPause)
	return d/2 + rand.N(d/2)
}
