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

// input is the record of a task. open decodes it.
type input struct {
	r        *runner
	sub      backend.Subscription
	rec      *backend.Delivery
	charged  int64 // bytes of the budget that the record takes
	received time.Time

	head          *event.Event   // the record's event
	answer        *event.Event   // and with it, if it waited on its way to a reply address
	progress      *flow.Progress // how far it had come; nil: it is at its beginning
	repliesAtHead int            // how often the record's event may still go back to a Broker
	steps         flow.Steps     // the flow's steps when the record was stored
	due           time.Time      // since when the event is due: see sidelog.SinceOf
	// trigger is the UID of the Trigger that the task is for, if a Broker's record was handed out to
	// several Triggers; else "".
	trigger string
	effect  string // the key of the emit for which a workflow stores an event just now

	checkpoint checkpoint // the zero value for nearly all

	lease Lease      // nil for nearly all
	job   *Job       // nil unless a subsystem has started the task
	ahead *headStart // set while the task has a head start, and rec is provisional; nil for nearly all
}

// checkpoint is a state that a subsystem has brought the task's event to: see TaskWriter.Checkpoint.
type checkpoint struct {
	name string
	mark func() error
}

// open decodes the record: the event that is to go on, how far it has come, and the answer, if it
// was on its way to a reply address.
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
	if err != nil {
		return err
	}
	if in.progress, err = eng.Signer.Progress(rec, e, in.r.uid); err != nil {
		eng.Logger.Warn("ignoring what was tried before",
			"log", in.r.log, "subscription", in.r.uid, "offset", in.rec.Offset, "error", err)
	}
	if answered != (in.progress != nil && in.progress.Leg == flow.ToReply) {
		in.progress = nil // forged, or signed with a former key: the step runs anew
	}
	if in.due = in.rec.Stored; in.r.sideLog {
		in.due = sidelog.SinceOf(in.rec)
	}
	eng.Codec.Attach(rec, in.r.log, e)
	if run := flow.RunOf(e); run.Entry == "" { // an older release or another program has stored the record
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

// keepAttempts notes the failed attempts of the first step before its next attempt. If that succeeds and the chain
// begins again later, the step has only the retries that were left.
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
	// Event, Steps and Progress are decoded from it.
	Event    *event.Event
	Steps    flow.Steps
	Progress *flow.Progress
	// Log has it for the subscription UID of Namespace. A process works on Window records of that log at once.
	Log, UID, Namespace string
	SideLog             bool
	Window              int
	// Ahead: the task has a head start, and Record only stands in.
	Ahead bool
	// Lease is nil unless the task holds one.
	Lease Lease
	// Permit is that of the task's Job.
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

// Position tells the record from all others.
func (in Input) Position() []string {
	return []string{string(in.Record.Incarnation), strconv.Itoa(int(in.Record.Partition)), strconv.FormatUint(in.Record.Offset, 10)}
}

// nameHeader is on the records of a workflow's log. Older releases ignore it.
const nameHeader = "sidestep-record"

// addEntry adds the headers of a record that enters c.
func (eng *Engine) addEntry(c *flow.Channel, r *backend.Record) {
	if eng.hooks.Branches.AddEntry(c, r); c.IsWorkflow() && c.Durability != flow.DurableStart {
		r.Header = append(r.Header, backend.Header{Name: nameHeader, Value: eng.Nonces.Next()})
	}
	if c.IsWorkflow() && eng.Versions.InUse() && !eng.hooks.Listeners.IsHeard(c, r) { // so that no older definition begins the run
		r.Header = eng.Versions.OfWorkflow(c.Subscriptions[0]).AppendTo(r.Header)
	}
}

// Name tells the record from all others. In a workflow's log it is the same before the record is stored, and after it has moved.
func (in Input) Name() string {
	if name := cmp.Or(flow.HeaderValue(&in.Record.Record, nameHeader), flow.HeaderValue(&in.Record.Record, headStartHeader)); name != "" && !in.IsRedriven() {
		return name
	}
	return strings.Join(in.Position(), "/")
}

// IsRedriven reports whether an operator has just sent the record's event again.
func (in Input) IsRedriven() bool {
	_, _, purpose, _ := backend.ParseSideLog(in.Log)
	return purpose == sidelog.Redriven
}

// Origin says since when a record could be worked on, and whether some process has had it before.
type Origin struct {
	Due   time.Time
	Again bool
}

// Origin does not trust Redelivered of a record that has waited for its time: a runner gives such records back
// whenever it sleeps.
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

// OthersUntil returns until when another process may have made the calls of a record that was received at some time, or else
// zero. lastDeathAfter is as in Hooks.
func (in Input) OthersUntil(received time.Time, lastDeathAfter func(time.Time) time.Time) time.Time {
	o := in.Origin()
	if o.Again || in.Record.Redelivered && received.Sub(o.Due) > ShortWait { // a runner that has only slept would not be so late
		return received
	}
	if in.Lease != nil {
		if _, led := in.Lease.Since(); o.Due.Before(led) {
			return led
		}
	}
	return lastDeathAfter(o.Due)
}
