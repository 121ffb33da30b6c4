package engine

import (
	"cmp"
	"time"

	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/letters"
	"github.com/sidestep-dev/sidestep/channel/payload"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// task carries one record from its log to its outcome. It belongs to one
// goroutine, which advances it leg by leg:
//
//	         +--- retry ---+
//	         v             |
//	      ToStep ----------+--- failed for good ---> ToDeadLetter ---> settled
//	       |  ^  \                                     ^    |  ^
//	reply  |  |   \ failed, not at the                 |    +--+ waits
//	       |  |    \ head of the chain                 |
//	       |  |     +--> ToSpill --> settled           |
//	       |  |                                        |
//	       |  +-- short circuit                        |
//	       +----> ToReply --- failed for good ---------+
//	                 +------> settled
//
// Where it has to wait for long, its event is stored in a side log, and goes on from there as the
// task of another record.
//
// Every leg works from the View of the moment and holds it for one attempt only, so that a step
// that takes its time, or a sink that is down, sees the changes to the table meanwhile.
//
// The work of a leg returns an outcome, of which route.go makes the next leg. The task has components for that work. They
// read where it stands, and each uses only the components below it:
//
//	sender      makes an attempt over HTTP          queueEntry  keeps the order of the event's key
//	answerer    tells a waiting caller the outcome
//	writer      stores events in logs
//	reporter    tells the Observer of hops          chainState  counts the steps and the work since the record
//	input       is the record, decoded
type task struct {
	r       *runner
	at      LegState
	view    *flow.View    // that the leg works from, held until holders is counted down
	holders *flow.Holders // see flow.Tables

	in     input
	chain  chainState
	hops   reporter
	out    writer
	caller answerer
	sender sender
	queue  queueEntry

	workspace   Workspace // nil unless a subsystem keeps something between two legs
	beforeLease *LegState // where the task stood when it took its lease

	stepsAtHead flow.Steps // the flow's steps when the first step was called
	stuck       bool
	early       bool // it is tried before it is due: see sidelog.Hurry
	ownLog      bool // its event was to be stored in the Trigger's log when fetching ended
	turn        bool // it is the event's turn at a step with a rate
}

// newTask returns the task of a record, ready to be run.
func (r *runner) newTask(in input) *task {
	t := &task{r: r, in: in}
	t.in.r, t.chain.r, t.in.received = r, r, time.Now()
	t.hops = reporter{r: r, at: &t.at, in: &t.in}
	t.out = writer{r: r, at: &t.at, in: &t.in, chain: &t.chain, hops: &t.hops}
	t.caller = answerer{r: r, at: &t.at, out: &t.out}
	t.sender = sender{r: r, at: &t.at, chain: &t.chain, hops: &t.hops, out: &t.out}
	t.sender.replies.Budget = r.eng.Budget
	t.queue = queueEntry{r: r, in: &t.in, out: &t.out}
	return t
}

// chainState is the work that a task has done since its record was stored, and that a crash would repeat.
type chainState struct {
	Chain
	r         *runner
	ranFirst  [8]string    // the first backing array of Ran
	returned  *Reservation // of a flow that has returned to another namespace, for the next record; nil for nearly all
	mayRepeat bool         // some step may have run more than once
	// stepwise: each step is called by its address, and gets its event only when that is whole. A pod was lost with
	// this record, an event was needed that had not been kept, or the event is replayed.
	stepwise bool
}

// run advances the task until its record is settled or given back.
func (t *task) run() {
	growStack(0)
	defer t.r.finish(t)
	defer t.sender.local.Release()
	defer t.containRest()
	if job := t.in.job; job != nil && job.Done != nil {
		defer job.Done()
	}
	if t.r.sideLog && IsPendingAnswer(&t.in.rec.Record) {
		t.storePending()
		return
	}
	ending := t.work()

	// All this has to be durable before the ack. Whatever cannot finish turns the ending into GivenBack.
	ending = t.in.endHeadStart(ending)
	ending = t.finishCaller(ending)
	t.sender.finishIntents(ending)
	ending = t.endNotes(ending)
	ending = t.markCheckpoint(ending)
	ending = t.settleLease(ending)
	t.retain(ending)
	ending = t.settleJob(ending)

	acked := ending != flow.GivenBack && t.ack()
	t.releasePayloads(ending, acked)
	if t.r.order != nil {
		t.queue.leaveQueue(ending)
	}
	if !t.queue.requeued {
		t.report(ending, t.r.log, t.r.uid)
	}
}

// finishCaller stores the answer that the task owes, and then wakes the caller if that is a workflow's run.
func (t *task) finishCaller(ending flow.Ending) flow.Ending {
	if t.caller.owed != nil && t.caller.owed.Caller.Workflow {
		ending = t.insist(ending, t.caller.storeForRun)
	}
	if t.caller.owed != nil {
		ending = t.insist(ending, t.caller.storeAnswer)
	}
	if t.caller.wakes != nil {
		ending = t.insist(ending, func() error { return t.r.eng.hooks.WakeCaller(Task{t}, t.caller.wakes) })
	}
	return ending
}

func (t *task) markCheckpoint(ending flow.Ending) flow.Ending {
	if t.in.checkpoint.mark == nil {
		return ending
	}
	return t.insist(ending, t.in.checkpoint.mark)
}

func (t *task) settleLease(ending flow.Ending) flow.Ending {
	if t.in.lease != nil {
		ending = t.insist(ending, func() error { return t.in.lease.Settle(ending) })
		t.in.releaseLease()
	}
	return ending
}

func (t *task) retain(ending flow.Ending) {
	if t.view != nil && t.view.Retains() {
		t.out.retain(t.view.Step(t.r.uid), t.stepsAtHead, ending)
	}
}

func (t *task) settleJob(ending flow.Ending) flow.Ending {
	if job := t.in.job; job != nil && job.Settle != nil {
		return t.insist(ending, func() error { return job.Settle(t.r.work) })
	}
	return ending
}

// ack reports whether the backend has taken the ack of the task's record.
func (t *task) ack() bool {
	if err := t.in.sub.Ack(t.in.rec); err != nil {
		t.r.eng.Logger.Warn("cannot settle; the record will come back",
			"log", t.r.log, "subscription", t.r.uid, "offset", t.in.rec.Offset, "error", err)
		return false
	}
	t.sender.deleteIntents()
	return true
}

// releasePayloads deletes the payloads that no record needs any more.
func (t *task) releasePayloads(ending flow.Ending, acked bool) {
	if t.in.head == nil {
		return
	}
	if !acked || t.in.rec.Redelivered || t.sender.hasMetCopy() {
		ending = flow.GivenBack // the record comes back, or an earlier task may have passed its payload on
	}
	from := payload.Settled{Log: t.r.log, Source: t.r.source, Group: t.r.uid, Stored: t.in.rec.Stored}
	t.out.stored.Release(t.r.eng.Discards, ending, t.in.head.Payload, from)
	if t.in.answer != nil {
		t.out.stored.Release(t.r.eng.Discards, ending, t.in.answer.Payload, from)
	}
}

// insist repeats a write that must succeed before the record is settled. It returns how the task ends after that.
func (t *task) insist(ending flow.Ending, write func() error) flow.Ending {
	for pauses := 1; ending != flow.GivenBack && write() != nil; pauses++ {
		if t.r.countStuck(t, true); !sleep.For(t.r.session, StuckPause(pauses, sideLogAgain)) {
			return flow.GivenBack
		}
	}
	return ending
}

// report tells the observer how the task ended for the subscription that has the log.
func (t *task) report(ending flow.Ending, log, uid string) {
	end := flow.End{Ending: ending, Log: log, UID: uid, Steps: len(t.chain.Ran), Took: time.Since(t.in.received)}
	if !t.chain.Started.IsZero() {
		end.Risk = time.Since(t.chain.Started)
	}
	if t.chain.mayRepeat || t.in.rec.Redelivered {
		end.Again = end.Steps
	}
	switch ending {
	case flow.DeadLettered, flow.Kept, flow.Dropped:
		// The last attempt was made for the step that failed.
		end.Cause, end.Channel, end.Subscription = letters.CauseOf(&t.at.failed.Result), t.hops.hop.Channel, t.hops.hop.Subscription
		end.Event = t.at.Event
	}
	t.r.eng.Observer.End(&end)
}

// work takes the record's event as far as this task can.
func (t *task) work() flow.Ending {
	if err := t.in.open(); err != nil {
		// Not ours, and no event: there is nothing that could be delivered,
		// today or ever.
		t.r.eng.Logger.Error("record is not an event; dropped",
			"log", t.r.log, "subscription", t.r.uid, "offset", t.in.rec.Offset, "error", err)
		return flow.Poisoned
	}
	t.sender.local.Attach(t.in.head.Payload)
	if ending, ended := t.endRepeat(); ended {
		return ending
	}
	t.chain.Replay = t.in.head.Get(letters.ReplayAttribute)
	t.chain.stepwise = t.chain.Replay != "" // a pod would not put the attribute on the events between its steps
	if t.r.broker {
		return t.fanOut()
	}
	if caller := flow.ContextIn(t.in.head).Caller; caller.ID != "" && t.r.eng.Callers != nil {
		defer t.r.eng.Callers.Working(caller)()
	}
	t.begin()
	if t.r.keyTasks != nil && t.in.rec.Key != "" {
		if ending, ended := t.enterKeyQueue(); ended {
			return ending
		}
	}
	return t.proceed()
}

// proceed goes from leg to leg until the task ends.
func (t *task) proceed() flow.Ending {
	defer t.sender.relay.abort(&t.out.stored)
	defer func() {
		if t.workspace != nil {
			t.workspace.Release()
		}
	}()
	for {
		a := t.advanceContained()
		if a.do == end {
			t.r.eng.panics.passed(t.chain.Ran)
			return a.ending
		}
		if a.do == proceed {
			continue
		}
		if t.in.ahead != nil {
			if t.in.hasRecord() {
				continue // and decide anew whether to wait
			}
			return flow.GivenBack
		}
		t.r.countStuck(t, a.stuck)
		// A task that waits when fetching ends gives its record back instead: the record is in the log,
		// and its next owner may as well do the waiting.
		if t.await(a) {
			continue
		}
		if !t.toOwnLog() {
			return t.leave(a)
		}
		t.route(nil, Outcome{Verdict: MustBeStored})
	}
}

// hold pins the current table, and returns the step at which the task stands; nil if it has been
// removed.
func (t *task) hold() (s *flow.Step) {
	t.view, s, t.holders = t.r.eng.Tables.HoldStep(t.at.uid)
	return s
}

// next returns the step of the leg that follows a leg at s. A step that is removed while it is
// called still hands on its answer.
func (t *task) next(s *flow.Step) *flow.Step {
	if n := t.view.Step(t.at.uid); n != nil || t.at.uid != s.UID || t.at.Leg == flow.ToStep {
		return n
	}
	return s
}

// newest returns a Broker as it is in the table that a task holds now.
func newest(v *flow.View, b *flow.Broker) *flow.Broker {
	return cmp.Or(v.Broker(b.Channel.LogName()), b)
}

// advance runs legs, from step s on, until one has to wait or the task ends.
func (t *task) advance(s *flow.Step) action {
	for ; ; s = t.next(s) {
		t.noteAt(s, t.at.Event)
		a := t.route(s, t.do(s))
		switch {
		case a.do == proceed:
			continue
		case a.do == end || s == nil || t.in.ahead != nil:
			return a
		case t.at.uid != s.UID: // the chain begins anew
			if s = t.view.Step(t.at.uid); s == nil {
				return a
			}
		}
		return t.leaveWindow(s, a)
	}
}

// taskStack is roughly the stack that a task needs, in bytes.
const taskStack = 12 << 10

// growStack makes room on the stack of a new goroutine while there is nothing on it. Later the
// runtime would have to copy, and correct, all calls that are under way. The room is there as soon as
// the function is entered: with 0 it is not even cleared.
//
//go:noinline
func growStack(n int) byte {
	if n == 0 {
		return 0
	}
	var space [taskStack]byte
	space[n%taskStack]++
	return space[n/2%taskStack]
}
