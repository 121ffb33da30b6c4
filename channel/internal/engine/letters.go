package engine

import (
	"context"
	"errors"
	"log/slog"
	"strconv"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/callers"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/letters"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
	"github.com/sidestep-dev/sidestep/internal/history"
)

// toDeadLetter sends the failed step's input to the dead letter sink. The record is acked only when the sink has accepted it, so
// after the policy's last retry the task keeps trying, with longer pauses.
func (t *task) toDeadLetter(s *flow.Step) Outcome {
	switch {
	case s.DeadLetter == nil, t.awaitsKey(s), t.at.hadOnlyCall(s, &t.at.Tried):
		return t.withoutSink(s)
	case s.DeadLetterBroker != nil:
		return t.deadLetterToBroker(s)
	case s.DeadLetterChannel != nil:
		return t.published(s.DeadLetterChannel, t.out.publish(s, flow.ToDeadLetter, s.DeadLetterChannel, t.at.failed.letter))
	case s.DeadLetter.Channel != "":
		return Outcome{Verdict: OthersAway}
	}
	if o := t.at.BeforeAttempt(s); o.Verdict != Undecided {
		return o
	}
	o, res := t.sender.send(s, flow.ToDeadLetter, &s.DeadLetter.Target, t.at.failed.letter, nil)
	if o.Verdict == AttemptFailed && errors.Is(res.Err, event.ErrPayloadGone) {
		o.Verdict, o.Failure = PayloadLost, t.withoutPayload(res.Err).Failure
	}
	return o
}

// awaitsKey reports whether to keep a dead letter here until a missing signing key is restored, and not send it to the sink. Without the
// key, the sink would get the event without its data and Context, so nobody could resend it whole.
func (t *task) awaitsKey(s *flow.Step) bool {
	eng := t.r.eng
	return errors.Is(t.at.failed.Result.Err, flow.ErrOtherKey) && eng.Letters.Keeps(s.Channel) && !errors.Is(eng.Sides.Supported(), errors.ErrUnsupported)
}

// deadLetter returns e with attributes that describe the failure. If e's payload is lost, the result has no data.
func deadLetter(e *event.Event, f *Failure) *event.Event {
	res := f.Result
	lost := errors.Is(res.Err, event.ErrPayloadGone)
	if lost && len(res.Body) == 0 {
		res.Body = []byte(res.Err.Error())
	}
	if f.Task != "" {
		e = flow.AtTasks(e, f.Task)
	} else if e.Type != flow.StoredRunType || f.Unsealed {
		e = flow.AtTasks(e) // remove any workflow task attribute that the sender supplied
	}
	letter := egress.DeadLetter(e, f.Dest, res)
	if lost {
		letter.Payload = nil // egress.DeadLetter has made a copy, so e keeps its payload
	}
	return letter
}

// withoutPayload returns an outcome that retries the dead letter without its payload, which is lost.
func (t *task) withoutPayload(err error) Outcome {
	f := *t.at.failed
	t.r.eng.Logger.Error("the payload of a dead letter is lost; it is sent without",
		"log", t.r.log, "subscription", t.r.uid, "event", t.at.Event.ID, "source", t.at.Event.Source, "error", err)
	f.Result.Err = err
	f.letter = deadLetter(t.at.Event, &f)
	return Outcome{Verdict: PayloadLost, Failure: &f}
}

// Without a dead letter sink, an event that failed permanently is kept in a side log until an operator deals with it:
//
//	the event fails --> store it in <log>//<uid>/dead-letters --> ack its original record
//
// Operators list, resend and drop these dead letters through package letters.

var errKeepNone = errors.New("the settings have none kept")

// withoutSink keeps or drops an event that failed permanently and has no dead letter sink.
func (t *task) withoutSink(s *flow.Step) Outcome {
	err := errKeepNone
	if t.r.eng.Letters.Keeps(s.Channel) {
		err = t.out.keepLetter(s)
	}
	switch {
	case err == nil:
		t.r.eng.Letters.Kept(s, t.at.Event, t.at.failed.Dest, &t.at.failed.Result)
		return EndAs(flow.Kept)
	case t.r.work.Err() != nil:
		return EndAs(flow.GivenBack)
	case errors.Is(err, event.ErrPayloadGone):
		return t.withoutPayload(err)
	case errors.Is(err, event.ErrPayloadUnavailable):
		t.r.eng.Warner.SayStoreAway(s.UID, "to become dead letters", err)
	case t.r.eng.neverKept(t.r.work, err):
		t.logDropped(s, err)
		return EndAs(flow.Dropped)
	}
	return Outcome{Verdict: OthersAway} // retry, even if the disk is full: drop only events that can never be stored
}

// neverKept reports whether err, from storing a dead letter, is permanent.
func (eng *Engine) neverKept(ctx context.Context, err error) bool {
	if errors.Is(err, errors.ErrUnsupported) && eng.Sides.Possible() {
		_, err = eng.Sides.List(ctx) // check again for side log support: no broker may have been connected at the first check
	}
	return errors.Is(err, errKeepNone) || errors.Is(err, errors.ErrUnsupported) || errors.Is(err, backend.ErrTooLarge)
}

// logDropped logs a dropped event, normally at debug level, because the Observer counts every drop.
func (t *task) logDropped(s *flow.Step, err error) {
	level, f := slog.LevelDebug, t.at.failed
	if errors.Is(err, backend.ErrTooLarge) {
		level = slog.LevelError // log an error, because the user's settings did not ask for this drop
	}
	t.r.eng.Logger.Log(t.r.work, level, "event dropped: it failed for good and no dead letter sink took it",
		"channel", s.Channel.LogName(), "subscription", s.FullName(),
		"event", t.at.Event.ID, "source", t.at.Event.Source,
		"destination", egress.Display(f.Dest), "status", f.Result.Status, "error", f.Result.Err, "not kept", err)
}

func (out *writer) keepLetter(s *flow.Step) error {
	eng, f := out.r.eng, out.at.failed
	h := out.hops.write(s, flow.ToDeadLetter, sidelog.Name(s, sidelog.DeadLetters), f.letter)
	span := eng.BeginHop(h)
	out.hops.begins(h, 0, 0)
	defer out.hops.ends()
	p := flow.Progress{Leg: flow.ToDeadLetter}
	p.Tried.Attempts, p.Tried.Last, p.Tried.NotBefore = f.Result.Attempts, f.Result, h.Start
	if out.at.hadOnlyCall(s, &out.at.Tried) {
		p.Tried.Last.Err = history.WithFailedSink(f.Result.Err, out.at.Tried.Last.Status)
	}
	cause := letters.CauseHeader(letters.CauseOf(&f.Result))
	// Dropping a workflow's dead letter normally deletes the run's files. But a process that died may have stored a second copy, which
	// needs them too, so record that possibility. Ignore errors, because a payload store outage must not block the dead letter.
	if s.Workflow != nil && !out.in.view().OthersUntil(out.in.received, eng.hooks.LastDeathAfter).IsZero() {
		_ = eng.Letters.NoteCopy(out.r.work, s, h.Event)
	}
	// If forwarding the answer failed, store the answer too, so that a redrive need not run the step again.
	err := out.storeInSideLog(s, sidelog.DeadLetters, h.Event, out.at.Reply, &p, cause)
	if out.at.Reply != nil && (errors.Is(err, backend.ErrTooLarge) || errors.Is(err, event.ErrPayloadGone)) {
		err = out.storeInSideLog(s, sidelog.DeadLetters, h.Event, nil, &p, cause)
	}
	if errors.Is(err, backend.ErrTooLarge) {
		// The dead letter is too large. Store the event without the failure details, since it fitted into a record that way before.
		err = out.storeInSideLog(s, sidelog.DeadLetters, out.at.Event, nil, nil)
	}
	EndPublish(h, err)
	eng.EndHop(h, span)
	return err
}

// lettersEngine adapts the Engine for package letters, which manages kept dead letters and retained events.
type lettersEngine struct{ eng *Engine }

func (e lettersEngine) PauseFull(uid string, why *letters.DeadLettersError) error {
	return e.eng.pauseFull(uid, why)
}

func (e lettersEngine) IsCancelled(s *flow.Step, of *event.Event) bool {
	return e.eng.hooks.Cancellations.IsCancelled(s, of)
}

func (e lettersEngine) Dropped(s *flow.Step, of *event.Event) {
	if e.eng.hooks.Dropped != nil {
		e.eng.hooks.Dropped(e.eng.working, s, of)
	}
}

func (e lettersEngine) QueueRedriven(s *flow.Step, r *backend.Record, number uint64) (purpose string) {
	if !s.Channel.Ordered || s.Channel.Broker || r.Key == "" || e.eng.noKeyQueues.Load() {
		return sidelog.Redriven
	}
	r.Header = append(r.Header, backend.Header{Name: redrivenHeader, Value: "1"},
		backend.Header{Name: numberHeader, Value: strconv.FormatUint(number, 10) + redrivenLabel})
	return sidelog.Queues(backend.PartitionOf(r, true, max(s.Channel.Partitions, 1)))
}

// Reopen is called before a dead letter is redriven. It clears the failure that was stored as the answer for the event's sender. That
// may be a workflow run, which fetches the answer again when it is redriven.
func (e lettersEngine) Reopen(ctx context.Context, of *event.Event) (undo func()) {
	caller := flow.ContextIn(of).Caller
	if caller.ID != "" && e.eng.Answers != nil {
		if failure := e.eng.Answers.Reopen(ctx, caller); failure != nil {
			return func() {
				e.eng.Answers.TryPut(ctx, &callers.Owed{Caller: caller, Answer: callers.Answer{Failure: failure}})
			}
		}
	}
	return func() {}
}

// Post sends a replayed event. It prefers ShadowSender, so that a replay does not compete with live traffic for connections.
func (e lettersEngine) Post(ctx context.Context, s *flow.Step, req *egress.Request) egress.Result {
	sender := e.eng.ShadowSender
	if sender == nil {
		sender = e.eng.Sender
	}
	return sender.Send(ctx, req, s.Policy.Format, e.eng.Timeout(s))
}

// retain stores the task's input event for later replay, if delivery succeeded. "steps" is the flow version at the time s was called.
func (out *writer) retain(s *flow.Step, steps flow.Steps, ending flow.Ending) {
	if ending != flow.Completed && ending != flow.Replied && ending != flow.Spilled {
		return
	}
	if s == nil || s.Channel.Retain <= 0 || out.r.broker || out.r.inbox && out.in.job.Detour != nil || out.in.trigger != "" || len(out.chain.Ran) == 0 {
		return
	}
	head := out.in.head
	if out.chain.Replay != "" && !flow.RunOf(head).SenderReplay {
		return // this event is itself a replay, so do not retain it a second time
	}
	if out.in.steps == "" && s.Part.Number == 0 && flow.WayOf(head).Order() != steps {
		head = flow.Way{}.On(head) // the flow was edited before the event ran any step, so drop the old version
	}
	out.r.eng.Letters.Retain(out.r.work, s, &letters.Delivery{
		Event: out.in.head, From: out.in.rec, OwnsPayload: out.stored.Owns(out.in.head.Payload),
		Encode: func(headers ...backend.Header) (backend.Record, error) {
			return out.recordFor(s, head, steps.AppendTo(headers)...)
		},
	})
}

func (e lettersEngine) WithNewest(ctx context.Context, s *flow.Step, of *event.Event, renames map[string]string) (*event.Event, error) {
	return e.eng.hooks.WithNewest(ctx, s, of, renames)
}
