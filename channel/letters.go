package channel

import (
	"context"
	"errors"
	"log/slog"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/callers"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/letters"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
)

// toDeadLetter sends the event that entered the step to the dead letter sink. The record is settled
// only when the sink has accepted it. After all attempts of the policy the task still tries, with
// longer pauses.
func (t *task) toDeadLetter(s *flow.Step) outcome {
	switch {
	case s.DeadLetter == nil, t.awaitsKey(s):
		return t.withoutSink(s)
	case s.DeadLetterBroker != nil:
		return t.deadLetterToBroker(s)
	case s.DeadLetterChannel != nil:
		return t.published(s.DeadLetterChannel, t.out.publish(s, ToDeadLetter, s.DeadLetterChannel, t.at.failed.letter))
	case s.DeadLetter.Channel != "":
		return outcome{verdict: othersAway}
	}
	if o := t.at.beforeAttempt(s); o.verdict != undecided {
		return o
	}
	o, res := t.sender.send(s, ToDeadLetter, &s.DeadLetter.Target, t.at.failed.letter)
	if o.verdict == attemptFailed && errors.Is(res.Err, event.ErrPayloadGone) {
		o.verdict, o.failure = payloadLost, t.withoutPayload(res.Err).failure
	}
	return o
}

// awaitsKey reports whether the dead letter is kept although s has a sink: a sink would get neither the data nor the
// context that another key has signed, and could not send the event on when the key is back.
func (t *task) awaitsKey(s *flow.Step) bool {
	d := t.r.d
	return errors.Is(t.at.failed.result.Err, flow.ErrOtherKey) && d.letters.Keeps(s.Channel) && !errors.Is(d.sides.Supported(), errors.ErrUnsupported)
}

// deadLetter returns e with attributes that say why it failed. If its data is lost, only the
// attributes remain.
func deadLetter(e *event.Event, f *failure) *event.Event {
	res := f.result
	lost := errors.Is(res.Err, event.ErrPayloadGone)
	if lost && len(res.Body) == 0 {
		res.Body = []byte(res.Err.Error())
	}
	if f.task != "" {
		e = flow.AtTasks(e, f.task)
	} else if e.Type != flow.StoredRunType || errors.Is(res.Err, foreignRunError{}) {
		e = flow.AtTasks(e) // the attribute is its sender's
	}
	letter := egress.DeadLetter(e, f.dest, res)
	if lost {
		letter.Payload = nil // DeadLetter made it: it is ours
	}
	return letter
}

// withoutPayload goes on with a dead letter whose data has turned out to be lost.
func (t *task) withoutPayload(err error) outcome {
	f := *t.at.failed
	t.r.d.Logger.Error("the payload of a dead letter is lost; it is sent without",
		"log", t.r.log, "subscription", t.r.uid, "event", t.at.event.ID, "source", t.at.event.Source, "error", err)
	f.result.Err = err
	f.letter = deadLetter(t.at.event, &f)
	return outcome{verdict: payloadLost, failure: &f}
}

// An event that failed for good, and for which there is no dead letter sink, is kept in a side log
// of its subscription until an operator deals with it:
//
//	failed --> publish to <log>//<uid>/dead-letters --> settle its record
//
// From there on it is package letters' affair.

var errKeepNone = errors.New("the settings have none kept")

// withoutSink ends an event that failed for good and has no dead letter sink.
func (t *task) withoutSink(s *flow.Step) outcome {
	err := errKeepNone
	if t.r.d.letters.Keeps(s.Channel) {
		err = t.out.keepLetter(s)
	}
	switch {
	case err == nil:
		t.r.d.letters.Kept(s, t.at.event, t.at.failed.dest, &t.at.failed.result)
		return endAs(Kept)
	case t.r.work.Err() != nil:
		return endAs(GivenBack)
	case errors.Is(err, event.ErrPayloadGone):
		return t.withoutPayload(err)
	case t.r.d.neverKept(t.r.work, err):
		t.sayDropped(s, err)
		return endAs(Dropped)
	}
	return outcome{verdict: othersAway} // also while the disk is full: only an event that can never be kept is dropped
}

// neverKept reports whether a dead letter that could not be kept, for the reason err, never can be.
func (d *Dispatcher) neverKept(ctx context.Context, err error) bool {
	if errors.Is(err, errors.ErrUnsupported) && d.sides.Possible() {
		_, err = d.sides.List(ctx) // a backend that is made of others may have had none yet when it was asked
	}
	return errors.Is(err, errKeepNone) || errors.Is(err, errors.ErrUnsupported) || errors.Is(err, backend.ErrTooLarge)
}

// sayDropped logs an event that is not kept. The Observer counts all of them.
func (t *task) sayDropped(s *flow.Step, err error) {
	level, f := slog.LevelDebug, t.at.failed
	if errors.Is(err, backend.ErrTooLarge) {
		level = slog.LevelError // nobody has chosen that
	}
	t.r.d.Logger.Log(t.r.work, level, "event dropped: it failed for good and there is no dead letter sink",
		"channel", s.Channel.LogName(), "subscription", s.FullName(),
		"event", t.at.event.ID, "source", t.at.event.Source,
		"destination", egress.Display(f.dest), "status", f.result.Status, "error", f.result.Err, "not kept", err)
}

// keepLetter stores the dead letter.
func (out *writer) keepLetter(s *flow.Step) error {
	d, f := out.r.d, out.at.failed
	h := out.hops.write(s, ToDeadLetter, sidelog.Name(s, sidelog.DeadLetters), f.letter)
	span := d.begin(h)
	out.hops.begins(h, 0, 0)
	defer out.hops.ends()
	p := flow.Progress{Leg: ToDeadLetter}
	p.Tried.Attempts, p.Tried.Last, p.Tried.NotBefore = f.result.Attempts, f.result, h.Start
	cause := letters.CauseHeader(letters.CauseOf(&f.result))
	// If it is the answer that failed, it is kept as well: sent again, the step need not run again.
	err := out.storeInSideLog(s, sidelog.DeadLetters, h.Event, out.at.reply, &p, cause)
	if out.at.reply != nil && (errors.Is(err, backend.ErrTooLarge) || errors.Is(err, event.ErrPayloadGone)) {
		err = out.storeInSideLog(s, sidelog.DeadLetters, h.Event, nil, &p, cause)
	}
	if errors.Is(err, backend.ErrTooLarge) {
		err = out.storeInSideLog(s, sidelog.DeadLetters, out.at.event, nil, nil) // without the failure's details it fits, as it did before
	}
	endPublish(h, err)
	d.end(h, span)
	return err
}

// Dead letters without a sink, and delivered events, are in package letters. Here are the ways between it and the
// engine.

// lettersEngine implements letters.Engine.
type lettersEngine struct{ d *Dispatcher }

func (e lettersEngine) PauseFull(uid string, why *letters.DeadLettersError) error {
	return e.d.pauseFull(uid, why)
}

func (e lettersEngine) IsCancelled(s *flow.Step, of *event.Event) bool { return e.d.isCancelled(s, of) }

// Reopen leaves a workflow alone, which has dealt with the failure of the flow that it called.
func (e lettersEngine) Reopen(ctx context.Context, of *event.Event) (undo func()) {
	caller := flow.ContextIn(of).Caller
	if caller.ID != "" && !caller.Workflow && e.d.answers != nil {
		if failure := e.d.answers.Reopen(ctx, caller); failure != nil {
			return func() {
				e.d.answers.TryPut(ctx, &callers.Owed{Caller: caller, Answer: callers.Answer{Failure: failure}})
			}
		}
	}
	return func() {}
}

// Post uses the shadows' connections if there are any, so that a replay does not slow the steps.
func (e lettersEngine) Post(ctx context.Context, s *flow.Step, req *egress.Request) egress.Result {
	sender := e.d.ShadowSender
	if sender == nil {
		sender = e.d.Sender
	}
	return sender.Send(ctx, req, s.Policy.Format, e.d.timeout(s))
}

// retain keeps the event with which the chain began at s, if the chain has ended well. steps are the flow's steps
// when s was called.
func (out *writer) retain(s *flow.Step, steps flow.Steps, ending Ending) {
	if ending != Completed && ending != Replied && ending != Spilled {
		return
	}
	if s == nil || s.Channel.Retain <= 0 || out.r.broker || out.r.joins || out.in.trigger != "" || out.in.replay != "" || len(out.chain.ran) == 0 {
		return
	}
	head := out.in.head
	if out.in.steps == "" && s.Part.Number == 0 && flow.WayOf(head).Order() != steps {
		head = flow.Way{}.On(head) // it had only entered when its flow was edited, so it has passed no step of the former order
	}
	out.r.d.letters.Retain(out.r.work, s, &letters.Delivery{
		Event: out.in.head, From: out.in.rec, OwnsPayload: out.stored.Owns(out.in.head.Payload),
		Encode: func(headers ...backend.Header) (backend.Record, error) {
			return out.recordFor(s, head, steps.AppendTo(headers)...)
		},
	})
}

// DeadLetters lists dead letters that are kept because they have no sink: see [letters.Store.DeadLetters].
func (d *Dispatcher) DeadLetters(ctx context.Context, q DeadLetterQuery) ([]DeadLetter, error) {
	return d.letters.DeadLetters(ctx, q)
}

// Letters lists dead letters with their events: see [letters.Store.Letters].
func (d *Dispatcher) Letters(ctx context.Context, c LetterChoice) ([]Letter, error) {
	return d.letters.Letters(ctx, c)
}

// Redrive delivers dead letters again: see [letters.Store.Redrive].
func (d *Dispatcher) Redrive(ctx context.Context, c LetterChoice, rate float64, tell func(LetterProgress)) error {
	return d.letters.Redrive(ctx, c, rate, tell)
}

// DropLetters deletes dead letters: see [letters.Store.DropLetters].
func (d *Dispatcher) DropLetters(ctx context.Context, c LetterChoice, tell func(LetterProgress)) error {
	return d.letters.DropLetters(ctx, c, tell)
}

// Delivered sums up the delivered events that are kept: see [letters.Store.Delivered].
func (d *Dispatcher) Delivered(ctx context.Context, c ReplayChoice) ([]Delivered, error) {
	return d.letters.Delivered(ctx, c)
}

// Replay sends delivered events again: see [letters.Store.Replay].
func (d *Dispatcher) Replay(ctx context.Context, c ReplayChoice, to *egress.Target, rate float64, tell func(LetterProgress)) error {
	return d.letters.Replay(ctx, c, to, rate, tell)
}
