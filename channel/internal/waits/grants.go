package waits

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/channel/internal/limits"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/internal/base/panics"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// Events and runs that a limit holds back are stored in the journal as "throttled parts". The leader queues each part with the
// limiter, and starts a task once the part gets a permit. Waking a part too early is harmless: it just asks for a permit again.
const (
	// wakesAtOnce is how many records are read from the journal at a time.
	wakesAtOnce = 8
	// doubtFor is how long after taking over a new leader flags its predecessor's waiting events as redelivered. The predecessor may
	// already have sent some of them.
	doubtFor = 10 * time.Second
)

// grants is the ordered list of throttled parts that are ready to wake. It implements limits.Owner.
type grants struct {
	journal *join.Journal
	more    chan struct{}

	mu      sync.Mutex
	pending []grant

	// enqueuing guards the fields "limit" and "closed". It is read-locked while a part is being enqueued.
	enqueuing sync.RWMutex
	limit     limits.Name // the limit of the Service that this journal's step calls, if any
	closed    bool
	used      atomic.Bool // at least one part has been enqueued
}

type grant struct {
	limits.Ref
	permit *limits.Permit // may be nil
}

func (g *grants) Waits(r limits.Ref) bool { return g.journal.Has(r.Key, r.ID) }

func (g *grants) Grant(r limits.Ref, t *limits.Permit) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.pending = append(g.pending, grant{r, t})
	select {
	case g.more <- struct{}{}:
	default:
	}
}

func (g *grants) takeAll() (all []grant) {
	g.mu.Lock()
	defer g.mu.Unlock()
	all, g.pending = g.pending, nil
	return all
}

// enqueue queues p for a permit if p is waiting for a limit. Pass true for inherited if another leader stored p.
func (j *term) enqueue(p *join.Part, inherited bool) {
	if !p.IsLimited() {
		return
	}
	j.grants.enqueuing.RLock()
	defer j.grants.enqueuing.RUnlock()
	host, err := j.host()
	if err != nil || j.grants.closed {
		return
	}
	j.grants.used.Store(true)
	ref, queues := limits.Ref{Key: p.Key, ID: p.ID}, limits.Decode(p.Lines)
	// If an edit removed the step or replaced its limit, wake the event now, without a permit. The event may have to move to another step,
	// and must do so before this step's logs are deleted.
	if len(queues) == 0 || p.Role == join.LimitedRole && (queues[0].Name != j.grants.limit || inherited && host.Removed()) {
		j.grants.Grant(ref, nil)
		return
	}
	for _, queue := range queues {
		queue.Caller = host.Channel.Namespace
		j.co.Limits.Enqueue(queue, &j.grants, ref, p.Since, inherited)
	}
}

// openQueues runs when this process becomes leader. It puts the journal's throttled events and runs into the limiter's queues.
func (j *term) openQueues(ctx context.Context) error {
	j.grants.journal, j.grants.more, j.grants.limit = j.Journal, make(chan struct{}, 1), j.limitOfHost()
	if _, parts := j.Limited(); parts == 0 {
		return nil
	}
	return j.Each(ctx, func(p *join.Part, _ *backend.Record) bool {
		j.enqueue(p, true)
		return false
	}, nil)
}

func (j *term) limitOfHost() (name limits.Name) {
	if host, err := j.host(); err == nil {
		name, _ = limits.OfTarget(host.Subscriber)
	}
	return name
}

// followLimit wakes all throttled events if their step's limit was replaced or removed.
func (j *term) followLimit() {
	j.co.Limits.Follow()
	if now := j.limitOfHost(); now != j.grants.limit {
		j.grants.enqueuing.Lock()
		defer j.grants.enqueuing.Unlock()
		j.grants.limit = now
		for _, ref := range j.co.Limits.Withdraw(&j.grants) {
			j.grants.Grant(ref, nil)
		}
	}
}

// closeQueues removes this journal's waiting calls from the limiter's queues, and releases their permits. It is idempotent.
func (j *term) closeQueues() {
	j.grants.enqueuing.Lock()
	defer j.grants.enqueuing.Unlock()
	if j.grants.closed = true; j.grants.used.Swap(false) {
		j.co.Limits.Withdraw(&j.grants)
	}
	for _, g := range j.grants.takeAll() {
		g.permit.End()
	}
}

// wakeGranted starts a task for each throttled event or run that may now continue. It runs while this process leads the join.
func (j *term) wakeGranted() error {
	defer j.closeQueues()
	waking, ctx := errgroup.WithContext(j.ctx)
	waking.SetLimit(wakesAtOnce)
	for ctx.Err() == nil {
		select {
		case <-j.grants.more:
		case <-ctx.Done():
		}
		for _, g := range j.grants.takeAll() {
			waking.Go(func() (err error) {
				defer panics.AsError(&err)
				return j.wake(g)
			})
		}
	}
	return cmp.Or(waking.Wait(), engine.ErrNotOurs)
}

func (j *term) wake(g grant) error {
	if !j.holds() {
		g.permit.End()
		return engine.ErrNotOurs
	}
	switch c, later := j.Wake(g.Key, g.ID); {
	case c != nil:
		return j.startLimited(c, g)
	case later: // the task that stored the run has not ended yet, so try again in a moment
		sleep.For(j.ctx, 2*time.Millisecond)
		j.grants.Grant(g.Ref, g.permit)
	default:
		g.permit.End()
	}
	return nil
}

// startLimited starts a task for an event or run that has finished waiting for a limit. An error ends this process's leadership.
func (j *term) startLimited(c *join.Claim, g grant) (err error) {
	done := func() {
		g.permit.End()
		j.Release(c)
		// If the task did not finish, the event is still in the journal but no longer in the limiter's queue. Set a timer to retry it.
		j.Reschedule(g.Key, g.ID, time.Now().Add(engine.ShortWait))
	}
	var job *engine.Job
	if _, isEvent := c.LimitedEvent(); !isEvent {
		job = j.jobFor(&lease{Claim: c, term: j, due: true, granted: true}, time.Now())
	} else if job, err = j.jobForEvent(c); err != nil {
		// Pause before releasing the permit. Otherwise, during a backend outage, the leader would spin through the whole queue.
		sleep.For(j.ctx, joinTick)
		done()
		return nil
	}
	if job.Done = done; g.permit != nil {
		job.Permit = g.permit
	}
	if err = j.inbox.Start(job); err != nil {
		done()
	}
	return err
}

// jobForEvent returns a job that delivers an event that waited for a limit. Acking the job marks the event consumed in the journal.
func (j *term) jobForEvent(c *join.Claim) (*engine.Job, error) {
	r, err := j.ReadPart(j.ctx, c, 0)
	if err != nil {
		return nil, err
	}
	p, _ := join.PartOf(r)
	return &engine.Job{
		Record: &backend.Delivery{
			Record: *r, Incarnation: backend.Incarnation(c.Key.String()), Stored: p.Since,
			Redelivered: p.Since.Before(j.Opened().Truncate(time.Millisecond)) && time.Since(j.Opened()) < doubtFor,
		},
		Settle: func(ctx context.Context) error { return backend.IgnoreNotFound(j.Finish(ctx, c)) },
	}, nil
}
