package engine

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/payload"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
)

// An event for a Broker, whether from outside or from a step, is matched against all Trigger filters before it is stored:
//
//	no Trigger matches       the event is counted, but not stored
//	one Trigger matches      it is stored in that Trigger's log; a step's answer may be passed on in memory (see task.mayPassNow)
//	several Triggers match   it is stored once, in the Broker's log, with the names of those Triggers (see fanOut)
//
// A Trigger with PerKey ordering always receives events through its own log, in arrival order. A workflow that listens for events
// receives them in its inbox: see package waits.

const (
	// triggersHeader names the channels of the Triggers that a record is for.
	triggersHeader = "sidestep-triggers"
	// maxTriggersHeader limits triggersHeader, in bytes. A longer header is omitted, and the record's reader then applies the
	// filters again.
	maxTriggersHeader = 4 << 10

	// Triggers can form a reply loop, so an event may return to a Broker only MaxReplies times. We keep the remaining count in a
	// record header, where steps cannot see it. Knative's own brokers keep it in an event attribute.
	repliesHeader    = "sidestep-replies-left"
	repliesAttribute = "knativebrokerttl"
	MaxReplies       = 255
)

// delivery is one log in which a Broker's event is to be stored.
type delivery struct {
	channel *flow.Channel
	headers []backend.Header
	names   string // the Triggers' names, in the format of Hop.For
}

// deliveries returns the logs in which to store e for the matching Triggers of b. The resulting records share e's payload.
func (eng *Engine) deliveries(b *flow.Broker, e *event.Event) []delivery {
	var all []delivery
	var together []*flow.Step
	for _, s := range b.Wanted(e) {
		switch {
		case s.Workflow != nil:
			all = append(all, delivery{channel: s.Channel, headers: eng.hooks.Listeners.HeardHeaders(e), names: s.FullName()})
		case s.Channel.Ordered:
			all = append(all, delivery{channel: s.Channel, names: s.FullName()})
		default:
			together = append(together, s)
		}
	}
	switch len(together) {
	case 0:
	case 1:
		all = append(all, delivery{channel: together[0].Channel, names: together[0].FullName()})
	default:
		all = append(all, delivery{channel: b.Channel, headers: namesOf(together), names: fullNames(together)})
	}
	if len(all) > 1 {
		payload.Share(e)
	}
	return all
}

func fullNames(triggers []*flow.Step) string {
	names := make([]string, len(triggers))
	for i, s := range triggers {
		names[i] = s.FullName()
	}
	return strings.Join(names, ",")
}

func namesOf(triggers []*flow.Step) []backend.Header {
	names := make([]string, len(triggers))
	for i, s := range triggers {
		names[i] = s.Channel.LogName()
	}
	if all := strings.Join(names, ","); len(all) < maxTriggersHeader {
		return []backend.Header{{Name: triggersHeader, Value: all}}
	}
	return nil
}

// acceptForTriggers stores an event from outside that was sent to a Broker.
func (eng *Engine) acceptForTriggers(ctx context.Context, left *time.Duration, broker *flow.Channel, e *event.Event, reservation *Reservation) (*flow.Route, error) {
	v := eng.Tables.Hold()
	defer v.Release()
	b := v.Broker(broker.LogName())
	if b == nil {
		eng.Discard(e)
		return nil, fmt.Errorf("broker %s: %w", broker.LogName(), backend.ErrNotFound)
	}
	replies, err := repliesLeft(e)
	if err != nil {
		eng.Discard(e)
		return nil, err
	}
	e = e.Drop(repliesAttribute)
	route := flow.Route{Broker: b.Channel, Event: e, Start: time.Now()}
	to := eng.deliveries(b, e)
	if len(to) == 0 {
		eng.Discard(e)
		return &route, nil
	}
	if len(to) > 1 {
		ctx = backend.Pipelined(ctx, nil) // the next event of a batch could overtake this event in the later logs
	}
	for i := range to {
		own := reservation.inLogOf(to[i].channel)
		if len(to) > 1 {
			own = own.asPartIn(to[i].channel)
		}
		to[i].headers = own.appendTo(to[i].headers)
		// Delete the payload on failure only for the first write (i == 0). After that, a stored record refers to the payload.
		if err := eng.acceptFor(ctx, left, &to[i], e, replies, i == 0); err != nil {
			return nil, err
		}
	}
	route.For, route.Took = to[0].names, time.Since(route.Start)
	for _, more := range to[1:] {
		route.For += "," + more.names
	}
	return &route, nil
}

func (eng *Engine) acceptFor(
	ctx context.Context, left *time.Duration, to *delivery, e *event.Event, replies int, first bool,
) error {
	moved, err := eng.Claims.Rehome(ctx, to.channel, e, nil)
	if err != nil {
		return err // no need to delete e's payload here: the periodic sweep of the payload store does that
	}
	return eng.acceptIn(ctx, left, to.channel, moved, first || moved != e, append(to.headers, repliesLeftHeader(replies)...)...)
}

// repliesLeft returns how many more times an incoming event may return to a Broker.
func repliesLeft(e *event.Event) (int, error) {
	n, err := strconv.Atoi(e.Get(repliesAttribute))
	switch {
	case err != nil:
		return MaxReplies, nil // like Knative's brokers, treat an event without a count as new
	case n <= 1:
		return 0, fmt.Errorf("%w: %s is %d: the event went through Brokers too often", event.ErrInvalid, repliesAttribute, n)
	}
	return min(n, MaxReplies) - 1, nil
}

func repliesLeftHeader(n int) []backend.Header {
	if n >= MaxReplies {
		return nil // the common case needs no header
	}
	return []backend.Header{{Name: repliesHeader, Value: strconv.Itoa(n)}}
}

// parseRepliesLeft decodes the header that repliesLeftHeader made.
func parseRepliesLeft(r *backend.Record) int {
	n, err := strconv.Atoi(flow.HeaderValue(r, repliesHeader))
	if err != nil || n < 0 || n > MaxReplies {
		return MaxReplies
	}
	return n
}

// routed reports to the Observer which Triggers an event was stored for.
func (eng *Engine) routed(r *flow.Route) {
	if o, ok := eng.Observer.(flow.RouteObserver); ok {
		o.Routed(r)
	}
	if o, ok := eng.Observer.(flow.BrokerObserver); ok && r.For == "" {
		o.Unwanted(r.Broker)
	}
}

// unwanted reports to the Observer that an answer of s matched no Trigger.
func (eng *Engine) unwanted(s *flow.Step, answer *event.Event) {
	eng.routed(&flow.Route{Broker: s.ReplyChannel, Event: answer, Start: time.Now(), From: s.Subscription, FromChannel: s.Channel})
}

// publishToTriggers stores e for the matching Triggers of b, and reports whether any matched.
func (out *writer) publishToTriggers(s *flow.Step, leg flow.Leg, b *flow.Broker, e *event.Event) (wanted bool, err error) {
	if isOutsider(s, b.Channel) || out.r.eng.forwardsSendersAnswer(s, b.Channel, e) {
		e = out.r.eng.withoutSendersAnswer(b.Channel, e)
	}
	to := out.r.eng.deliveries(b, e)
	if len(to) == 0 {
		return false, nil
	}
	// Check capacity once, up front. A refusal halfway through would duplicate the event for the Triggers that already have it.
	full := out.r.eng.capacityFor(s, b.Channel)
	if full == nil && len(to) > 1 && out.r.eng.Claims.IsLarge(e) { // store the large data once, so that all records share it
		if e, err = out.rehome(to[0].channel, e); err != nil {
			return true, err
		}
		payload.Share(e)
	}
	for i := range to {
		headers := append(to[i].headers, repliesLeftHeader(out.chain.RepliesLeft-1)...)
		if err := out.publishFor(to[i].names, full, s, leg, to[i].channel, e, headers...); err != nil {
			return true, err
		}
	}
	if leg == flow.ToDeadLetter {
		e = out.forSink(s, e)
	}
	out.r.eng.hooks.Recorder.Entered(s, b.Channel, e)
	return true, nil
}

// replyToBroker publishes an answer to the matching Triggers of the step's reply Broker.
func (t *task) replyToBroker(s *flow.Step, answer *event.Event) Outcome {
	wanted, err := t.out.publishToTriggers(s, flow.ToReply, newest(t.view, s.ReplyBroker), answer)
	if err == nil && !wanted {
		t.r.eng.unwanted(s, answer)
		return EndAs(flow.Completed)
	}
	return t.published(s.ReplyChannel, err)
}

// deadLetterToBroker publishes a dead letter to a Broker's matching Triggers. If none matches, it acts as if there were no sink.
func (t *task) deadLetterToBroker(s *flow.Step) Outcome {
	if t.chain.RepliesLeft <= 1 {
		return t.withoutSink(s)
	}
	wanted, err := t.out.publishToTriggers(s, flow.ToDeadLetter, newest(t.view, s.DeadLetterBroker), t.at.failed.letter)
	if err == nil && !wanted {
		return t.withoutSink(s)
	}
	return t.published(s.DeadLetterChannel, err)
}

// answersBroker records that an answer of s returns to its Broker. If that reveals a new reply loop, it reports the loop.
func (eng *Engine) answersBroker(s *flow.Step, repliesLeft int) {
	triggers := eng.cycles.noteAnswer(s, MaxReplies-repliesLeft)
	if triggers == nil {
		return
	}
	eng.Logger.Warn("Triggers answer each other in a circle, each event up to 255 times: have a step answer with another type, or narrow a filter",
		"broker", cycleBroker(s), "triggers", strings.Join(triggers, ", "))
	if o, ok := eng.Observer.(flow.CircleObserver); ok {
		o.Circled(cycleBroker(s), triggers)
	}
}

// A record in a Broker's log is for several Triggers. They process it concurrently, each as if it had read the record from its
// own log. The record is acked when all of them are done:
//
//	record --+--> Trigger a: its step succeeds               --> the answer is forwarded ----------------------+--> ack the record
//	         +--> Trigger b: its step fails                  --> the event moves to b's side log for a retry --+
//	         '--> Trigger c: slow, too many events in flight --> the event moves to c's own log ---------------+

// fanOut delivers the record's event to all of its Triggers concurrently.
func (t *task) fanOut() flow.Ending {
	wanted := t.in.triggers()
	if t.r.hasLeftTable() { // the Broker was removed: leave the record unacked, because the Broker may be restored
		return flow.GivenBack
	}
	endings := make([]flow.Ending, len(wanted))
	var all sync.WaitGroup
	for i, s := range wanted {
		all.Go(func() { endings[i] = t.processFor(s) })
	}
	all.Wait()
	if slices.Contains(endings, flow.GivenBack) {
		return flow.GivenBack
	}
	return flow.Completed
}

// hasLeftTable reports whether the runner's subscription has been removed from the current table.
func (r *runner) hasLeftTable() bool { return r.eng.Tables.Current().Step(r.uid) == nil }

// triggers returns the Triggers that should receive a Broker's record. Normally they were chosen when the record was stored, and are named
// in a header. If that header is missing, the current filters decide.
func (in *input) triggers() (wanted []*flow.Step) {
	v := in.r.eng.Tables.Hold()
	defer v.Release()
	names := flow.HeaderValue(&in.rec.Record, triggersHeader)
	if names == "" && isUnreadable(in.head) { // no filter can tell whom the record was meant for
		for _, c := range v.Table().Channels {
			if c.Trigger != nil && c.Trigger.Broker == in.r.log && !c.Draining && len(c.Subscriptions) > 0 {
				wanted = append(wanted, v.Step(c.Subscriptions[0].UID))
			}
		}
		return wanted
	}
	if names == "" {
		if r := v.Broker(in.r.log); r != nil {
			return slices.DeleteFunc(r.Wanted(in.head), func(s *flow.Step) bool { return s.Workflow != nil })
		}
		return nil
	}
	for name := range strings.SplitSeq(names, ",") {
		if c := v.ByLog(name); c != nil && c.Trigger != nil && len(c.Subscriptions) > 0 {
			wanted = append(wanted, v.Step(c.Subscriptions[0].UID))
		}
	}
	return wanted
}

// processFor delivers the record's event to the single Trigger s.
func (t *task) processFor(s *flow.Step) (ending flow.Ending) {
	one := t.r.newTask(input{sub: t.in.sub, rec: t.in.rec, head: t.in.head, repliesAtHead: t.in.repliesAtHead, trigger: s.UID})
	one.in.received, ending = t.in.received, flow.GivenBack
	defer one.containRest()
	defer one.sender.local.Release()
	defer func() {
		t.r.countStuck(one, false)
		t.r.eng.Budget.Release(one.sender.replies.Held())
	}()
	one.begin()
	here := s.Can(flow.SkipLog) && !t.r.isForeign(s) && t.r.shares.take(s.UID, cap(t.r.slots)-len(t.r.slots))
	if here {
		defer t.r.shares.release(s.UID)
	} else {
		one.route(s, Outcome{Verdict: MustBeStored})
	}
	ending = one.endNotes(one.proceed())
	one.out.stored.Release(t.r.eng.Discards, ending, nil, payload.Settled{})
	one.report(ending, s.Channel.LogName(), s.UID)
	return ending
}

// toOwnLog reports whether to move an event that can no longer wait in memory to its Trigger's own log. It returns true at most once per
// task. Several Triggers share the record in the Broker's log, so leaving that record unacked would deliver it to all of them again.
func (t *task) toOwnLog() bool {
	if t.in.trigger == "" || t.ownLog || t.at.Leg != flow.ToStep || t.r.work.Err() != nil {
		return false
	}
	t.ownLog = true
	return true
}

// slowHold is the average processing time above which a Trigger counts as slow.
const slowHold = 100 * time.Millisecond

// shares counts a Broker's in-flight records per Trigger, so that one slow Trigger cannot take all of the Broker's in-flight slots.
type shares struct {
	mu sync.Mutex
	by map[string]*share // keyed by Trigger UID
}

type share struct {
	held int
	// released counts the records that finished in the current measuring period, which began at share.since.
	released int
	since    time.Time
}

// take counts another in-flight record for a Trigger. It refuses if the Trigger is slow and is already over the given capacity.
func (s *shares) take(uid string, capacity int) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	one := s.by[uid]
	if one == nil {
		one = s.add(uid)
	}
	if one.held > capacity && one.slow() {
		return false
	}
	one.held++
	return true
}

// add creates the counter for a Trigger, and deletes the old counters of idle Triggers.
func (s *shares) add(uid string) *share {
	if s.by == nil {
		s.by = make(map[string]*share)
	}
	maps.DeleteFunc(s.by, func(_ string, one *share) bool { return one.held == 0 && time.Since(one.since) > time.Minute })
	one := &share{since: time.Now()}
	s.by[uid] = one
	return one
}

func (s *shares) release(uid string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.by[uid].held--
	s.by[uid].released++
}

// slow reports whether the Trigger takes longer than slowHold to process a record, on average. It estimates that time as the number of
// records in flight divided by the throughput.
func (s *share) slow() bool {
	if s.released == 0 {
		return true // assume slow until the first record finishes
	}
	elapsed := time.Since(s.since)
	slow := elapsed*time.Duration(s.held)/time.Duration(s.released) > slowHold
	if elapsed > 10*slowHold {
		s.since, s.released = s.since.Add(elapsed/2), s.released/2 // halve the period and the count, so that old records weigh less
	}
	return slow
}

// appendFor stores r in c's log, or in c's inbox if r is an event that a workflow listens for.
func (eng *Engine) appendFor(ctx context.Context, c *flow.Channel, r *backend.Record) error {
	if c.Ordered {
		defer eng.chains.wrote(c, r.Key, time.Now())
	}
	if !eng.hooks.Listeners.IsHeard(c, r) {
		return eng.append(ctx, c.LogName(), r)
	}
	s := eng.Tables.Current().Step(c.Subscriptions[0].UID)
	if s == nil {
		return nil // drop the event: the workflow that listened for it has just been removed
	}
	return eng.Sides.Publish(backend.Pipelined(ctx, nil), s, sidelog.JoinInbox, r) // an inbox keeps the order of all its events
}
