package engine

import (
	"cmp"
	"time"

	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/letters"
	"github.com/sidestep-dev/sidestep/channel/payload"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// task processes one record, from receipt to ack, on a single goroutine. It goes through these stages, which we call legs:
//
//	leg            what it does                         what follows
//	ToStep         calls the step, with retries         ToStep again, if the answer can go to the next step in memory
//	                                                    ToReply, if the answer must be stored or sent to a URL
//	                                                    ToSpill, if the call fails and the event came to this step in memory
//	                                                    ToDeadLetter, after a permanent failure
//	                                                    the ack, if there is nothing to forward
//	ToReply        forwards the step's answer           the ack, or ToDeadLetter after a permanent failure
//	ToSpill        stores the event in the step's log   the ack
//	ToDeadLetter   sends or stores the dead letter      the ack; while the sink fails, this leg is retried
//
// For a long wait, the task stores its event in a side log and ends. A new task continues from there.
//
// A task takes a fresh snapshot of the configuration (flow.View) for each attempt, so a retry sees the latest edits.
//
// Each leg returns an Outcome, from which route.go chooses the next leg. A task delegates its work to the helper types listed here. A
// helper may use the helpers in lower rows, and must not modify the task's LegState:
//
//	sender      makes HTTP attempts                 queueEntry  preserves per-key ordering
//	answerer    answers a waiting caller
//	writer      stores events in logs
//	reporter    reports hops to the Observer        chainState  tracks the work since the event was last stored
//	input       holds the decoded record
type task struct {
	r       *runner
	at      LegState
	view    *flow.View    // the table that the task currently uses
	holders *flow.Holders // pins view until released: see flow.Tables

	in     input
	chain  chainState
	hops   reporter
	out    writer
	caller answerer
	sender sender
	queue  queueEntry

	workspace   Workspace // state that a subsystem keeps across the task's short waits, or nil
	beforeLease *LegState // the state to restore if the lease is lost

	stepsAtHead flow.Steps // the flow version when the first step was called
	stuck       bool
	early       bool // the event is being retried before it is due: see sidelog.Hurry
	ownLog      bool // toOwnLog has already redirected the event to its Trigger's log
	turn        bool // the step's rate limiter has admitted the event
}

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

// chainState tracks the steps that a task has run since its event was last stored. After a crash, these steps would run again.
type chainState struct {
	Chain
	r         *runner
	ranFirst  [8]string    // the initial backing array of Ran, to avoid an allocation
	returned  *Reservation // deduplicates the return from a flow in another namespace; usually nil
	mayRepeat bool         // some step may have run more than once
	// stepwise makes the task call each step separately: no step passes its answer to the next inside a pod or as a stream. It is set for a
	// replay, for example, or after a pod was lost.
	stepwise bool
}

// run advances the task until its record is acked or left for redelivery.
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

	// These writes must be durable before the ack. If any of them cannot finish, the record is left unacked and is redelivered.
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
		t.noteStray(ending)
		t.queue.leaveQueue(ending)
	}
	if !t.queue.requeued {
		t.report(ending, t.r.log, t.r.uid)
	}
}

// finishCaller stores the flow's answer, if the event's sender may still fetch it. If that sender is a workflow run, it also wakes the run.
func (t *task) finishCaller(ending flow.Ending) flow.Ending {
	if t.caller.owed != nil && t.caller.owed.Caller.Workflow {
		ending = t.retryWrite(ending, t.caller.storeForRun)
	}
	if t.caller.owed != nil {
		ending = t.retryWrite(ending, t.caller.storeAnswer)
	}
	if t.caller.wakes != nil {
		ending = t.retryWrite(ending, func() error { return t.r.eng.hooks.WakeCaller(Task{t}, t.caller.wakes) })
	}
	return ending
}

func (t *task) markCheckpoint(ending flow.Ending) flow.Ending {
	if t.in.checkpoint.mark == nil {
		return ending
	}
	return t.retryWrite(ending, t.in.checkpoint.mark)
}

func (t *task) settleLease(ending flow.Ending) flow.Ending {
	if t.in.lease != nil {
		ending = t.retryWrite(ending, func() error { return t.in.lease.Settle(ending) })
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
		return t.retryWrite(ending, func() error { return job.Settle(t.r.work) })
	}
	return ending
}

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
	if !acked || t.in.rec.Redelivered && !t.chain.OwnsInput || t.sender.sawCopy() {
		ending = flow.GivenBack // keep the payload: the record will be redelivered, or another task may have forwarded the payload
	}
	from := payload.Settled{Log: t.r.log, Source: t.r.source, Group: t.r.uid, Stored: t.in.rec.Stored}
	t.out.stored.Release(t.r.eng.Discards, ending, t.in.head.Payload, from)
	if t.in.answer != nil {
		t.out.stored.Release(t.r.eng.Discards, ending, t.in.answer.Payload, from)
	}
}

// retryWrite retries a write that must succeed before the record is acked. On success, it returns its first argument. If the runner stops
// or resubscribes first, it returns GivenBack, which leaves the record for redelivery.
func (t *task) retryWrite(ending flow.Ending, write func() error) flow.Ending {
	for pauses := 1; ending != flow.GivenBack && write() != nil; pauses++ {
		if t.r.countStuck(t, true); !sleep.For(t.r.session, StuckPause(pauses, sideLogRetryInterval)) {
			return flow.GivenBack
		}
	}
	return ending
}

// report notifies the Observer of the task's ending, attributed to the given log and subscription.
func (t *task) report(ending flow.Ending, log, uid string) {
	end := flow.End{Ending: ending, Log: log, UID: uid, Steps: len(t.chain.Ran), Took: time.Since(t.in.received)}
	if !t.chain.Started.IsZero() {
		end.Risk = time.Since(t.chain.Started)
	}
	if t.chain.mayRepeat || t.in.rec.Redelivered {
		end.Again = end.Steps
	}
	end.KeyMissing = t.in.lacksKey() && ending != flow.GivenBack
	switch ending {
	case flow.DeadLettered, flow.Kept, flow.Dropped:
		// Attribute the failure to the step of the task's last call or write.
		end.Cause, end.Channel, end.Subscription = letters.CauseOf(&t.at.failed.Result), t.hops.hop.Channel, t.hops.hop.Subscription
		end.Event = t.at.Event
	}
	t.r.eng.Observer.End(&end)
}

// work decodes the record and processes its event until the task ends.
func (t *task) work() flow.Ending {
	if err := t.in.open(); err != nil {
		// One of our own records, such as a part of a join, is damaged, so retrying cannot help.
		t.r.eng.Logger.Error("record is not an event; dropped",
			"log", t.r.log, "subscription", t.r.uid, "offset", t.in.rec.Offset, "error", err)
		return flow.Poisoned
	}
	t.sender.local.Attach(t.in.head.Payload)
	if ending, ended := t.endRepeat(); ended {
		return ending
	}
	t.chain.Replay = t.in.head.Get(letters.ReplayAttribute)
	t.chain.stepwise = t.chain.Replay != "" // use no pods for a replay: they would not copy the replay attribute between steps
	if t.r.broker {
		return t.fanOut()
	}
	if caller := flow.ContextIn(t.in.head).Caller; caller.ID != "" && t.r.eng.Callers != nil {
		defer t.r.eng.Callers.Working(caller)()
	}
	t.begin()
	t.warnOfMissingKey()
	if t.r.keyTasks != nil && t.in.rec.Key != "" {
		if ending, ended := t.enterKeyQueue(); ended {
			return ending
		}
	}
	return t.proceed()
}

// proceed delivers the event, waiting in memory where needed, until the task ends.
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
				continue // now that the record is stored, decide again whether to wait
			}
			return flow.GivenBack
		}
		t.r.countStuck(t, a.stuck)
		// Wait, and then try again. If the runner stops first, it is safe to give up, because the unacked record will be redelivered.
		if t.await(a) {
			continue
		}
		if !t.toOwnLog() {
			return t.leave(a)
		}
		t.route(nil, Outcome{Verdict: MustBeStored})
	}
}

// hold pins the current table and returns the task's current step, or nil if the step is no longer in the table.
func (t *task) hold() (s *flow.Step) {
	t.view, s, t.holders = t.r.eng.Tables.HoldStep(t.at.uid)
	return s
}

// next returns the step at which the task continues. An edit may have removed s during its call. Its answer must still be forwarded, so
// next then returns s itself.
func (t *task) next(s *flow.Step) *flow.Step {
	if n := t.view.Step(t.at.uid); n != nil || t.at.uid != s.UID || t.at.Leg == flow.ToStep {
		return n
	}
	return s
}

// newest returns v's version of Broker b, or b itself if v no longer has it.
func newest(v *flow.View, b *flow.Broker) *flow.Broker {
	return cmp.Or(v.Broker(b.Channel.LogName()), b)
}

// advance delivers the event from step s on, until the task has to wait or ends.
func (t *task) advance(s *flow.Step) action {
	for ; ; s = t.next(s) {
		t.noteAt(s, t.at.Event)
		a := t.route(s, t.do(s))
		switch {
		case a.do == proceed:
			continue
		case a.do == end || s == nil || t.in.ahead != nil:
			return a
		case t.at.uid != s.UID: // the task has started over at its first step, so look that step up
			if s = t.view.Step(t.at.uid); s == nil {
				return a
			}
		}
		return t.leaveWindow(s, a)
	}
}

// taskStack is roughly the stack that a task needs, in bytes.
const taskStack = 12 << 10

// growStack grows a new goroutine's stack while the stack is still empty. Growing it later would make the runtime copy and adjust
// every frame. Always pass 0: merely entering the function grows the stack, and 0 skips zeroing the array.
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
