package engine

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/payload"
	"github.com/sidestep-dev/sidestep/internal/base/panics"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// How a publish from outside is tried again while a store restarts. Knative's sources give up 3 s after
// the first 503, and its broker at once; but they do not limit how long an answer may take.
// PublishHorizon covers all attempts at all logs in which a Broker stores the event. It is less than
//   - the 10 s for which backends recognise a record that they have stored although its
//     confirmation got lost, so that it is not stored twice,
//   - the 10 s after which common HTTP clients and webhooks stop waiting: they get a 503
//     that they can act on.
//
// Waiting senders cost one connection each, and memory that ingress has counted: when that is used
// up, it refuses further requests.
const (
	PublishHorizon  = 8 * time.Second
	publishPause    = 50 * time.Millisecond // doubles with each attempt
	PublishMaxPause = 400 * time.Millisecond
)

// Publish stores e, which came from outside, in channel c of a View that the
// caller holds. nil: it is durable. Errors are the backend's. The payload of an
// event that was not stored, for certain, is deleted.
func (eng *Engine) Publish(ctx context.Context, c *flow.Channel, e *event.Event) error {
	e, reservation := eng.beginRun(c, e, "")
	route, err := eng.enter(ctx, c, e, reservation)
	if route != nil {
		eng.routed(route)
	}
	if err == nil && reservation == nil { // else it may be a repeat
		eng.hooks.Recorder.Entered(nil, c, e)
	}
	return err
}

// enter stores an event that has its run. The Route is nil unless a Broker has accepted the event.
func (eng *Engine) enter(ctx context.Context, c *flow.Channel, e *event.Event, reservation *Reservation) (*flow.Route, error) {
	if eng.Tracer == nil {
		return eng.accept(ctx, c, e, reservation)
	}
	h := flow.Hop{Leg: flow.FromOutside, Channel: c, Event: e, Stores: true, Start: time.Now(), Dest: c.LogName(), Attempt: 1}
	span := eng.BeginHop(&h)
	route, err := eng.accept(ctx, c, h.Event, reservation)
	if span != nil {
		EndPublish(&h, err)
		span.End(&h)
	}
	return route, err
}

// EndPublish notes in a Hop that Stores how it has ended.
func EndPublish(h *flow.Hop, err error) {
	h.Took, h.Result = time.Since(h.Start), &egress.Result{Attempts: h.Attempt, Err: err}
	if err == nil {
		h.Result.Status = http.StatusAccepted
	}
}

func (eng *Engine) accept(ctx context.Context, c *flow.Channel, e *event.Event, reservation *Reservation) (route *flow.Route, err error) {
	left := PublishHorizon
	if !c.Broker {
		err = eng.acceptIn(ctx, &left, c, e, true, reservation.appendTo(nil)...)
	} else if err = payload.AwaitStored(ctx, e.Payload); err == nil {
		route, err = eng.acceptForTriggers(ctx, &left, c, e, reservation)
	}
	if err == nil && eng.Entered != nil {
		eng.Entered(c, e)
	}
	return route, err
}

// acceptIn stores e in the log of c, within left, the rest of PublishHorizon. If the store has certainly
// refused e, the payload is deleted, provided that only this record refers to it.
func (eng *Engine) acceptIn(
	ctx context.Context, left *time.Duration, c *flow.Channel, e *event.Event, only bool, headers ...backend.Header,
) error {
	giveUp := func() {
		if only {
			eng.Discard(e)
		}
	}
	e = c.Enter(e)
	steps := c.Steps()
	if order := flow.WayOf(e).Order(); order != "" && steps != "" {
		steps = order // the dispatcher that has sent the event has chosen the channel by these
	}
	entering, err := payload.EnterFlow(c, e)
	var r backend.Record
	if err == nil {
		r, err = eng.Codec.Encode(ctx, c, entering, steps.AppendTo(headers)...)
	}
	if err != nil {
		giveUp()
		return err
	}
	// The nonce is per call and not derived from the event: the same event
	// posted twice is two events.
	r.Dedup = eng.Nonces.Next()
	eng.addEntry(c, &r)
	var ahead *headStart
	if eng.HeadStart != nil && ReservationOf(&r) == nil && !eng.hooks.Listeners.IsHeard(c, &r) { // only a stored record may take a name
		ahead = eng.headStart(c, e, &r)
	}
	if err = payload.AwaitStored(ctx, e.Payload); ahead != nil {
		ahead.written.Store(true)
		defer func() {
			if err != nil {
				close(ahead.refused)
			}
		}()
	}
	if err != nil {
		return err
	}
	start := time.Now()
	ctx, cancel := eng.horizon.limit(ctx, start, *left)
	defer cancel()
	err = eng.appendFor(ctx, c, &r)
	switch {
	case err == nil:
		if len(c.Subscriptions) == 0 {
			eng.Discards.Add(e.Payload, payload.Settled{Log: c.LogName()}) // a log without groups keeps no record
		}
	case backend.Transient(err):
		// It may have been stored without a confirmation: however the next attempts end, a record may
		// refer to the payload.
		err = eng.publishAgain(ctx, c, &r, err)
	case Refused(err):
		giveUp()
	}
	*left -= time.Since(start)
	return err
}

// Refused reports whether nothing was stored, for certain. Other errors, such as an ended context,
// leave that open.
func Refused(err error) bool {
	return errors.Is(err, backend.ErrTooLarge) || errors.Is(err, backend.ErrFull) || Gone(err)
}

// horizon gives events that arrive at nearly the same moment a common deadline: a context with a timer for
// each event would cost as much as all else that Publish does.
type horizon struct{ last atomic.Pointer[deadline] }

type deadline struct {
	context.Context
	begun time.Time
}

// sharedFor is how long new events get the same deadline. The last of them have sharedFor less than
// PublishHorizon.
const sharedFor = PublishHorizon / 32

// limit returns ctx with a deadline for a Publish that begins now and may take as long as left.
func (h *horizon) limit(ctx context.Context, now time.Time, left time.Duration) (context.Context, context.CancelFunc) {
	if ctx != context.Background() || PublishHorizon-left > sharedFor {
		return context.WithDeadline(ctx, now.Add(left))
	}
	last := h.last.Load()
	if last == nil || now.Sub(last.begun) > sharedFor {
		shared, end := context.WithDeadline(ctx, now.Add(PublishHorizon))
		context.AfterFunc(shared, end)
		last = &deadline{shared, now}
		h.last.Store(last)
	}
	return last, func() {}
}

// publishAgain repeats a publish until the store has confirmed r, or ctx ends. err is the error of the first
// attempt.
func (eng *Engine) publishAgain(ctx context.Context, c *flow.Channel, r *backend.Record, err error) error {
	backoff := sleep.Backoff{First: publishPause, Max: PublishMaxPause}
	for {
		if !backoff.Wait(ctx) {
			return err
		}
		if err = eng.appendFor(ctx, c, r); err == nil || !backend.Transient(err) {
			return err
		}
	}
}

// RefusedError is the error of Capacity for a channel whose table says that it Refuses events.
type RefusedError struct{ Why string }

func (e *RefusedError) Error() string { return "the channel takes no events now: " + e.Why }

// Capacity reports why ingress should take no events for a channel now, or nil.
func (eng *Engine) Capacity(c *flow.Channel) error {
	if c.Refuses != "" {
		return &RefusedError{c.Refuses}
	}
	if c.Deduplicates() {
		if err := eng.capacityForNames(c); err != nil {
			return err
		}
	}
	if c.MaxBacklog > 0 {
		if err := eng.backlogs.Room(c); err != nil {
			return err
		}
	}
	return eng.Backend.Room(c.LogName())
}

// Full counts the channels that have no room for more events.
func (eng *Engine) Full() (n int) {
	v := eng.Tables.Hold()
	defer v.Release()
	for _, c := range v.Table().Channels {
		if c.Refuses == "" && eng.Capacity(c) != nil {
			n++
		}
	}
	return n
}

// dedup returns the Dedup key of the record that the task publishes on a leg of a step: see the
// function dedup.
func (in *input) dedup(s *flow.Step, leg flow.Leg, p event.Payload) string {
	uid := s.UID
	if in.trigger != "" {
		uid = in.trigger + "/" + uid // two Triggers may answer to the same Trigger
	}
	if s.Part.Parallel && !in.r.sideLog {
		// All filters read the same record, and after an edit two of them may take it to the same position.
		if own := in.r.eng.Tables.Current().Step(in.r.uid); own != nil && own.Part.Filter && own.Part.Flow == s.Part.Flow && own.Part.Number != s.Part.Number {
			uid = own.UID + "/" + uid
		}
	}
	if in.lease != nil {
		uid += "/" + in.lease.ID() // if the record comes back, it may be joined with more parts
	}
	if in.effect != "" {
		uid += "/" + in.effect // a run may emit many events
	} else if in.checkpoint.name != "" {
		uid += "/" + in.checkpoint.name // if the record comes back, its run may be stored at a later point
	}
	return dedup(in.rec, uid, leg, p)
}

// dedup returns the Dedup key of a reply, spill or dead letter. If a record is processed again after a
// crash the key is the same, and the backend stores the resulting record once. Another payload makes
// another key: the record that is stored already refers to the former payload, which will be deleted.
func dedup(rec *backend.Delivery, uid string, leg flow.Leg, p event.Payload) string {
	var buf [128]byte
	b := append(buf[:0], rec.Incarnation...)
	b = strconv.AppendInt(append(b, '/'), int64(rec.Partition), 10)
	b = strconv.AppendUint(append(b, '/'), rec.Offset, 10)
	b = append(append(b, '/'), uid...)
	b = strconv.AppendUint(append(b, '/'), uint64(leg), 10)
	if object := payload.Object(p); object != "" {
		b = append(b, object[strings.LastIndexByte(object, '/'):]...)
	}
	return string(b)
}

// writer is the component of a task that stores events: in channels here, in side logs in waiting.go.
type writer struct {
	r     *runner
	at    *LegState
	in    *input
	chain *chainState
	hops  *reporter

	stored payload.Tracker
}

// publish stores e in a channel of ours.
func (out *writer) publish(s *flow.Step, leg flow.Leg, c *flow.Channel, e *event.Event, extra ...backend.Header) error {
	return out.publishFor("", out.r.eng.capacityFor(s, c), s, leg, c, e, extra...)
}

// delivered is how a task ends whose event has arrived at the end of a leg. For ToStep that is a nested flow.
var delivered = [...]flow.Ending{flow.ToStep: flow.Replied, flow.ToReply: flow.Replied, flow.ToSpill: flow.Spilled, flow.ToDeadLetter: flow.DeadLettered}

// published returns the outcome of a publish to c, on any leg.
func (t *task) published(c *flow.Channel, err error) Outcome {
	if err == nil {
		return EndAs(delivered[t.at.Leg])
	}
	switch leg, tooLarge, lost := t.at.Leg, errors.Is(err, backend.ErrTooLarge), errors.Is(err, event.ErrPayloadGone); {
	case tooLarge && leg == flow.ToSpill: // mayPassNow has checked that it fits, so the limit must have changed
		return Outcome{Verdict: CannotBeStored}
	case lost && leg == flow.ToDeadLetter:
		return t.withoutPayload(err)
	case leg == flow.ToSpill && lost, leg == flow.ToDeadLetter && tooLarge: // there is nowhere else to go
	case tooLarge:
		return RefusedAt(c.URL, http.StatusRequestEntityTooLarge, err)
	case lost:
		return RefusedAt(c.URL, 0, err)
	case Gone(err) && (leg == flow.ToDeadLetter || c.Broker): // the next table has the sink, or lacks the deleted Trigger
		return Outcome{Verdict: OthersAway}
	case Gone(err):
		return Outcome{Verdict: ChannelMissing}
	case errors.Is(err, event.ErrPayloadUnavailable):
		t.r.eng.Warner.SayStoreAway(t.at.uid, "to read or store their data", err)
		fallthrough
	case errors.Is(err, errNoCapacity):
		return Outcome{Verdict: StoreAway}
	}
	return Outcome{Verdict: BackendAway}
}

// errNoCapacity makes an event wait at its step.
var errNoCapacity = errors.New("it waits for the next channel")

// capacityFor reports why c takes no events from s now, or nil. Events from another namespace are held to the limits
// of ingress: else one namespace could fill another past its quota.
func (eng *Engine) capacityFor(s *flow.Step, c *flow.Channel) error {
	if c.Namespace == s.Channel.Namespace && c.Refuses == "" {
		return nil
	}
	if v := eng.Tables.Current(); isOutsider(s, c) && v.BehindApproval(v.ByLog(c.LogName())) {
		return errBehindApproval
	}
	if err := eng.Capacity(c); err != nil {
		return fmt.Errorf("%w: %w", errNoCapacity, err)
	}
	return nil
}

// publishFor is publish for the Triggers that are named, as in Hop.For. If full is set, it only reports that failure.
func (out *writer) publishFor(triggers string, full error, s *flow.Step, leg flow.Leg, c *flow.Channel, e *event.Event, extra ...backend.Header) error {
	eng := out.r.eng
	h := out.hops.write(s, leg, c.LogName(), e)
	h.For = triggers
	err := full
	if err == nil {
		h.Event, err = out.rehome(c, e)
	}
	span := eng.BeginHop(h)
	out.hops.begins(h, 0, 0)
	defer out.hops.ends()
	if err == nil {
		err = out.store(s, leg, c, h.Event, extra)
	}
	EndPublish(h, err)
	eng.EndHop(h, span)
	return err
}

// store stores e, whose payload is where c may have it.
func (out *writer) store(s *flow.Step, leg flow.Leg, c *flow.Channel, e *event.Event, extra []backend.Header) (err error) {
	eng := out.r.eng
	if leg == flow.ToDeadLetter {
		e = out.forSink(s, e)
	}
	if !s.Channel.CarriesData() {
		if e, err = payload.EnterFlow(c, e); err != nil {
			return err
		}
	}
	if leg != flow.ToSpill { // a spill has its steps header already
		e, extra = c.Enter(e), c.Steps().AppendTo(extra)
	}
	rec, err := eng.Codec.Encode(out.r.work, c, e, out.chain.returned.appendTo(extra)...)
	if err != nil {
		return err
	}
	rec.Dedup = out.in.dedup(s, leg, e.Payload)
	eng.addEntry(c, &rec)
	out.stored.Publishing(e.Payload)
	if err = eng.appendFor(out.r.work, c, &rec); err == nil && leg != flow.ToSpill && !c.Broker && !eng.hooks.Listeners.IsHeard(c, &rec) {
		eng.hooks.Recorder.Entered(s, c, e)
	}
	return err
}

// forSink returns a dead letter of s as it enters the flow that is its sink, which answers neither the caller nor an outer flow.
func (out *writer) forSink(s *flow.Step, e *event.Event) *event.Event {
	run := flow.ContextOf(e)
	run.Caller, run.Returns, run.Unverified = flow.Caller{}, "", nil
	run.Run = run.Run.Within(s.IdentityOf(out.at.Steps, run.Run.Way), "dead letter")
	return run.On(e)
}

// Continue returns an event from a request to c with the Context that another dispatcher has sent in the header
// flow.ContextHeader. The error wraps event.ErrInvalid.
func (eng *Engine) Continue(c *flow.Channel, e *event.Event, header string) (*event.Event, error) {
	run, err := eng.Signer.ParseContext(header, e, c.Namespace)
	if errors.Is(err, flow.ErrForged) {
		return nil, fmt.Errorf("%w: the header %s is for dispatchers alone: leave it out", event.ErrInvalid, flow.ContextHeader)
	}
	return run.On(e), err
}

// rehome returns e with its payload where a record of c may refer to it; with an error, e itself.
func (out *writer) rehome(c *flow.Channel, e *event.Event) (*event.Event, error) {
	if out.in.head.Payload == nil && (e.Payload != nil || out.r.eng.Claims.IsLarge(e)) {
		out.r.eng.NoteProducer(cmp.Or(out.in.trigger, out.r.uid))
	}
	return out.stored.Rehome(out.r.work, out.r.eng.Claims, c, e, out.in.head.Payload)
}

// recreateTimeout bounds one attempt to make a lost log anew.
const recreateTimeout = 30 * time.Second

// append stores r in the log of a channel. If the broker has lost the log, it is made anew first.
func (eng *Engine) append(ctx context.Context, log string, r *backend.Record) error {
	err := eng.Backend.Publish(ctx, log, r)
	if !errors.Is(err, backend.ErrLost) {
		return err
	}
	if err := eng.recreate(ctx, log); err != nil {
		return err
	}
	return eng.Backend.Publish(ctx, log, r)
}

// recreate makes a log that the broker has lost, with the groups that the current table wants. Many may
// call it at once for one log. Its errors wrap ErrUnavailable.
func (eng *Engine) recreate(ctx context.Context, log string) error {
	made := eng.making.DoChan(log, func() (_ any, err error) {
		defer panics.AsError(&err) // this is a goroutine of its own
		c := eng.Tables.Current().ByLog(log)
		if c == nil {
			return nil, errors.New("it is not in the table any more")
		}
		groups := make(backend.Groups, len(c.Subscriptions))
		for i, s := range c.Subscriptions {
			groups[i].Name = s.UID
		}
		l := c.Log()
		l.Groups = &groups
		ctx, cancel := context.WithTimeout(eng.working, recreateTimeout)
		defer cancel()
		_, err = eng.Backend.EnsureLog(ctx, l)
		return nil, err
	})
	var err error
	select {
	case r := <-made:
		err = r.Err
	case <-ctx.Done():
		err = context.Cause(ctx)
	}
	if err != nil {
		// After any error, the log may be there the next time.
		return fmt.Errorf("make log %s anew: %v: %w", log, err, backend.ErrUnavailable)
	}
	return nil
}

// Gone reports whether err says that the log or group is missing, or that the log is sealed.
func Gone(err error) bool {
	return errors.Is(err, backend.ErrNotFound) || errors.Is(err, backend.ErrSealed)
}

// RefusedForGood reports whether a record that could not be stored never can be.
func RefusedForGood(err error) bool {
	return errors.Is(err, backend.ErrTooLarge) || errors.Is(err, event.ErrPayloadGone)
}
