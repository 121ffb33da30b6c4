package channel

import (
	"cmp"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/once"
	"github.com/sidestep-dev/sidestep/channel/letters"
	"github.com/sidestep-dev/sidestep/channel/payload"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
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
	at      legState
	view    *View         // that the leg works from, held until holders is counted down
	holders *flow.Holders // see flow.Tables

	in     input
	chain  chainState
	hops   reporter
	out    writer
	caller answerer
	sender sender
	queue  queueEntry

	// These are nil until it works on the run of a workflow, and outlast the run's short waits.
	memory *runMemory
	forRun *computer

	received    time.Time
	stepsAtHead flow.Steps // the flow's steps when the first step was called
	stuck       bool
	early       bool // it is tried before it is due: see sidelog.Hurry
	ownLog      bool // its event was to be stored in the Trigger's log when fetching ended
	turn        bool // it is the event's turn at a step with a rate
}

// newTask returns the task of a record, ready to be run.
func (r *runner) newTask(in input) *task {
	t := &task{r: r, in: in, received: time.Now()}
	t.in.r, t.chain.r = r, r
	t.hops = reporter{r: r, at: &t.at, in: &t.in}
	t.out = writer{r: r, at: &t.at, in: &t.in, chain: &t.chain, hops: &t.hops}
	t.caller = answerer{r: r, at: &t.at, out: &t.out}
	t.sender = sender{r: r, at: &t.at, chain: &t.chain, hops: &t.hops, out: &t.out}
	t.sender.replies.Budget = r.d.Budget
	t.queue = queueEntry{r: r, in: &t.in, out: &t.out}
	return t
}

// input is the record of a task. open decodes it.
type input struct {
	r       *runner
	sub     backend.Subscription
	rec     *backend.Delivery
	charged int64 // bytes of the budget that the record takes

	head          *event.Event   // the record's event
	answer        *event.Event   // and with it, if it waited on its way to a reply address
	progress      *flow.Progress // how far it had come; nil: it is at its beginning
	repliesAtHead int            // how often the record's event may still go back to a Broker
	steps         flow.Steps     // the flow's steps when the record was stored
	due           time.Time      // since when the event is due: see sidelog.SinceOf
	replay        string         // the event's ReplayAttribute, "" for nearly all
	// trigger is the UID of the Trigger that the task is for, if a Broker's record was handed out to
	// several Triggers; else "".
	trigger string
	effect  string // the key of the emit for which a workflow stores an event just now

	wait  *heldWait  // the task goes on with a joined event; nil for nearly all
	inbox *joinTerm  // set until the record, in the inbox of a workflow, is in the journal
	ahead *headStart // set while the task has a head start, and rec is provisional; nil for nearly all
}

// chainState is the work that a task has done since its record was stored, and that a crash would repeat.
type chainState struct {
	r           *runner
	ran         []string    // UIDs of the steps that answered
	ranFirst    [8]string   // ran's first backing array
	started     time.Time   // the work at risk counts from here
	repliesLeft int         // how often the current event may still go back to a Broker
	returned    *once.Claim // of a flow that has returned to another namespace, for the next record; nil for nearly all
	mayRepeat   bool        // some step may have run more than once
	// stepwise: each step is called by its address, and gets its event only when that is whole. A pod was lost with
	// this record, an event was needed that had not been kept, or the event is replayed.
	stepwise bool
}

// run advances the task until its record is settled or given back.
func (t *task) run() {
	growStack(0)
	defer t.r.finish(t)
	defer t.containRest()
	defer t.in.leaveInbox()
	ending := t.work()
	if t.in.ahead != nil {
		ending = t.in.endAhead(ending)
	}
	if t.caller.owed != nil && ending != GivenBack {
		ending = t.caller.storeAnswer(t.in.head, ending)
	}
	if t.caller.wakes != nil && ending != GivenBack {
		ending = t.caller.wakeCaller(ending)
	}
	if t.in.wait != nil {
		ending = t.finishWait(ending)
	}
	if t.view != nil && t.view.Retains() {
		t.out.retain(t.view.Step(t.r.uid), t.stepsAtHead, ending)
	}
	kept := ending
	if t.in.rec.Redelivered {
		kept = GivenBack // a former run may have passed its payload on
	}
	if ending != GivenBack {
		if err := t.in.sub.Ack(t.in.rec); err != nil {
			kept = GivenBack
			t.r.d.Logger.Warn("cannot settle; the record will come back",
				"log", t.r.log, "subscription", t.r.uid, "offset", t.in.rec.Offset, "error", err)
		}
	}
	if t.in.head != nil {
		from := payload.Settled{Log: t.r.log, Source: t.r.source, Group: t.r.uid, Stored: t.in.rec.Stored}
		t.out.stored.Release(t.r.d.discards, kept, t.in.head.Payload, from)
		if t.in.answer != nil {
			t.out.stored.Release(t.r.d.discards, kept, t.in.answer.Payload, from)
		}
	}
	if t.r.order != nil {
		t.queue.leaveQueue(ending)
	}
	if !t.queue.requeued {
		t.report(ending, t.r.log, t.r.uid)
	}
}

// report tells the observer how the task ended for the subscription that has the log.
func (t *task) report(ending Ending, log, uid string) {
	end := End{Ending: ending, Log: log, UID: uid, Steps: len(t.chain.ran), Took: time.Since(t.received)}
	if !t.chain.started.IsZero() {
		end.Risk = time.Since(t.chain.started)
	}
	if t.chain.mayRepeat || t.in.rec.Redelivered {
		end.Again = end.Steps
	}
	switch ending {
	case DeadLettered, Kept, Dropped:
		// The last attempt was made for the step that failed.
		end.Cause, end.Channel, end.Subscription = letters.CauseOf(&t.at.failed.result), t.hops.hop.Channel, t.hops.hop.Subscription
		end.Event = t.at.event
	}
	t.r.d.Observer.End(&end)
}

// work takes the record's event as far as this task can.
func (t *task) work() Ending {
	if err := t.in.open(); err != nil {
		// Not ours, and no event: there is nothing that could be delivered,
		// today or ever.
		t.r.d.Logger.Error("record is not an event; dropped",
			"log", t.r.log, "subscription", t.r.uid, "offset", t.in.rec.Offset, "error", err)
		return Poisoned
	}
	if ending, ended := t.endRepeat(); ended {
		return ending
	}
	t.chain.stepwise = t.in.replay != "" // a pod would not mark the events between its steps
	if t.r.broker {
		return t.fanOut()
	}
	if caller := flow.ContextIn(t.in.head).Caller; caller.ID != "" && t.r.d.callers != nil {
		defer t.r.d.callers.Working(caller)()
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
func (t *task) proceed() Ending {
	defer t.sender.relay.abort(&t.out.stored)
	defer t.releaseRun()
	for {
		a := t.advanceContained()
		if a.do == end {
			t.r.d.panics.passed(t.chain.ran)
			return a.ending
		}
		if a.do == proceed {
			continue
		}
		if t.in.ahead != nil {
			if t.in.hasRecord() {
				continue // and decide anew whether to wait
			}
			return GivenBack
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
		t.route(nil, outcome{verdict: mustBeStored})
	}
}

// hold pins the current table, and returns the step at which the task stands; nil if it has been
// removed.
func (t *task) hold() (s *flow.Step) {
	t.view, s, t.holders = t.r.d.tables.HoldStep(t.at.uid)
	return s
}

// next returns the step of the leg that follows a leg at s. A step that is removed while it is
// called still hands on its answer.
func (t *task) next(s *flow.Step) *flow.Step {
	if n := t.view.Step(t.at.uid); n != nil || t.at.uid != s.UID || t.at.leg == ToStep {
		return n
	}
	return s
}

// newest returns a Broker as it is in the table that a task holds now.
func newest(v *View, b *flow.Broker) *flow.Broker { return cmp.Or(v.Broker(b.Channel.LogName()), b) }

// open decodes the record: the event that is to go on, how far it has come, and the answer, if it
// was on its way to a reply address.
func (in *input) open() error {
	d, rec := in.r.d, &in.rec.Record
	answered := false
	if in.r.sideLog {
		var entered, answer backend.Record
		if entered, answer, answered = flow.Disclose(rec); answered {
			rec = &entered
			var err error
			if in.answer, err = d.codec.Decode(&answer, in.r.log); err != nil {
				return err
			}
		}
	}
	e, err := event.FromRecord(rec)
	if err != nil {
		return err
	}
	if in.progress, err = d.sign.Progress(rec, e, in.r.uid); err != nil {
		d.Logger.Warn("ignoring what was tried before",
			"log", in.r.log, "subscription", in.r.uid, "offset", in.rec.Offset, "error", err)
	}
	if answered != (in.progress != nil && in.progress.Leg == ToReply) {
		in.progress = nil // forged, or signed with a former key: the step runs anew
	}
	if in.due = in.rec.Stored; in.r.sideLog {
		in.due = sidelog.SinceOf(in.rec)
	}
	d.codec.Attach(rec, in.r.log, e)
	if run := flow.RunOf(e); run.Entry == "" { // an older release or another program has stored the record
		run.Entry = flow.EntryAt(in.rec)
		if e = run.On(e); in.answer != nil {
			in.answer = run.Within("answer").On(in.answer)
		}
	}
	in.head, in.repliesAtHead, in.steps = e, parseRepliesLeft(rec), flow.RecordedSteps(rec)
	in.replay = e.Get(ReplayAttribute)
	return nil
}

// first returns the UID of the step that the task begins with.
func (in *input) first() string { return cmp.Or(in.trigger, in.r.uid) }

// keepAttempts notes the failed attempts of the first step before its next attempt. If that succeeds and the chain
// begins again later, the step has only the retries that were left.
func (in *input) keepAttempts(at *legState) {
	if at.tried.Attempts > 0 && in.wait == nil && at.uid == in.first() {
		in.progress = &flow.Progress{Leg: ToStep, Tried: at.tried}
	}
}

// advance runs legs, from step s on, until one has to wait or the task ends.
func (t *task) advance(s *flow.Step) action {
	for ; ; s = t.next(s) {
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

// do does the work of the leg that the task stands at, unless something comes first. s is nil if the step has left the
// table: a removed step stays there while it drains, so its time is over.
func (t *task) do(s *flow.Step) outcome {
	switch {
	case t.r.work.Err() != nil:
		return endAs(GivenBack)
	case s == nil && t.at.uid == t.in.trigger:
		return endAs(Completed) // the record is a Broker's, and other Triggers may still need it
	case s == nil && t.at.uid == t.r.uid:
		return endAs(GivenBack) // the record is the removed subscription's own: its remover keeps or deletes it
	case s == nil:
		return outcome{verdict: stepGone}
	case t.in.ahead != nil && !t.at.mayGoAhead(s):
		return waitFor(action{}) // for its record: see proceed
	case !t.sender.relay.leadsTo(s, &t.at):
		if t.sender.relay.abort(&t.out.stored); t.at.needsPassedData() {
			return outcome{verdict: inputNotKept}
		}
	}
	if t.r.d.marks.now.Load() != nil {
		if o := t.meetMarks(s); o.verdict != undecided {
			return o
		}
	}
	if t.caller.owed != nil && t.in.ahead == nil {
		t.caller.storeEarly()
	}
	var o outcome
	switch {
	case s.Editing && t.at.leg == ToReply:
		return outcome{verdict: othersAway}
	case t.at.joining:
		return t.makeJoined(s)
	case t.at.part != nil:
		return t.handIn(s)
	case t.at.leg != ToDeadLetter && isUnverified(t.at.event):
		return refusedAt("", 0, flow.ErrOtherKey)
	case t.at.leg != ToDeadLetter && payload.OtherKey(t.at.event.Payload) != nil:
		return refusedAt("", 0, payload.OtherKey(t.at.event.Payload))
	case s.Join != nil && t.at.leg == ToStep:
		o = t.enterJoin(s)
	case s.JoinsAnswer() && t.at.leg == ToReply: // a late answer that was kept with its dead letter
		o = branchAnswered(s, t.at.event, t.at.reply)
	}
	if o.verdict == undecided {
		o = t.leaveAfterEdit(s)
	}
	if o.verdict == undecided && t.r.isForeign(s) {
		o = t.leaveNamespace(s)
	}
	switch {
	case o.verdict != undecided:
		return o
	case t.at.leg == ToStep:
		o = t.toStep(s)
		if t.r.d.marks.now.Load() != nil && o.verdict != acted && t.r.d.isCancelled(s, t.at.event) {
			return outcome{verdict: cancelled} // during the call, whose answer goes nowhere
		}
		if o.verdict == failed && o.place.event == nil && t.isRemovedSince(s) {
			return outcome{verdict: othersAway} // it is left out by the newer table
		}
		return o
	case t.at.leg == ToReply:
		return t.toReply(s)
	case t.at.leg == ToSpill:
		return t.toSpill(s)
	}
	return t.toDeadLetter(s)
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
	var room [taskStack]byte
	room[n%taskStack]++
	return room[n/2%taskStack]
}
