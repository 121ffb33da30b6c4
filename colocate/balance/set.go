package balance

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// Replica is a pod as a member of a set.
type Replica struct {
	// ID identifies the pod. A pod that belongs to several sets must have the same ID in each.
	ID string
	// Zone is the pod's zone; empty if unknown.
	Zone string
	// Weight is the pod's share of the work relative to the other members; 1 if not positive.
	Weight int
	// Steps translates step names, from those that the caller passes to SpillAfter and HandOff to those in the pod's load reports. A step
	// with the same name in both needs no entry. The map must not be modified.
	Steps map[string]string
}

// Set is a group of replicas that host the same steps of a chain. It is safe for concurrent use. Close it when done.
type Set struct {
	b     *Balancer
	turn  atomic.Uint64 // turn counter for RoundRobin and Weighted
	state atomic.Pointer[state]
	sweep sweep

	mu sync.Mutex // serializes Update
}

// state is a snapshot of a set's replicas. It is immutable once published.
type state struct {
	all, near *tier // near: the replicas in our zone, or nil
}

// member is a set's state for one of its replicas.
type member struct {
	*pod
	names     atomic.Pointer[map[string]string] // see Replica.Steps
	health    health
	saturated atomic.Int64 // Pick skips this replica as busy until this time, on the clock of Balancer.now
}

// NewSet returns a set of replicas.
func (b *Balancer) NewSet(replicas ...Replica) *Set {
	s := &Set{b: b}
	s.state.Store(&state{all: &tier{}})
	s.Update(replicas)
	return s
}

// Update replaces the replicas. Replicas that remain keep their statistics. If an ID occurs twice, the first entry wins.
func (s *Set) Update(replicas []Replica) {
	s.mu.Lock()
	defer s.mu.Unlock()
	old, zone := s.state.Load(), *s.b.zone.Load()
	var all, near []candidate
	seen := make(map[string]bool, len(replicas))
	for _, r := range replicas {
		if seen[r.ID] {
			continue
		}
		seen[r.ID] = true
		c := candidate{member: old.all.find(r.ID), weight: max(1, r.Weight)}
		if c.member == nil {
			c.member = &member{pod: s.b.acquire(r.ID)}
		}
		c.names.Store(&r.Steps)
		all = append(all, c)
		if r.Zone != "" && r.Zone == zone {
			near = append(near, c)
		}
	}
	next := &state{all: newTier(all, old.all)}
	if len(near) > 0 && len(near) < len(all) {
		next.near = newTier(near, old.near)
	}
	s.state.Store(next)
	for _, c := range old.all.candidates {
		if !seen[c.id] {
			s.b.release(c.pod)
		}
	}
}

// Close releases all replicas.
func (s *Set) Close() { s.Update(nil) }

// Pick chooses a replica for a chain, skipping the excluded IDs. It returns false if no replica is available; NextFree then
// reports when a saturated replica will be back. Only the Maglev policy uses the key.
//
// The caller must call Choice.Done exactly once.
func (s *Set) Pick(key string, exclude ...string) (Choice, bool) {
	st, now, policy := s.state.Load(), s.b.now(), Policy(s.b.policy.Load())
	q := query{set: s, now: now, exclude: exclude, panics: s.panics(st, now)}
	if st.near == nil || (policy == Maglev && key != "") {
		return q.choose(st.all.pick(policy, key, &q))
	}
	m := st.near.pick(policy, key, &q)
	switch {
	case m == nil:
		m = st.all.pick(policy, key, &q)
	case m.wait("", now) > 0:
		// The replica in our own zone is busy. Pick again among all zones, and take whichever of the two would start sooner.
		if far := st.all.pick(policy, key, &q); far != m && far.delay(now) < m.delay(now) {
			m = far
		}
	}
	return q.choose(m)
}

// PickAmong is like Pick, for replicas that send no load reports. It ignores zones, and considers only replicas for which allowed(id) is
// true. If the last argument is true, it also considers replicas that were ejected for failing.
func (s *Set) PickAmong(key string, allowed func(replica string) bool, anyway bool) (Choice, bool) {
	q := query{set: s, now: s.b.now(), allowed: allowed, panics: anyway}
	return q.choose(s.state.Load().all.pick(Policy(s.b.policy.Load()), key, &q))
}

// Ejected reports whether a replica is left out because it has failed.
func (s *Set) Ejected(replica string) bool {
	m := s.state.Load().all.find(replica)
	return m != nil && m.health.ejected(s.b.now())
}

// Activity returns this process's traffic to a replica: calls in flight, and recent calls per second. Calls through other sets count too.
func (s *Set) Activity(replica string) (calls int, rate float64) {
	m := s.state.Load().all.find(replica)
	if m == nil {
		return 0, 0
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	return int(m.own.Load()), m.rateAt(s.b.now())
}

// NextFree returns the time until the first saturated replica can be picked again, or 0 if none is saturated.
func (s *Set) NextFree() time.Duration {
	st, now := s.state.Load(), s.b.now()
	var soonest time.Duration
	for _, c := range st.all.candidates {
		if left := time.Duration(c.saturated.Load()) - now; left > 0 && (soonest == 0 || left < soonest) {
			soonest = left
		}
	}
	return soonest
}

// Resume stops Pick from skipping a replica as busy. Call it when the replica is known to have a free slot.
func (s *Set) Resume(replica string) {
	if m := s.state.Load().all.find(replica); m != nil {
		m.saturated.Store(0)
	}
}

// query determines which members one Pick may return.
type query struct {
	set     *Set
	now     time.Duration
	exclude []string
	allowed func(replica string) bool // set by PickAmong
	panics  bool                      // whether replicas that were ejected for failing may be picked anyway; see Set.panics
}

// allows reports whether a member may be picked.
func (q *query) allows(m *member) bool {
	return m.saturated.Load() <= int64(q.now) &&
		(q.panics || !m.health.ejected(q.now)) &&
		(q.allowed == nil || q.allowed(m.id)) &&
		(len(q.exclude) == 0 || !slices.Contains(q.exclude, m.id))
}

func (q *query) choose(m *member) (Choice, bool) {
	if m == nil {
		return Choice{}, false
	}
	m.own.Add(1)
	return Choice{q.set, m, q.now}, true
}

// Choice is the replica that was chosen for one chain.
type Choice struct {
	set    *Set
	member *member
	since  time.Duration
}

// Replica returns the ID of the pod.
func (c Choice) Replica() string { return c.member.id }

// Result says how a request to run a chain ended. It is used to track the pod's health.
type Result uint8

const (
	// Abandoned means that the caller gave up before there was an answer. It does not affect the pod's health.
	Abandoned Result = iota
	// Succeeded means that the sidecar answered with anything but 503, whether the chain completed or stopped early.
	Succeeded
	// Failed means that the pod or one of its steps was unreachable, or that the answer was truncated or did not come from the sidecar.
	Failed
	// Saturated means that the pod refused the chain with 503 because it is busy. This does not count as a failure.
	Saturated
)

// Outcome is how a chain ended in a pod.
type Outcome struct {
	Result Result
	// RetryAfter is the pause that a saturated pod asked for. If Report predicts a free slot sooner, the pause is shortened.
	RetryAfter time.Duration
	// Report is the load report that came with the answer, or nil. Done does not retain the pointer.
	Report *Report
	// Bytes is the combined size of the request and the answer.
	Bytes int64
}

// Done records that the chain has ended, and updates the replica's statistics. The time since Pick is the chain's duration.
func (c Choice) Done(o Outcome) {
	now, m := c.set.b.now(), c.member
	m.own.Add(-1)
	m.learn(now, now-c.since, &o)
	switch o.Result {
	case Saturated:
		m.saturated.Store(int64(now + c.set.leaveOut(m, now, &o)))
	case Succeeded:
		m.saturated.Store(0)
		c.set.account(m, now, true)
	case Failed:
		c.set.account(m, now, false)
	}
}
