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

// An event for a Broker, sent from outside or answered by a step, is matched with the filters of
// all Triggers before it is stored:
//
//	wanted by none      counted, and stored nowhere
//	wanted by one       stored in that Trigger's log, like an event for any channel;
//	                    or passed on without being stored, if it is an answer (see task.mayPassNow)
//	wanted by several   stored once, in the Broker's log, with the names of the Triggers:
//	                    see fanOut
//
// A Trigger whose channel is PerKey gets all its events through its own log, in the order in which they came. A workflow
// that listens gets them in its inbox: see package waits.

const (
	// triggersHeader names the channels of the Triggers that a record is for.
	triggersHeader = "sidestep-triggers"
	// maxTriggersHeader bounds it, in bytes. A record without it is matched when it is read.
	maxTriggersHeader = 4 << 10

	// Each time that an event goes back to a Broker uses up one of MaxReplies: Triggers may answer
	// each other in a circle. The remaining number is in a header of the record, as steps are not to
	// see it. Knative's own brokers have it in an attribute.
	repliesHeader    = "sidestep-replies-left"
	repliesAttribute = "knativebrokerttl"
	MaxReplies       = 255
)

// delivery is a log that gets an event for a Broker.
type delivery struct {
	channel *flow.Channel
	headers []backend.Header
	names   string // of the Triggers, as Hop.For has them
}

// deliveries returns the logs that get e for the Triggers of b that want it. If there are several, their
// records share its payload.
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
	for i := range to {
		to[i].headers = reservation.appendTo(to[i].headers)
		// Once one log has the event its payload is needed, even if the other logs refuse it.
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
		return err // the payload is left to the sweeper
	}
	return eng.acceptIn(ctx, left, to.channel, moved, first || moved != e, append(to.headers, repliesLeftHeader(replies)...)...)
}

// RepliesLeft returns how often an event that comes from outside may go back to a Broker.
func repliesLeft(e *event.Event) (int, error) {
	n, err := strconv.Atoi(e.Get(repliesAttribute))
	switch {
	case err != nil:
		return MaxReplies, nil // without a number it is a new event, as to Knative's own brokers
	case n <= 1:
		return 0, fmt.Errorf("%w: %s is %d: the event went through Brokers too often", event.ErrInvalid, repliesAttribute, n)
	}
	return min(n, MaxReplies) - 1, nil
}

func repliesLeftHeader(n int) []backend.Header {
	if n >= MaxReplies {
		return nil // most events have no answer yet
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

// routed tells the observer for which Triggers an event is stored.
func (eng *Engine) routed(r *flow.Route) {
	if o, ok := eng.Observer.(flow.RouteObserver); ok {
		o.Routed(r)
	}
	if o, ok := eng.Observer.(flow.BrokerObserver); ok && r.For == "" {
		o.Unwanted(r.Broker)
	}
}

// unwanted tells the observer of an answer of s that no Trigger wants.
func (eng *Engine) unwanted(s *flow.Step, answer *event.Event) {
	eng.routed(&flow.Route{Broker: s.ReplyChannel, Event: answer, Start: time.Now(), From: s.Subscription, FromChannel: s.Channel})
}

// publishToTriggers stores e for the Triggers of a Broker that want it. It reports false if none
// does.
func (out *writer) publishToTriggers(s *flow.Step, leg flow.Leg, b *flow.Broker, e *event.Event) (wanted bool, err error) {
	if isOutsider(s, b.Channel) || out.r.eng.forwardsSendersAnswer(s, b.Channel, e) {
		e = out.r.eng.withoutSendersAnswer(b.Channel, e)
	}
	to := out.r.eng.deliveries(b, e)
	if len(to) == 0 {
		return false, nil
	}
	// Once for all: a refusal half way would repeat the event for the other Triggers.
	full := out.r.eng.capacityFor(s, b.Channel)
	if full == nil && len(to) > 1 && out.r.eng.Claims.IsLarge(e) { // all records refer to one payload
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

// replyToBroker hands an answer to the Triggers of a Broker that want it.
func (t *task) replyToBroker(s *flow.Step, answer *event.Event) Outcome {
	wanted, err := t.out.publishToTriggers(s, flow.ToReply, newest(t.view, s.ReplyBroker), answer)
	if err == nil && !wanted {
		t.r.eng.unwanted(s, answer)
		return EndAs(flow.Completed)
	}
	return t.published(s.ReplyChannel, err)
}

// deadLetterToBroker hands a dead letter to the Triggers of a Broker that want it. Where none
// does it is treated as if there were no sink.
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

// answersBroker notes that an answer of s goes back to the Broker, and may do so RepliesLeft more times. It reports
// a circle of Triggers once.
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

// A record in a Broker's log is for several Triggers. The task that reads it has them process it side by
// side, each as if it had read the record from its own log, and settles it when all are done:
//
//	record --> Trigger a --> step --> its answer goes on
//	       --> Trigger b --> step fails: waits for its next attempt in a side log of b
//	       --> Trigger c   is slow, and holds too many records already: stored in the log of c
//	settled <-- when there is nothing left to do here

// fanOut makes the Triggers that want the record's event process it.
func (t *task) fanOut() flow.Ending {
	wanted := t.in.triggers()
	if t.r.hasLeftTable() { // its Triggers may have left with the Broker, and come back with it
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

// hasLeftTable reports whether the runner's subscription is removed. Its remover keeps or deletes its records then.
func (r *runner) hasLeftTable() bool { return r.eng.Tables.Current().Step(r.uid) == nil }

// triggers returns the steps of the Triggers that the record is for: the Triggers that it names,
// even if their filters have changed since, or else the Triggers that want it now.
func (in *input) triggers() (wanted []*flow.Step) {
	v := in.r.eng.Tables.Hold()
	defer v.Release()
	names := flow.HeaderValue(&in.rec.Record, triggersHeader)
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

// processFor makes one Trigger process the event of the record.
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

// toOwnLog is called when a Trigger's event cannot wait here. It reports, once, that the event is to be stored in
// the Trigger's own log: if the record went back instead, the other Triggers would get the event again.
func (t *task) toOwnLog() bool {
	if t.in.trigger == "" || t.ownLog || t.at.Leg != flow.ToStep || t.r.work.Err() != nil {
		return false
	}
	t.ownLog = true
	return true
}

// slowHold is how long an event is held for a Trigger before that counts as slow.
const slowHold = 100 * time.Millisecond

// shares counts how many records of a Broker are held for each Trigger. All Triggers share one
// window: a slow Trigger must leave room for the others.
type shares struct {
	mu sync.Mutex
	by map[string]*share // by the UID of the Trigger
}

type share struct {
	held int
	// released records since a time.
	released int
	since    time.Time
}

// take counts one more record that is held for a Trigger. It returns false if there should be
// none: the Trigger is slow, and holds more records than there is room for others.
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

// add begins to count for a Trigger, and forgets Triggers that have been idle for long.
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

// slow reports whether records are held for longer than slowHold on average: that follows from how
// many are held, and how many are released in a time (Little's law).
func (s *share) slow() bool {
	if s.released == 0 {
		return true // assumed, until a record is released
	}
	elapsed := time.Since(s.since)
	slow := elapsed*time.Duration(s.held)/time.Duration(s.released) > slowHold
	if elapsed > 10*slowHold {
		s.since, s.released = s.since.Add(elapsed/2), s.released/2 // the distant past counts less
	}
	return slow
}

// appendFor stores a record in the log of c, or in its inbox if it is for the listens of a workflow.
func (eng *Engine) appendFor(ctx context.Context, c *flow.Channel, r *backend.Record) error {
	if !eng.hooks.Listeners.IsHeard(c, r) {
		return eng.append(ctx, c.LogName(), r)
	}
	s := eng.Tables.Current().Step(c.Subscriptions[0].UID)
	if s == nil {
		return nil // the workflow has just been removed
	}
	return eng.Sides.Publish(ctx, s, sidelog.JoinInbox, r)
}
