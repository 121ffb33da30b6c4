// Package shadow calls a step's shadow: a second service, such as the step's next version, that receives the same events. The
// shadow's answers are compared with the step's and then discarded:
//
//	the step has answered --> Offer --+-- within the limits --> call the shadow once --> add the comparison to the Report
//	      |                           '-- over a limit -------> count the event as skipped in the Report
//	      v
//	the event goes on without waiting for the shadow
//
// Events for a shadow are held in memory. Their payloads stay in the payload store, and are not deleted while the shadow needs them.
//
// The dispatcher calls a shadow after the step has answered. Mirroring traffic in a proxy would not do: it could not pair up the answers,
// and would mirror every retry. Shadows use separate connections, so that they cannot slow down a step on the same host.
//
// Sidecars can pass events from step to step without the dispatcher. That shortcut is off for a step with a shadow, because the dispatcher
// must see the step's input and answer.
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
	// shadowAtOnce limits the concurrent calls to one shadow, and shadowQueue the events waiting for a call.
	shadowAtOnce = 32
	shadowQueue  = 64
	// The events of all shadows together may use 1/shadowMemory of the memory budget.
	shadowMemory = 8
	// eventOverhead is the memory that an event takes beside its data.
	eventOverhead = 4 << 10
)

// Header is set to "true" in every request to a shadow.
const Header = "sidestep-shadow"

// Of configures a shadow service at the given http or https address. The service gets the given share of the step's events (1 means all).
// If the address has no path, the step's path is used. The step's bearer token is never sent to the shadow.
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
	// Since is when the comparison started.
	Since  time.Time
	Report *compare.Report
}

// Config configures a Set. If Sender is nil, no shadow is called.
type Config struct {
	Sender   egress.Sender
	Budget   *budget.Budget
	Claims   *payload.Claims // nil if there is no payload store
	Discards *payload.Discards
	// Life is the context whose cancellation stops all shadows.
	Life context.Context
	// Logger logs panics. If it is nil, slog's default logger is used.
	Logger *slog.Logger
}

// Set sends events to all shadow services that the routing table configures.
type Set struct {
	Config
	all     atomic.Pointer[map[string]*shadow] // keyed by Subscription UID
	running sync.WaitGroup
	bytes   atomic.Int64
}

// New returns a Set without shadows.
func New(c Config) *Set {
	x := &Set{Config: c}
	x.all.Store(new(map[string]*shadow))
	return x
}

// Wait blocks until no call is in flight. Call it after Life is cancelled.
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

// Follow starts and stops shadows to match a new routing table. Unchanged shadows keep running. Call it before the table takes effect, and
// never concurrently.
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

// shadow holds the queue, the calls in flight and the comparison results for one step's shadow service.
type shadow struct {
	flow.Shadow
	step   string // the URL of the step that it is compared with
	of     *Set
	since  time.Time
	report *compare.Report
	life   context.Context // cancelled when the shadow is removed or changed
	end    context.CancelFunc

	mu      sync.Mutex
	calls   int // calls in flight
	waiting []shadowEvent
}

// shadowEvent is an event that a step has answered, queued for the step's shadow.
type shadowEvent struct {
	event     *event.Event
	answer    compare.Answer // the step's answer
	channel   *flow.Channel
	namespace string
	format    egress.Format
	timeout   time.Duration
	bytes     int64
}

// isOf reports whether x matches the shadow configuration of s.
func (x *shadow) isOf(s *flow.Step) bool { return x.Shadow == *s.Shadow && x.step == s.Subscriber.URL }

// get returns the running shadow of s. It returns nil if s has no shadow, or if the shadow's configuration has since changed.
func (x *Set) get(s *flow.Step) *shadow {
	if s.Shadow == nil {
		return nil
	}
	if one := (*x.all.Load())[s.UID]; one != nil && one.isOf(s) {
		return one
	}
	return nil
}

// Offer queues e for the shadow of step s. It never blocks, and ignores retries. h and res describe the call that sent e to s.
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
		e.bytes += 2 * int64(len(res.Reply.Data)) // assume that the shadow's reply is equally large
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

// take reserves memory for an event and pins its payload until release. It returns false if no memory is available.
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

// run calls the shadow with e, and then with each queued event until none is left.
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

// call sends e to the shadow service, without retries, and compares its answer with the step's.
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
		return // the shadow was stopped, so the result is not needed
	case res.Busy, egress.FoundNoPlace(&res), errors.Is(res.Err, egress.ErrPayload), errors.Is(res.Err, event.ErrPayloadUnavailable):
		x.report.Skip() // skip the comparison, because this failure is not the shadow's fault
		return
	}
	res.Reply = x.of.Claims.Referred(payload.WithoutOriginLink(e.channel, res.Reply), payload.Handed{Event: e.event, Link: link})
	answer := answerOf(&res, took)
	x.report.Add(e.event, &e.answer, &answer)
}
