package limits

import (
	"hash/maphash"
	"iter"
	"slices"
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/internal/base/budget"
)

// Limiter enforces all per-key limits of one process. It is safe for concurrent use.
type Limiter struct {
	tables   *flow.Tables
	window   int
	declared Declared
	seed     maphash.Seed
	began    time.Time

	mu     sync.Mutex // guards all limits, keys, permits and holders
	epoch  uint64     // identifies the version of the configuration that rules was built from
	rules  map[Name]Rule
	limits map[Name]*limit // only limits that currently track keys

	keys, overflow budget.Usage // the numbers of individual and overflow keys per namespace: see maxKeys
}

// Declared yields the named limits that a workflow's tasks declare.
type Declared func(*flow.Workflow) iter.Seq2[string, Rule]

// New returns a Limiter. window is the process's maximum number of in-flight records per log.
func New(tables *flow.Tables, window int, declared Declared) *Limiter {
	return &Limiter{tables: tables, window: window, declared: declared, seed: maphash.MakeSeed(), began: time.Now(), limits: map[Name]*limit{}}
}

// Owner puts calls into the Limiter's queues and receives their permits. Its methods must not block or call the Limiter.
type Owner interface {
	// Waits reports whether a queued call still wants a permit. The queue skips calls that do not, such as cancelled ones.
	Waits(Ref) bool
	// Grant gives a waiting call its permit. The Owner must eventually call End on the permit.
	Grant(Ref, *Permit)
}

// Ref identifies a call within its Owner.
type Ref struct {
	Key join.Key
	ID  join.ID
}

// moment is a compact timestamp: the time since the Limiter was created, plus 1 so that 0 can mean "never".
type moment = time.Duration

func (lim *Limiter) now() moment { return time.Since(lim.began) + 1 }

// Follow applies the current table's limits to the calls that are already waiting.
func (lim *Limiter) Follow() {
	lim.mu.Lock()
	defer lim.mu.Unlock()
	if len(lim.limits) > 0 {
		lim.follow()
	}
}

func (lim *Limiter) follow() {
	v := lim.tables.Current()
	if v.Epoch() == lim.epoch {
		return
	}
	lim.epoch, lim.rules = v.Epoch(), lim.rulesOf(v)
	for _, l := range lim.limits {
		if rule := l.currentRule(); rule != l.rule {
			l.rule = rule
			for _, k := range l.keys {
				l.schedule(k)
			}
			l.serve()
		}
	}
}

// rulesOf returns the limits of a table. If a limit is declared more than once, the strictest values win.
func (lim *Limiter) rulesOf(v *flow.View) map[Name]Rule {
	current, removed := map[Name]Rule{}, map[Name]Rule{}
	for s := range v.Steps() {
		rules := current
		// A deleted step stays in the table while its events drain, but users can no longer edit it. Its old values must not keep them from
		// raising a limit, so those values apply only if no current step declares the same limit.
		if s.Channel.Draining || s.Channel.Closed || s.Removed() {
			rules = removed
		}
		add := func(t *egress.Target) {
			name, rule := OfTarget(t)
			rules[name] = rules[name].and(rule)
		}
		if add(s.Subscriber); s.Workflow == nil {
			continue
		}
		for _, to := range s.Workflow.Targets {
			add(&to.Target)
		}
		for declared, rule := range lim.declared(s.Workflow) {
			name := Name{Namespace: s.Channel.Namespace, Declared: declared}
			rules[name] = rules[name].and(rule)
		}
	}
	for name, rule := range removed {
		if _, has := current[name]; !has {
			current[name] = rule
		}
	}
	return current
}

// UsedBy reports whether calls of a step may have to wait in queues.
func (lim *Limiter) UsedBy(s *flow.Step) bool {
	if s.Workflow == nil {
		return s.Subscriber != nil && s.Subscriber.PerKey.By != ""
	}
	for _, to := range s.Workflow.Targets {
		if to.Target.Limited() {
			return true
		}
	}
	for range lim.declared(s.Workflow) {
		return true
	}
	return false
}

// find returns the state of a queue, creating it if needed. The caller must call limit.changed afterwards.
func (lim *Limiter) find(queue Queue) (*limit, *key) {
	lim.follow()
	l := lim.limits[queue.Name]
	if l == nil {
		l = &limit{lim: lim, name: queue.Name, former: queue.Rule, keys: map[uint64]*key{}}
		l.rule, lim.limits[queue.Name] = l.currentRule(), l
	}
	return l, l.key(maphash.String(lim.seed, queue.Key), queue.Caller)
}

// Try returns a permit if one is available now, or nil.
func (lim *Limiter) Try(queue Queue) (t *Permit) {
	lim.mu.Lock()
	defer lim.mu.Unlock()
	l, k := lim.find(queue)
	if at, open := l.opens(k); open && at <= lim.now() && len(k.waiters) == 0 && l.free() > 0 {
		t = l.issue(k)
	}
	l.changed(k)
	return t
}

// maxInheritedPause caps the pause that a key takes after a restart, in case it had just made a call. Frequent restarts could otherwise
// stall a key with a low rate.
const maxInheritedPause = time.Minute

// Enqueue adds a call to a queue. Pass inherited=true if the call was first queued by another process, or before a restart. We then do not
// know when the last call with this key was sent. To stay within the rate, we assume that it was just now.
func (lim *Limiter) Enqueue(queue Queue, o Owner, r Ref, since time.Time, inherited bool) {
	lim.mu.Lock()
	defer lim.mu.Unlock()
	l, k := lim.find(queue)
	if inherited && k.sent == 0 && len(k.waiters) == 0 {
		k.inherited = lim.now()
	}
	if !queue.Paused.IsZero() {
		k.paused = max(k.paused, lim.now()+time.Until(queue.Paused))
	}
	k.push(waiter{o, r, since.UnixNano()})
	l.changed(k)
}

// Withdraw takes all calls of an Owner out of their queues, and returns them.
func (lim *Limiter) Withdraw(o Owner) (all []Ref) {
	lim.mu.Lock()
	defer lim.mu.Unlock()
	for _, l := range lim.limits {
		for _, k := range l.keys {
			k.waiters = slices.DeleteFunc(k.waiters, func(w waiter) bool {
				if w.owner == o {
					all = append(all, w.ref)
				}
				return w.owner == o
			})
			l.schedule(k)
		}
		l.serve()
	}
	return all
}

// PausedUntil returns when the pause of a queue ends, or zero.
func (lim *Limiter) PausedUntil(queue Queue) (until time.Time) {
	lim.mu.Lock()
	defer lim.mu.Unlock()
	l, k := lim.find(queue)
	if left := k.paused - lim.now(); left > 0 {
		until = time.Now().Add(left).UTC()
	}
	l.changed(k)
	return until
}

// Stop stops the timers. Call it after the last call has finished.
func (lim *Limiter) Stop() {
	lim.mu.Lock()
	defer lim.mu.Unlock()
	for _, l := range lim.limits {
		if l.timer != nil {
			l.timer.Stop()
		}
	}
}
