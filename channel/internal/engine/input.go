package engine

import (
	"cmp"
	"strconv"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
)

// input holds a task's record and, after open, its decoded contents.
type input struct {
	r        *runner
	sub      backend.Subscription
	rec      *backend.Delivery
	charged  int64 // bytes charged to the memory budget
	received time.Time

	head          *event.Event   // the record's event
	answer        *event.Event   // the step's answer, if the record was waiting to retry its reply address
	progress      *flow.Progress // how far delivery had got when the record was stored; nil for a new event
	repliesAtHead int            // how many more times head may return to a Broker
	steps         flow.Steps     // the flow version when the record was stored
	due           time.Time      // when the event first became due: see sidelog.SinceOf
	// trigger is the UID of this task's Trigger if a Broker's record was fanned out to several Triggers. Otherwise it is "".
	trigger string
	effect  string // the key of the event that a workflow is currently emitting

	checkpoint checkpoint // set by TaskWriter.Checkpoint; usually zero

	lease Lease      // the task's exclusive right to stored state, such as a join's; usually nil
	job   *Job       // nil unless a subsystem has started the task
	ahead *headStart // set while the task runs before its record is stored; rec is then a placeholder
}

// checkpoint holds cleanup (mark) that is safe only once the event's progress so far is stored: see TaskWriter.Checkpoint.
type checkpoint struct {
	name string
	mark func() error
}

// open decodes the record into its event, its saved progress, and the step's answer if the record contains one.
func (in *input) open() error {
	eng, rec := in.r.eng, &in.rec.Record
	answered := false
	if in.r.sideLog {
		var entered, answer backend.Record
		if entered, answer, answered = flow.Disclose(rec); answered {
			rec = &entered
			var err error
			if in.answer, err = eng.Codec.Decode(&answer, in.r.log); err != nil {
				return err
			}
		}
	}
	e, err := event.FromRecord(rec)
	if err != nil && in.job != nil {
		return err
	} else if err != nil {
		e = wrapUnreadable(in.rec, in.r.log, err)
	}
	if in.progress, err = eng.Signer.Progress(rec, e, in.r.uid); err != nil {
		eng.Logger.Warn("ignoring what was tried before",
			"log", in.r.log, "subscription", in.r.uid, "offset", in.rec.Offset, "error", err)
	}
	if answered != (in.progress != nil && in.progress.Leg == flow.ToReply) {
		// The record and its progress header disagree on whether the step has answered. The header is probably forged, or signed with an
		// old key. Ignore it, and run the step again.
		in.progress = nil
	}
	if in.due = in.rec.Stored; in.r.sideLog {
		in.due = sidelog.SinceOf(in.rec)
	}
	eng.Codec.Attach(rec, in.r.log, e)
	if run := flow.RunOf(e); run.Entry == "" { // records of older releases and other programs lack an Entry, so derive one
		run.Entry = flow.EntryAt(in.rec)
		if e = run.On(e); in.answer != nil {
			in.answer = run.Within("answer").On(in.answer)
		}
	}
	in.head, in.repliesAtHead, in.steps = e, parseRepliesLeft(rec), flow.RecordedSteps(rec)
	return nil
}

// first returns the UID of the step that the task begins with.
func (in *input) first() string { return cmp.Or(in.trigger, in.r.uid) }

// keepAttempts saves the failed attempts at the task's first step. The task may have to start over from its record, and that must not reset
// the retry count.
func (in *input) keepAttempts(at *LegState) {
	if at.Tried.Attempts > 0 && in.lease == nil && at.uid == in.first() {
		in.progress = &flow.Progress{Leg: flow.ToStep, Tried: at.Tried}
	}
}

func (in *input) releaseLease() {
	if in.lease != nil {
		in.lease.Release()
		in.lease = nil
	}
}

// Input describes the record of a task.
type Input struct {
	Record   *backend.Delivery
	Received time.Time // when the task began
	// Event, Steps and Progress are decoded from Record.
	Event    *event.Event
	Steps    flow.Steps
	Progress *flow.Progress
	// Log, UID and Namespace identify the log and subscription that Record was read from. Window is the log's in-flight limit.
	Log, UID, Namespace string
	SideLog             bool
	Window              int
	// Ahead means that the task started before its record was stored, so Record is a placeholder.
	Ahead bool
	// Lease is set if the task works on stored state, such as the events that a join has collected. It keeps other tasks from doing the
	// same.
	Lease Lease
	// Permit is Job.Permit, if a Job started the task.
	Permit Permit
}

func (in *input) view() Input {
	var permit Permit
	if in.job != nil {
		permit = in.job.Permit
	}
	return Input{
		Record: in.rec, Received: in.received, Event: in.head, Steps: in.steps, Progress: in.progress, Ahead: in.ahead != nil, Lease: in.lease,
		Log: in.r.source, UID: in.r.uid, Namespace: in.r.namespace, SideLog: in.r.sideLog, Window: cap(in.r.slots), Permit: permit,
	}
}

// Position uniquely identifies the record. It includes the log's incarnation, because a recreated log reuses offsets.
func (in Input) Position() []string {
	return []string{string(in.Record.Incarnation), strconv.Itoa(int(in.Record.Partition)), strconv.FormatUint(in.Record.Offset, 10)}
}

// nameHeader holds a unique name for a record in a workflow's log. Older releases ignore it.
const nameHeader = "sidestep-record"

// addEntry adds the headers that joins and workflows need to a record that is about to be stored in c.
func (eng *Engine) addEntry(c *flow.Channel, r *backend.Record) {
	if eng.hooks.Branches.AddEntry(c, r); c.IsWorkflow() && c.Durability != flow.DurableStart {
		r.Header = append(r.Header, backend.Header{Name: nameHeader, Value: eng.Nonces.Next()})
	}
	// Record the workflow's version, so that a process with an older definition does not start the run.
	if c.IsWorkflow() && eng.Versions.InUse() && !eng.hooks.Listeners.IsHeard(c, r) {
		r.Header = eng.Versions.OfWorkflow(c.Subscriptions[0]).AppendTo(r.Header)
	}
}

// Name uniquely identifies the record. In a workflow's log it comes from a header, and so survives a move to another backend.
func (in Input) Name() string {
	if name := cmp.Or(flow.HeaderValue(&in.Record.Record, nameHeader), flow.HeaderValue(&in.Record.Record, headStartHeader)); name != "" && !in.IsRedriven() {
		return name
	}
	return strings.Join(in.Position(), "/")
}

// IsRedriven reports whether an operator has just sent the record's event again.
func (in Input) IsRedriven() bool {
	_, _, purpose, _ := backend.ParseSideLog(in.Log)
	return purpose == sidelog.Redriven || sidelog.HasQueues(purpose) && flow.HeaderValue(&in.Record.Record, redrivenHeader) != ""
}

// Origin says when a record became due, and whether it has been delivered to a process before.
type Origin struct {
	Due   time.Time
	Again bool
}

// Origin returns when the record became due, and whether a process may already have worked on it. A redelivery normally indicates earlier
// work. Delayed records in a side log are the exception: runners leave them unacked until they are due, so they can be redelivered
// untouched.
func (in Input) Origin() Origin {
	o := Origin{Due: in.Record.Stored, Again: in.Record.Redelivered}
	if in.Lease != nil {
		due, _ := in.Lease.Since()
		o.Due = cmp.Or(due, o.Due)
	}
	if in.SideLog {
		if due := flow.Due(&in.Record.Record); due.After(o.Due) {
			return Origin{Due: due}
		}
	}
	return o
}

// OthersUntil returns the latest time at which another process may have been delivering this record, or zero if no other process can have
// done so. Pass the time at which this process received the record, and Hooks.LastDeathAfter.
func (in Input) OthersUntil(received time.Time, lastDeathAfter func(time.Time) time.Time) time.Time {
	o := in.Origin()
	// A redelivery suggests that another process was working on the record until now. The exception is a delayed record that has only just
	// become due: nobody can have started on it.
	if o.Again || in.Record.Redelivered && received.Sub(o.Due) > ShortWait {
		return received
	}
	if in.Lease != nil {
		if _, led := in.Lease.Since(); o.Due.Before(led) {
			return led
		}
	}
	return lastDeathAfter(o.Due)
}
