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

// Publishing an incoming event is retried while the backend restarts. Knative's senders tolerate a slow response better than a
// 503: its sources give up 3 s after the first 503, and its broker at once. PublishHorizon limits all attempts for one event,
// across all of a Broker's logs. It must stay below two limits of 10 s each:
//   - the backends' deduplication window, so that a retry after a lost confirmation is not stored twice, and
//   - the timeout of common HTTP clients and webhooks, so that they get a 503 that they can act on.
//
// Each waiting sender costs a connection and some memory. Ingress counts that memory, and refuses requests when it runs out.
const (
	PublishHorizon  = 8 * time.Second
	publishPause    = 50 * time.Millisecond // doubles with each attempt
	PublishMaxPause = 400 * time.Millisecond
)

// Publish stores the incoming event e in channel c, which must belong to a View that the caller holds. It returns nil once e is
// durable, or else the backend's error. If e was definitely not stored, its payload is deleted.
func (eng *Engine) Publish(ctx context.Context, c *flow.Channel, e *event.Event) error {
	e, reservation := eng.beginRun(c, e, "")
	return eng.publishRun(ctx, c, e, reservation)
}

// publishRun stores an event prepared by beginRun.
func (eng *Engine) publishRun(ctx context.Context, c *flow.Channel, e *event.Event, reservation *Reservation) error {
	route, err := eng.enter(ctx, c, e, reservation)
	if route != nil {
		eng.routed(route)
	}
	if err == nil && reservation == nil { // record the entry in the history only if the event cannot turn out to be a duplicate
		eng.hooks.Recorder.Entered(nil, c, e)
	}
	return err
}

// enter stores and traces an event prepared by beginRun. The Route is nil unless a Broker accepted the event.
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

// EndPublish sets the duration and the result of a Hop that wrote to a log.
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

// acceptIn stores e in c's log. *left is the remaining timeout, from which acceptIn subtracts the time that it takes. Pass only=true if no
// other record refers to e's payload. The payload is then deleted if e was definitely not stored.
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
		// An event from another dispatcher may follow a different version of the flow. That version brought it to this channel, so store it
		// in the record rather than our current version.
		steps = order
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
	// Use a fresh key instead of deriving it from the event: posting the same event twice must store it twice.
	r.Dedup = eng.Nonces.Next()
	eng.addEntry(c, &r)
	var ahead *headStart
	// Start delivery while the record is still being written. Skip this for an event that must be deduplicated, because the duplicate
	// check can only run after the write.
	if eng.HeadStart != nil && ReservationOf(&r) == nil && !eng.hooks.Listeners.IsHeard(c, &r) {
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
			eng.Discards.Add(e.Payload, payload.Settled{Log: c.LogName()}) // delete the payload: without subscriptions, the record is not kept
		}
	case backend.Transient(err):
		// Retry. Do not delete the event's payload even if all retries fail: a write may have succeeded without our knowing.
		err = eng.publishAgain(ctx, c, &r, err)
	case Refused(err):
		giveUp()
	}
	*left -= time.Since(start)
	return err
}

// Refused reports whether err proves that nothing was stored. After other errors, such as a timeout, the outcome is unknown.
func Refused(err error) bool {
	return errors.Is(err, backend.ErrTooLarge) || errors.Is(err, backend.ErrFull) || Gone(err)
}

// horizon shares one deadline context among events that arrive close together. A timer per event would double the cost of Publish.
type horizon struct{ last atomic.Pointer[deadline] }

type deadline struct {
	context.Context
	begun time.Time
}

// sharedFor is how long a deadline context is reused. An event's timeout may thus fall short of PublishHorizon by this much.
const sharedFor = PublishHorizon / 32

// limit returns a copy of ctx that expires after approximately the given duration.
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

// publishAgain retries storing r until it succeeds, fails permanently, or ctx ends. err is the first attempt's error.
func (eng *Engine) publishAgain(ctx context.Context, c *flow.Channel, r *backend.Record, err error) error {
	backoff := sleep.Backoff{First: publishPause, Max: PublishMaxPause}
	turn := backend.TurnOf(ctx)
	turn.Note(err)
	for {
		if !backoff.Wait(ctx) || turn.Await(ctx) != nil {
			return err
		}
		if err = eng.appendFor(ctx, c, r); err == nil || !backend.Transient(err) {
			return err
		}
	}
}

// RefusedError is returned by Capacity for a channel that is configured to refuse events: see flow.Channel.Refuses.
type RefusedError struct{ Why string }

func (e *RefusedError) Error() string { return "the channel takes no events now: " + e.Why }

// Capacity returns an error if ingress should currently refuse events for c.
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

// ReserveBacklog counts n events against c's backlog limit until release is called. It fails if they do not fit.
func (eng *Engine) ReserveBacklog(ctx context.Context, c *flow.Channel, n int64) (release func(), _ error) {
	ctx, cancel := context.WithTimeout(ctx, PublishHorizon)
	defer cancel()
	return eng.backlogs.Reserve(ctx, c, n)
}

// Full returns the number of channels that have no capacity for more events.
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

// dedup returns the deduplication key for a record that the task publishes for step s. The key is based on the task's input record. If one
// input produces several records for s, each needs its own key, or the backend would drop all but the first.
func (in *input) dedup(s *flow.Step, leg flow.Leg, p event.Payload) string {
	uid := s.UID
	if in.trigger != "" {
		uid = in.trigger + "/" + uid // add the Trigger, because two Triggers that share a record may both answer to the same step
	}
	if s.Part.Parallel && !in.r.sideLog {
		// Each branch of a Parallel starts with a filter, and all filters read the same record. After a flow edit, two of them may forward
		// it to the same step. Add the filter's UID, so that the second write is not dropped as a duplicate.
		if own := in.r.eng.Tables.Current().Step(in.r.uid); own != nil && own.Part.Filter && own.Part.Flow == s.Part.Flow && own.Part.Number != s.Part.Number {
			uid = own.UID + "/" + uid
		}
	}
	if in.lease != nil {
		uid += "/" + in.lease.ID() // add the lease, because a join that is redone may combine more answers into a different event
	}
	if in.effect != "" {
		uid += "/" + in.effect // add the emitted event's key, because a workflow run may emit many events
	} else if in.checkpoint.name != "" {
		uid += "/" + in.checkpoint.name // add the checkpoint, so that a later state of a redelivered run is not dropped as a duplicate
	}
	return dedup(in.rec, uid, leg, p)
}

// dedup returns the deduplication key for the output record that results from rec. If rec is redelivered and processed again, the key is
// the same, so the backend drops the second output.
//
// The exception is a second output whose data is in a new payload store object. That output must be kept, because the first output's object
// will be deleted. So the key includes the object's name.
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

// writer is the component of a task that stores events. Its methods for side logs are in waiting.go.
type writer struct {
	r     *runner
	at    *LegState
	in    *input
	chain *chainState
	hops  *reporter

	stored payload.Tracker
	sent   func() // for writes to a side log: see backend.Pipelined; usually nil
}

// publish stores e directly in the log of channel c.
func (out *writer) publish(s *flow.Step, leg flow.Leg, c *flow.Channel, e *event.Event, extra ...backend.Header) error {
	if leg == flow.ToSpill && inOrderedSequence(s) && s.Part.Number == 0 {
		extra = append(extra, backend.Header{Name: aheadHeader, Value: "1"})
	}
	return out.publishFor("", out.r.eng.capacityFor(s, c), s, leg, c, e, extra...)
}

// delivered maps the destination to which a task has published its event to the task's final status. ToStep appears because a step can be a
// nested flow, which is called by publishing to it.
var delivered = [...]flow.Ending{flow.ToStep: flow.Replied, flow.ToReply: flow.Replied, flow.ToSpill: flow.Spilled, flow.ToDeadLetter: flow.DeadLettered}

// published converts err, the result of publishing the task's event to c, into an Outcome.
func (t *task) published(c *flow.Channel, err error) Outcome {
	if err == nil {
		return EndAs(delivered[t.at.Leg])
	}
	switch leg, tooLarge, lost := t.at.Leg, errors.Is(err, backend.ErrTooLarge), errors.Is(err, event.ErrPayloadGone); {
	case tooLarge && leg == flow.ToSpill: // happens only if the record size limit has changed since mayPassNow checked it
		return Outcome{Verdict: CannotBeStored}
	case lost && leg == flow.ToDeadLetter:
		return t.withoutPayload(err)
	case leg == flow.ToSpill && lost, leg == flow.ToDeadLetter && tooLarge: // the event has nowhere else to go, so retry as in a backend outage
	case tooLarge:
		return RefusedAt(c.URL, http.StatusRequestEntityTooLarge, err)
	case lost:
		return RefusedAt(c.URL, 0, err)
	case Gone(err) && (leg == flow.ToDeadLetter || c.Broker): // wait for a table that adds the sink or drops the deleted Trigger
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

// errNoCapacity means that the next channel currently refuses events, so the event waits at its step.
var errNoCapacity = errors.New("it waits for the next channel")

// capacityFor returns an error if c currently refuses events from s. Events from another namespace are subject to the ingress
// limits, so that one namespace cannot push another over its quota.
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

// publishFor is like publish, but also tells the Observer which Triggers the event is for. If c has no capacity, pass that error as the
// argument "full". publishFor then stores nothing, and only reports and returns the error.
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

// store encodes e and appends it to c's log. Call rehome first, so that a record in c can refer to e's payload.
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
	if leg != flow.ToSpill { // add the flow version header; for ToSpill, extra already contains it
		e, extra = c.Enter(e), c.Steps().AppendTo(extra)
	}
	rec, err := eng.Codec.Encode(out.r.work, c, e, out.chain.returned.appendTo(extra)...)
	if err != nil {
		return err
	}
	rec.Dedup = out.in.dedup(s, leg, e.Payload)
	if c.Ordered && rec.Key != "" && out.r.keyTasks != nil && out.in.rec.Redelivered {
		// Pass all of a key's repeats on. The backend remembers only recent writes, so it could store the repeat of an old event, and
		// drop the repeats of the newer events.
		rec.Dedup += "/" + strconv.FormatInt(out.in.received.UnixNano(), 36)
	}
	eng.addEntry(c, &rec)
	out.stored.Publishing(e.Payload)
	if err = eng.appendFor(out.r.work, c, &rec); err == nil && leg != flow.ToSpill && !c.Broker && !eng.hooks.Listeners.IsHeard(c, &rec) {
		eng.hooks.Recorder.Entered(s, c, e)
	}
	return err
}

// forSink prepares the dead letter e for its sink. The sink's flow must not answer the client or outer flow that e came from.
func (out *writer) forSink(s *flow.Step, e *event.Event) *event.Event {
	run := flow.ContextOf(e)
	run.Caller, run.Returns, run.Unverified = flow.Caller{}, "", nil
	run.Run = run.Run.Within(s.IdentityOf(out.at.Steps, run.Run.Way), "dead letter")
	return run.On(e)
}

// Continue attaches to e the flow.Context that another dispatcher sent in flow.ContextHeader. Its errors wrap event.ErrInvalid.
func (eng *Engine) Continue(c *flow.Channel, e *event.Event, header string) (*event.Event, error) {
	run, err := eng.Signer.ParseContext(header, e, c.Namespace)
	if errors.Is(err, flow.ErrForged) {
		return nil, fmt.Errorf("%w: the header %s is for dispatchers alone: leave it out", event.ErrInvalid, flow.ContextHeader)
	}
	return run.On(e), err
}

// rehome ensures that e's large data is in the payload store under c's namespace, so that a record in c can refer to it. On error, it
// returns e unchanged.
func (out *writer) rehome(c *flow.Channel, e *event.Event) (*event.Event, error) {
	if out.in.head.Payload == nil && (e.Payload != nil || out.r.eng.Claims.IsLarge(e)) {
		out.r.eng.NoteProducer(cmp.Or(out.in.trigger, out.r.uid))
	}
	return out.stored.Rehome(out.r.work, out.r.eng.Claims, c, e, out.in.head.Payload)
}

// recreateTimeout limits one attempt to recreate a lost log.
const recreateTimeout = 30 * time.Second

// append stores r in a channel's log. If the broker has lost the log, append recreates it first.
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

// recreate recreates a lost log and its groups from the current table. Concurrent calls are merged. Its errors wrap ErrUnavailable.
func (eng *Engine) recreate(ctx context.Context, log string) error {
	made := eng.recreating.DoChan(log, func() (_ any, err error) {
		defer panics.AsError(&err) // DoChan runs this in a new goroutine, where a panic would crash the process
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
		// Report every error as transient, because the log may exist by the next attempt.
		return fmt.Errorf("make log %s anew: %v: %w", log, err, backend.ErrUnavailable)
	}
	return nil
}

// Gone reports whether err says that the log or group is missing, or that the log is sealed.
func Gone(err error) bool {
	return errors.Is(err, backend.ErrNotFound) || errors.Is(err, backend.ErrSealed)
}

// RefusedForGood reports whether err means that the record can never be stored.
func RefusedForGood(err error) bool {
	return errors.Is(err, backend.ErrTooLarge) || errors.Is(err, event.ErrPayloadGone)
}
