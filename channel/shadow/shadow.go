// Package shadow calls the shadow of a step: another service, such as the step's next version, that gets the same
// events. The shadow's answers are compared with the step's, and go nowhere:
//
//	the step has answered --> Offer --+-- room ------> call, once --> Report
//	      |                           '-- no room ---> Report: skipped
//	      v
//	the event goes on at once
//
// The shadow is given events in memory, and payloads where they are in the store. These are not
// deleted while it needs them.
//
// A shadow is called after the step has answered: a mirror in front of the step could not pair answers, and would
// repeat each attempt. It has connections of its own, so that it cannot slow a step on the same host. Sidecars do
// not report the events in the middle of a chain, so the dispatcher calls a shadowed step itself.
package shadow

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net/http"
	"net/url"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/payload"
	"github.com/sidestep-dev/sidestep/internal/base/budget"
	"github.com/sidestep-dev/sidestep/internal/base/panics"
	"github.com/sidestep-dev/sidestep/internal/compare"
)

const (
	// shadowAtOnce is how many calls of one shadow may be under way, and shadowQueue how many events
	// wait for that.
	shadowAtOnce = 32
	shadowQueue  = 64
	// shadowMemory is the part of the budget that the events of all shadows may take.
	shadowMemory = 8
	// eventOverhead is the memory that an event takes beside its data.
	eventOverhead = 4 << 10
)

// Header is in each request to a shadow, with the value "true".
const Header = "sidestep-shadow"

// Of returns a shadow of step at an address of http or https. Where that has no path, it is
// called with the step's. It gets no token: tokens are the step's own.
func Of(step *egress.Target, address string, share float64) (*flow.Shadow, error) {
	at, err := url.Parse(address)
	if err != nil || at.Host == "" || at.Scheme != "http" && at.Scheme != "https" {
		return nil, errors.New("want an absolute URL with http or https")
	}
	if at.Path == "" && at.RawQuery == "" {
		of, err := url.Parse(step.URL)
		if err != nil {
			return nil, fmt.Errorf("%w: %s", egress.ErrTarget, step.Display())
		}
		at.Path, at.RawPath, at.RawQuery = of.Path, of.RawPath, of.RawQuery
	}
	return &flow.Shadow{Target: egress.Target{URL: at.String(), CACerts: step.CACerts, Reference: step.Reference}, Share: share}, nil
}

// Shadowed is a step with a shadow, and the report of their comparison.
type Shadowed struct {
	Channel      *flow.Channel
	Subscription *flow.Subscription
	// Since then both are compared.
	Since  time.Time
	Report *compare.Report
}

// Config of a Set. If Sender is nil, no shadow is called.
type Config struct {
	Sender   egress.Sender
	Budget   *budget.Budget
	Claims   *payload.Claims // nil if there is no payload store
	Discards *payload.Discards
	// Life ends all shadows.
	Life context.Context
	// Logger is told of panics; nil: the default one.
	Logger *slog.Logger
}

// Set runs the shadows of a table's steps.
type Set struct {
	Config
	all     atomic.Pointer[map[string]*shadow] // by the UID of the Subscription
	running sync.WaitGroup
	bytes   atomic.Int64
}

// New returns a Set without shadows.
func New(c Config) *Set {
	x := &Set{Config: c}
	x.all.Store(new(map[string]*shadow))
	return x
}

// Wait returns when no call is under way. It is called after Life has ended.
func (x *Set) Wait() { x.running.Wait() }

// List returns the steps of v that have a shadow, in no particular order.
func (x *Set) List(v *flow.View) (all []Shadowed) {
	for uid, one := range *x.all.Load() {
		if s := v.Step(uid); s != nil {
			all = append(all, Shadowed{s.Channel, s.Subscription, one.since, one.report})
		}
	}
	return all
}

// Follow gives the steps of v their shadows. An unchanged shadow goes on, and the others end. It is
// called before v is the current table, by one goroutine at a time.
func (x *Set) Follow(v *flow.View) {
	last, now := *x.all.Load(), make(map[string]*shadow)
	for s := range v.Steps() {
		if s.Shadow == nil || s.Kind != flow.CallsURL || x.Sender == nil {
			continue
		}
		one := last[s.UID]
		if one == nil || !one.isOf(s) {
			one = &shadow{Shadow: *s.Shadow, step: s.Subscriber.URL, of: x, since: time.Now(), report: compare.NewReport()}
			one.life, one.end = context.WithCancel(x.Life)
		}
		now[s.UID] = one
	}
	for uid, one := range last {
		if now[uid] != one {
			one.end()
		}
	}
	x.all.Store(&now)
}

// shadow is the running shadow of one step.
type shadow struct {
	flow.Shadow
	step   string // the URL of the step that it is compared with
	of     *Set
	since  time.Time
	report *compare.Report
	life   context.Context // ends when it is no longer wanted
	end    context.CancelFunc

	mu      sync.Mutex
	calls   int // under way
	waiting []shadowEvent
}

// shadowEvent is an event that a step has answered, and that its shadow is to get.
type shadowEvent struct {
	event     *event.Event
	answer    compare.Answer // the step's
	channel   *flow.Channel
	namespace string
	format    egress.Format
	timeout   time.Duration
	bytes     int64
}

// isOf reports whether x is the shadow that s has in its table.
func (x *shadow) isOf(s *flow.Step) bool { return x.Shadow == *s.Shadow && x.step == s.Subscriber.URL }

// get returns the shadow of s. It returns nil if s has none, as nearly all steps, or if the current
// table gives s another shadow.
func (x *Set) get(s *flow.Step) *shadow {
	if s.Shadow == nil {
		return nil
	}
	if one := (*x.all.Load())[s.UID]; one != nil && one.isOf(s) {
		return one
	}
	return nil
}

// Offer has the shadow of s called with the event e, which the attempt h has just brought to s. It waits for
// nothing. An event that the step is given several times is the shadow's once.
func (x *Set) Offer(s *flow.Step, e *event.Event, h *flow.Hop, res *egress.Result, timeout time.Duration) {
	if one := x.get(s); one != nil && res.Status != 0 && !res.Busy && h.Attempt <= 1 {
		one.offer(s, e, h.Took, res, timeout)
	}
}

func (x *shadow) offer(s *flow.Step, entered *event.Event, took time.Duration, res *egress.Result, timeout time.Duration) {
	if x.life.Err() != nil || x.Share < 1 && rand.Float64() >= x.Share {
		return
	}
	e := shadowEvent{
		event: entered, answer: answerOf(res, took), channel: s.Channel, namespace: s.Namespace, format: s.Policy.Format, timeout: timeout,
		bytes: eventOverhead + int64(len(entered.Data)),
	}
	if res.Reply != nil {
		e.bytes += 2 * int64(len(res.Reply.Data)) // the shadow's will be as large
	}
	if !x.of.take(&e) {
		x.report.Skip()
		return
	}
	x.mu.Lock()
	begin, wait := x.calls < shadowAtOnce, len(x.waiting) < shadowQueue
	switch {
	case begin:
		x.calls++
	case wait:
		x.waiting = append(x.waiting, e)
	}
	x.mu.Unlock()
	switch {
	case begin:
		x.of.running.Go(func() { x.run(&e) })
	case !wait:
		x.of.release(&e)
		x.report.Skip()
	}
}

// answerOf converts the result of a call for comparison. The body of a failure is left out.
func answerOf(res *egress.Result, took time.Duration) compare.Answer {
	a := compare.Answer{Status: res.Status, Event: res.Reply, Took: took - res.Waited}
	if res.Err != nil && (res.Status == 0 || res.Status >= http.StatusOK && res.Status < http.StatusMultipleChoices) {
		a.Problem = res.Err.Error()
	}
	return a
}

// take reserves an event's memory and payload until release, and reports whether there is room.
func (x *Set) take(e *shadowEvent) bool {
	b := x.Budget
	if x.bytes.Add(e.bytes) > b.Total()/shadowMemory || !b.TryAcquire(e.bytes) {
		x.bytes.Add(-e.bytes)
		return false
	}
	x.Discards.Pin(e.event.Payload)
	return true
}

func (x *Set) release(e *shadowEvent) {
	x.Discards.Unpin(e.event.Payload)
	x.bytes.Add(-e.bytes)
	x.Budget.Release(e.bytes)
}

// run calls the shadow with an event, and then with the waiting events.
func (x *shadow) run(e *shadowEvent) {
	for e != nil {
		if x.life.Err() == nil {
			_ = panics.Contain(cmp.Or(x.of.Logger, slog.Default()), func() error { x.call(e); return nil }, "event", e.event.ID)
		}
		x.of.release(e)
		e = x.next()
	}
}

func (x *shadow) next() *shadowEvent {
	x.mu.Lock()
	defer x.mu.Unlock()
	if len(x.waiting) == 0 {
		x.calls--
		return nil
	}
	e := x.waiting[0]
	x.waiting[0] = shadowEvent{}
	x.waiting = x.waiting[1:]
	return &e
}

// call makes a single attempt at the shadow, and compares the answers.
func (x *shadow) call(e *shadowEvent) {
	queue, cancel := context.WithTimeout(x.life, e.timeout)
	defer cancel()
	req := egress.Request{Target: &x.Target, Event: e.event, Namespace: e.namespace, PreferReply: true, Queue: queue}
	var link string
	var err error
	if req.Event, err = x.of.Claims.WithOriginLink(x.life, e.channel, e.event); err == nil && x.Target.Reference {
		req.Event, link, req.Extra, err = x.of.Claims.ByReference(x.life, req.Event)
	}
	if err != nil {
		x.report.Skip()
		return
	}
	req.Extra = append(req.Extra, event.Attribute{Name: Header, Value: "true"})
	if pacer, ok := x.of.Sender.(egress.Pacer); ok && x.Target.Rate > 0 && !pacer.Turn(queue, &x.Target) {
		x.report.Skip()
		return
	}
	began := time.Now()
	res := x.of.Sender.Send(x.life, &req, e.format, e.timeout)
	took := time.Since(began)
	switch {
	case x.life.Err() != nil:
		return // nobody asks any more
	case res.Busy, errors.Is(res.Err, egress.ErrPayload), errors.Is(res.Err, event.ErrPayloadUnavailable):
		x.report.Skip() // it says nothing of the shadow
		return
	}
	res.Reply = x.of.Claims.Referred(payload.WithoutOriginLink(e.channel, res.Reply), payload.Handed{Event: e.event, Link: link})
	answer := answerOf(&res, took)
	x.report.Add(e.event, &e.answer, &answer)
}
