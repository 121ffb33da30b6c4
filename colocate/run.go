package colocate

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/colocate/balance"
	"github.com/sidestep-dev/sidestep/colocate/wire"
)

const (
	// defaultQuiet is how long a sidecar may give no sign of life. It sends one every
	// few seconds while a chain runs.
	defaultQuiet = 30 * time.Second
	// slack is the time that a chain may take besides the attempts at its steps.
	slack = time.Minute
	// maxTries bounds the pods that a run tries without being woken, and defaultMaxWait how long it
	// waits for one of them to have room. Then the steps are called by their addresses.
	maxTries       = 16
	defaultMaxWait = 5 * time.Second
)

// Run implements channel.Pods.
func (p *Pods) Run(ctx context.Context, r *channel.PodRun) channel.PodResult {
	least := 2 // one step by itself gains nothing
	if r.Spilled != "" {
		least = 1
	}
	if r.Most < least {
		return channel.PodResult{}
	}
	l := p.plan(r.Chain, r.AttemptTimeout)
	if len(l.runs) == 0 || len(l.runs[0].calls) < least || r.Spilled == "" && l.leavesPod() {
		return channel.PodResult{}
	}
	a := attempts.Get().(*attempt) // nothing else is in the pool
	defer a.free()
	a.pods, a.plan, a.run, a.least = p, l, r, least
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
			return channel.PodResult{}
		default:
			missed = true // wait also sees no pause if that has ended since choose looked
		}
	}
	return channel.PodResult{}
}

// attempt is the state of one Run. It is reused for the next Run.
type attempt struct {
	pods    *Pods
	plan    *plan
	run     *channel.PodRun
	least   int
	exclude []string
	tries   int
	again   bool // the attempt was repeated because a step ended and may have had the event

	full     *pod          // the last pod that refused it since it last waited
	given    *pod          // whose free place has woken it; nil once it has chosen a pod
	vacated  uint64        // pod.vacated of the last pod, when it was chosen
	deadline time.Time     // of its waiting; zero until it first waits
	woken    chan struct{} // capacity 1

	pod    *pod
	told   *wire.Handshake
	choice balance.Choice
	steps  *run
	n      int // how many of them are in the slip
	most   int // how many may run

	request egress.Request
	extra   [3]event.Attribute
	limits  []byte
	outcome wire.Outcome
	parsed  bool  // outcome was parsed from the answer
	wrong   error // with the outcome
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
	a.pods, a.plan, a.run, a.pod, a.told, a.steps, a.wrong = nil, nil, nil, nil, nil, nil, nil
	a.choice = balance.Choice{}
	a.tries, a.again, a.full, a.given, a.deadline = 0, false, nil, nil, time.Time{}
	clear(a.exclude)
	a.exclude = a.exclude[:0]
	a.request.Target, a.request.Event, a.request.ReplyOwner, a.request.ReplyMemory = nil, nil, "", nil
	a.extra = [3]event.Attribute{}
	a.outcome = wire.Outcome{Ran: a.outcome.Ran[:0], Order: a.outcome.Order[:0]}
	attempts.Put(a)
}

// choose picks a pod, preferring pods that hold most of the steps. It returns false if none has room.
func (a *attempt) choose() bool {
	a.pod = nil
	size := a.run.Event.Size()
	for i := range a.plan.runs {
		r := &a.plan.runs[i]
		if len(r.calls) < a.least {
			break
		}
		for range maxTries {
			c, ok := a.pick(r.set, size)
			if !ok {
				break
			}
			d := (*r.set.holders.Load())[c.Replica()]
			if d != nil {
				told := d.usable.Load()
				if told != nil && !fits(told, a.run.Event) {
					a.pods.tellRoom(d, told, size)
				} else if told != nil && (told.Chooses || !a.plan.chooses) && (told.Carries || a.run.Carry == "") {
					a.pod, a.told, a.choice, a.vacated, a.given = d, told, c, d.vacated.Load(), nil
					a.take(r)
					return true
				}
			}
			c.Done(balance.Outcome{})
			a.exclude = append(a.exclude, c.Replica())
		}
	}
	return false
}

// take chooses how many steps of r are in the slip, and may run.
func (a *attempt) take(r *run) {
	a.steps, a.n = r, len(r.calls)
	if !a.plan.chooses {
		a.n = min(a.n, a.run.Most)
	}
	a.n = a.plan.fit(a.n)
	a.most = min(a.n, a.run.Most)
}

func (a *attempt) pick(s *set, size int64) (balance.Choice, bool) {
	if a.run.Spilled != "" {
		return s.HandOff(a.plan.calls[0].service, size, a.exclude...)
	}
	return s.Pick(a.run.Key, a.exclude...)
}

// fits reports whether a sidecar takes an event.
func fits(h *wire.Handshake, e *event.Event) bool {
	size := e.Size()
	return size <= int64(h.Inline) || (h.Claims && size <= h.MaxEventBytes)
}

// tellRoom logs that an event is too large for a pod, once for each pod, and how to mend that.
func (p *Pods) tellRoom(d *pod, told *wire.Handshake, size int64) {
	if d.full.Swap(true) {
		return
	}
	most, mend := told.MaxEventBytes, "nothing: that is the largest event that a sidecar takes"
	if !told.Claims {
		most, mend = int64(told.Inline), "give the pod a memory volume, and its sidecar --claims=FOLDER; where the controller adds the sidecar, "+
			"the annotation sidestep.dev/claims does both"
	}
	p.logger.Warn("an event is too large for a pod's sidecar; its steps are called by their addresses",
		"pod", d.ID, "bytes", size, "most", most, "mend", mend)
}

// exchange sends the event to the chosen pod. It returns false if nothing was run there and
// another pod may be tried.
func (a *attempt) exchange(ctx context.Context) (channel.PodResult, bool) {
	a.steps.set.used.Store(time.Now().Unix())
	if err := a.prepare(ctx); err != nil {
		a.choice.Done(balance.Outcome{})
		if ctx.Err() == nil && !errors.Is(err, errToken) { // without a token the plain call fails with that error
			a.pods.logger.Error("no slip for a chain; its steps are called by their addresses", "pod", a.pod.ID, "error", err)
		}
		return channel.PodResult{}, true // other pods would not do better
	}
	got := a.send(ctx)
	if got.Status == 0 {
		return a.unanswered(ctx, &got)
	}
	a.read(&got)
	if a.wrong != nil {
		a.done(balance.Failed, &got)
		a.pods.suspend(a.pod, a.told)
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

// send makes the request, and gives it up if the pod shows no sign of life.
func (a *attempt) send(ctx context.Context) egress.Result {
	timeout := timeoutOf(a.steps.calls[:a.n], max(0, a.run.Budget)) + slack
	a.request.Quiet = a.pods.quiet
	switch {
	case a.pod.OnDemand:
		// Knative Serving is in between, which passes on the first sign of life alone. It
		// answers itself if the pod has gone.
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
	slip, err := a.plan.header(ctx, a.pod, a.told.Pod, a.steps, a.n, a.run.WantsAnswer)
	for errors.Is(err, wire.ErrLarge) && a.n > a.least {
		a.n-- // tokens are long
		a.plan.most.Store(int32(a.n))
		slip, err = a.plan.header(ctx, a.pod, a.told.Pod, a.steps, a.n, a.run.WantsAnswer)
	}
	if err != nil {
		return err
	}
	limits := wire.Limits{Room: a.run.Room, SpillAfter: a.spillAfter(), Budget: max(0, a.run.Budget), Traced: a.run.Traced, Carry: a.run.Carry}
	limits.Stepwise = slices.ContainsFunc(a.steps.calls[1:a.n], func(c call) bool { return c.step.Subscriber.Early == egress.EarlyNever })
	if a.most = min(a.most, a.n); a.most < a.n {
		limits.Steps = a.most
	}
	if a.run.Spilled != "" {
		limits.Wait = limits.Budget // it has waited already, and it is its turn somewhere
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

// spillAfter returns how long the chain may wait for a place within the pod.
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
