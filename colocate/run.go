package colocate

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/colocate/balance"
	"github.com/sidestep-dev/sidestep/colocate/wire"
)

const (
	// defaultQuiet is how long a sidecar may go without a heartbeat. It sends one every few seconds while a chain runs.
	defaultQuiet = 30 * time.Second
	// slack is added to the steps' timeouts to get the timeout of the entire chain.
	slack = time.Minute
	// When Run exceeds one of these limits, it gives up, and the engine calls the steps directly. defaultMaxWait limits the time spent
	// waiting for busy pods. maxTries limits the requests to pods, counted anew whenever Run is woken because a pod has capacity again.
	maxTries       = 16
	defaultMaxWait = 5 * time.Second
)

// Run implements channel.Pods.
func (p *Pods) Run(ctx context.Context, r *flow.PodRun) flow.PodResult {
	l := p.plan(r.Chain, r.AttemptTimeout)
	if l.standIn != nil && len(l.runs) == 0 {
		select {
		case <-l.standIn.asked:
		case <-ctx.Done():
		}
		l = p.plan(r.Chain, r.AttemptTimeout)
	}
	minSteps := 2 // a single step gains nothing from a sidecar
	if r.Spilled != "" || l.standIn != nil {
		minSteps = 1
	}
	if r.Most < minSteps {
		return flow.PodResult{}
	}
	if len(l.runs) == 0 || len(l.runs[0].calls) < minSteps || r.Spilled == "" && l.leavesPod() {
		return flow.PodResult{}
	}
	a := attempts.Get().(*attempt)
	defer a.free()
	a.pods, a.plan, a.run, a.minSteps = p, l, r, minSteps
	if r.Spilled != "" {
		a.exclude = append(a.exclude, r.Spilled)
	}
	for missed := false; a.tries < maxTries && ctx.Err() == nil; {
		switch {
		case a.choose():
			missed = false
			a.tries++
			if res, ran := a.exchange(ctx); ran {
				return res
			}
		case a.wait(ctx):
			missed = false
		case missed:
			return flow.PodResult{}
		default:
			missed = true // try once more: a busy pod's backoff may have ended between choose and wait
		}
	}
	return flow.PodResult{}
}

// attempt is the state of one Run call. Attempts are pooled.
type attempt struct {
	pods     *Pods
	plan     *plan
	run      *flow.PodRun
	minSteps int
	exclude  []string
	tries    int
	again    bool // set once the event was retried because a step exited, which is allowed only once

	full     *pod          // the last pod that answered "busy" since the last wait
	given    *pod          // the pod whose free slot woke this attempt; nil once a pod is chosen
	vacated  uint64        // the value of pod.vacated when the pod was chosen; it changes when a slot is freed
	deadline time.Time     // when to stop waiting; zero until the first wait
	woken    chan struct{} // capacity 1

	pod       *pod
	handshake *wire.Handshake
	choice    balance.Choice
	steps     *run
	n         int // number of steps in the slip
	maxSteps  int // maximum number of steps that may run

	ends [wire.MaxSteps]func(string, egress.Health) // by step; see judge.BeginChain

	request egress.Request
	extra   [3]event.Attribute
	limits  []byte
	outcome wire.Outcome
	parsed  bool  // whether the outcome header has been parsed
	wrong   error // why the outcome is invalid, or nil
	report  balance.Report
}

var attempts = sync.Pool{New: func() any {
	a := &attempt{woken: make(chan struct{}, 1)}
	a.outcome.Ran = make([]wire.Timing, 0, 8)
	a.request.Fields = []string{wire.OutcomeHeader, loadHeader}
	a.request.PreferReply = false
	a.request.Before = a.before
	a.request.Extra = a.extra[:]
	return a
}}

const loadHeader = "endpoint-load-metrics"

func (a *attempt) free() {
	a.pods, a.plan, a.run, a.pod, a.handshake, a.steps, a.wrong = nil, nil, nil, nil, nil, nil, nil
	a.choice = balance.Choice{}
	a.tries, a.again, a.full, a.given, a.deadline = 0, false, nil, nil, time.Time{}
	clear(a.exclude)
	a.exclude = a.exclude[:0]
	a.request.Target, a.request.Event, a.request.ReplyOwner, a.request.ReplyMemory = nil, nil, "", nil
	a.extra = [3]event.Attribute{}
	a.outcome = wire.Outcome{Ran: a.outcome.Ran[:0], Order: a.outcome.Order[:0]}
	attempts.Put(a)
}

// choose picks a pod, preferring pods that host the most steps. It returns false if no pod can take the event.
func (a *attempt) choose() bool {
	a.pod = nil
	size := a.run.Event.Size()
	for i := range a.plan.runs {
		r := &a.plan.runs[i]
		if len(r.calls) < a.minSteps {
			break
		}
		a.take(r)
		a.excludeBlamed()
		for range maxTries {
			c, ok := a.pick(r.set, size)
			if !ok {
				break
			}
			d := (*r.set.holders.Load())[c.Replica()]
			if d != nil {
				handshake := d.usable.Load()
				switch {
				case handshake == nil:
				case !fits(handshake, a.run.Event):
					a.pods.logTooLarge(d, handshake, size)
					a.pods.askAgain(d, handshake)
				case a.plan.chooses && !handshake.Chooses, a.run.Carry != "" && !handshake.Carries, r.httpLinks && !handshake.HTTPLinks,
					a.run.Order != nil && !handshake.Orders:
					a.pods.askAgain(d, handshake)
				default:
					a.pod, a.handshake, a.choice, a.vacated, a.given = d, handshake, c, d.vacated.Load(), nil
					return true
				}
			}
			c.Done(balance.Outcome{})
			a.exclude = append(a.exclude, c.Replica())
		}
	}
	return false
}

// take makes this attempt use the steps in r.calls. It sets how many of them the request lists (a.n), and how many may run (a.maxSteps).
// The two can differ for a Broker, where the request lists candidate Triggers and the sidecar picks among them.
func (a *attempt) take(r *run) {
	a.steps, a.n = r, len(r.calls)
	if !a.plan.chooses {
		a.n = min(a.n, a.run.Most)
	}
	a.n = a.plan.fit(a.n)
	a.maxSteps = min(a.n, a.run.Most)
}

func (a *attempt) pick(s *set, size int64) (balance.Choice, bool) {
	if a.run.Spilled != "" {
		return s.HandOff(a.plan.calls[0].service, size, a.exclude...)
	}
	return s.Pick(a.run.Key, a.exclude...)
}

// fits reports whether e is within the size limits of the sidecar that sent h.
func fits(h *wire.Handshake, e *event.Event) bool {
	size := e.Size()
	return size <= int64(h.Inline) || (h.Claims && size <= h.MaxEventBytes)
}

// logTooLarge logs, once per pod, that an event is too large for the pod's sidecar, and how to fix that.
func (p *Pods) logTooLarge(d *pod, handshake *wire.Handshake, size int64) {
	if d.full.Swap(true) {
		return
	}
	most, mend := handshake.MaxEventBytes, "nothing: that is the largest event that a sidecar takes"
	if !handshake.Claims {
		most, mend = int64(handshake.Inline), "give the pod a memory volume, and its sidecar --claims=FOLDER; where the controller adds the sidecar, "+
			"the annotation sidestep.dev/claims does both"
	}
	p.logger.Warn("an event is too large for a pod's sidecar; its steps are called by their addresses",
		"pod", d.ID, "bytes", size, "most", most, "mend", mend)
}

// exchange sends the event to the chosen pod. It returns false if nothing was run there and
// another pod may be tried.
func (a *attempt) exchange(ctx context.Context) (flow.PodResult, bool) {
	a.steps.set.used.Store(time.Now().Unix())
	if err := a.prepare(ctx); err != nil {
		a.choice.Done(balance.Outcome{})
		if ctx.Err() == nil && !errors.Is(err, errToken) { // do not log a token error, as the fallback call to the step reports it
			a.pods.logger.Error("no slip for a chain; its steps are called by their addresses", "pod", a.pod.ID, "error", err)
		}
		return flow.PodResult{}, true // call the steps directly, since any other pod would fail the same way
	}
	if o := a.run.Order; o != nil && o.Leads != nil && !o.Leads() {
		a.choice.Done(balance.Outcome{})
		return flow.PodResult{}, true
	}
	a.beginCalls()
	defer a.endCalls()
	got := a.send(ctx)
	if got.Status == 0 {
		return a.unanswered(ctx, &got)
	}
	a.read(&got)
	if a.wrong != nil {
		a.done(balance.Failed, &got)
		a.pods.suspend(a.pod, a.handshake)
		return a.lost(a.wrong), true
	}
	res, ran := a.result(&got)
	if ran && a.pod.suspensions.Load() != 0 {
		a.pod.suspensions.Store(0)
	}
	if !ran {
		a.exclude = append(a.exclude, a.pod.ID)
	}
	return res, ran
}

// send sends the request, and abandons it if the pod stops responding.
func (a *attempt) send(ctx context.Context) egress.Result {
	timeout := timeoutOf(a.steps.calls[:a.n], max(0, a.run.Budget)) + slack
	a.request.Quiet = a.pods.quiet
	switch {
	case a.pod.OnDemand:
		// We normally give up on a sidecar whose heartbeats stop. But Knative Serving forwards only the first heartbeat, so allow silence
		// for the whole timeout. If the pod dies, we still notice, because Serving then answers the request itself.
		a.request.Quiet = timeout
	case a.pod.proxied.Load():
		a.request.Quiet = timeout
		var stop func()
		ctx, stop = a.pods.whileAlive(ctx, a.pod)
		defer stop()
	}
	return a.pods.sender.Send(ctx, &a.request, egress.Binary, timeout)
}

// prepare fills in the request.
func (a *attempt) prepare(ctx context.Context) error {
	slip, err := a.plan.header(ctx, a.pod, a.handshake.Pod, a.steps, a.n, a.run.WantsAnswer)
	for errors.Is(err, wire.ErrLarge) && a.n > a.minSteps {
		a.n-- // long tokens can overflow the slip, so drop the last step
		a.plan.maxSteps.Store(int32(a.n))
		slip, err = a.plan.header(ctx, a.pod, a.handshake.Pod, a.steps, a.n, a.run.WantsAnswer)
	}
	if err != nil {
		return err
	}
	limits := wire.Limits{Room: a.run.Room, SpillAfter: a.spillAfter(), Budget: max(0, a.run.Budget), Traced: a.run.Traced, Carry: a.run.Carry}
	limits.Stepwise = slices.ContainsFunc(a.steps.calls[1:a.n], func(c call) bool { return c.step.Subscriber.Early == egress.EarlyNever })
	if client, ok := a.pods.sender.(*egress.Client); ok {
		limits.Structured = client.MaxReplyBytes
	}
	if a.maxSteps = min(a.maxSteps, a.n); a.maxSteps < a.n {
		limits.Steps = a.maxSteps
	}
	if a.run.Spilled != "" {
		limits.Wait = limits.Budget // a busy pod has already returned this event, so let it queue in the next pod
	}
	if o := a.run.Order; o != nil {
		limits.SameKey, limits.Deadline = true, o.Within
	}
	a.limits = limits.Append(a.limits[:0])
	a.extra[0] = event.Attribute{Name: wire.SlipHeader, Value: slip}
	a.extra[1] = event.Attribute{Name: wire.LimitsHeader, Value: string(a.limits)}
	a.extra[2] = event.Attribute{Name: wire.KeysHeader, Value: a.run.Scope + a.steps.keySteps}
	a.request.Target, a.request.Event = &a.pod.target, a.run.Event
	a.request.ReplyOwner, a.request.ReplyMemory = a.run.ReplyOwner, a.run.ReplyMemory
	a.outcome = wire.Outcome{Ran: a.outcome.Ran[:0], Order: a.outcome.Order[:0]}
	a.parsed, a.wrong = false, nil
	return nil
}

// spillAfter returns how long the sidecar may wait for a busy step before it hands the event back to the dispatcher.
func (a *attempt) spillAfter() time.Duration {
	limit := max(0, a.run.Budget)
	size := a.run.Event.Size()
	for i := 1; i < a.n; i++ {
		if s := a.steps.holders[i]; len(*s.holders.Load()) > 1 {
			limit = min(limit, s.SpillAfter(a.pod.ID, a.steps.calls[i].service, size, limit, a.exclude...))
		}
	}
	return limit
}
