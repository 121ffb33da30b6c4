package balance

import (
	"math"
	"time"
)

// A pod's load report is trusted less as it ages: its weight is exp(-age/T). Load changes faster in a pod whose chains are short. So T is
// the average chain duration multiplied by fadesAfter, and clamped to [minFade, maxFade].
const (
	fadesAfter = 10
	minFade    = 10 * time.Millisecond
	maxFade    = 10 * time.Second
)

// wait estimates how long a new chain would wait for a slot at step. If step is empty, it returns the longest wait of all steps.
func (p *pod) wait(step string, now time.Duration) time.Duration {
	return seconds(p.waitSeconds(step, now))
}

func (p *pod) waitSeconds(step string, now time.Duration) float64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	if step != "" {
		if s := p.step(step); s != nil {
			return p.expect(s, now)
		}
		return 0
	}
	longest := 0.0
	for i := range p.steps {
		longest = max(longest, p.expect(&p.steps[i], now))
	}
	return longest
}

// expect estimates the wait at a step, in seconds, from its last reported load.
func (p *pod) expect(s *Load, now time.Duration) float64 {
	if s.Limit == 0 {
		return 0
	}
	service := s.ServiceTime.Seconds()
	if service == 0 {
		service = p.elapsed.v
	}
	reported := float64(s.InFlight + s.Queue)
	mine := min(reported, float64(p.ownThen))
	backlog := max(0, mine+float64(p.own.Load()-p.ownThen)) + (reported-mine)*p.worth(now)
	return max(0, backlog+1-float64(s.Limit)) * service / float64(s.Limit)
}

// delay estimates the latency, in seconds, that this pod adds to a request: the time in its queue plus the network round trip.
func (p *pod) delay(now time.Duration) float64 {
	wait := p.waitSeconds("", now)
	p.mu.Lock()
	defer p.mu.Unlock()
	return wait + p.link.roundTrip
}

// maxMarginTransfers caps the safety margin that SpillAfter adds to the cost of moving an event to another pod. The cap is a multiple of
// the time to transfer the payload between the two pods.
const maxMarginTransfers = 4

// SpillAfter returns how long a pod should let an event wait for a busy step. After that time the pod returns the event to the dispatcher,
// which can move it to another replica.
//
// The result is 0 if moving would be clearly faster than waiting, and otherwise the given limit. In simulations, values in between made
// events change pods needlessly when all pods were equally busy.
func (s *Set) SpillAfter(replica, step string, payload int64, limit time.Duration, exclude ...string) time.Duration {
	st, now := s.state.Load(), s.b.now()
	here := st.all.find(replica)
	if here == nil || len(st.all.candidates) < 2 {
		return limit
	}
	q := query{set: s, now: now, exclude: exclude, panics: s.panics(st, now)}
	other, there := q.soonest(st.all, here, step, payload)
	if other == nil {
		return limit
	}
	// Moving costs two transfers of the payload, plus the wait at the other replica. Add a safety margin, because transfers use bandwidth
	// and waits are only estimates. The margin grows with the payload, and at most doubles the cost.
	out, in := here.transfer(payload), other.transfer(payload)
	handOver := out + there
	if here.waitSeconds(here.reported(step), now) > handOver+min(handOver, maxMarginTransfers*(out+in)) {
		return 0
	}
	return limit
}

// HandOff finds another replica for an event that a busy pod has given back. It chooses the one that is likely to start the step soonest,
// and returns false if all are excluded or unavailable. The caller must call Choice.Done exactly once.
func (s *Set) HandOff(step string, payload int64, exclude ...string) (Choice, bool) {
	st, now := s.state.Load(), s.b.now()
	q := query{set: s, now: now, exclude: exclude, panics: s.panics(st, now)}
	m, _ := q.soonest(st.all, nil, step, payload)
	return q.choose(m)
}

// sample limits how many replicas are compared when looking for the shortest wait.
const sample = 8

// soonest returns the replica that could start the step first, and the seconds until then. It compares only a sample of the replicas, and
// skips the "except" one. If none is available, it returns nil and infinity.
func (q *query) soonest(t *tier, except *member, step string, payload int64) (*member, float64) {
	n := len(t.candidates)
	from := 0
	if n > sample {
		from = int(q.set.b.cfg.Rand() >> 32 * uint64(n) >> 32)
	}
	var best *member
	first := math.Inf(1)
	for k, seen := 0, 0; k < n && seen < sample; k++ {
		m := t.candidates[(from+k)%n].member
		if m == except || !q.allows(m) {
			continue
		}
		seen++
		if at := m.arrival(step, payload, q.now); at < first {
			best, first = m, at
		}
	}
	return best, first
}

// reported translates a step's name to the name that this replica uses for it in load reports.
func (m *member) reported(step string) string {
	if name, ok := (*m.names.Load())[step]; ok {
		return name
	}
	return step
}

// arrival estimates how soon, in seconds, this replica could start the given step for an event that is sent now. The payload size is in
// bytes.
func (m *member) arrival(step string, payload int64, now time.Duration) float64 {
	wait := m.waitSeconds(m.reported(step), now)
	p := m.pod
	p.mu.Lock()
	defer p.mu.Unlock()
	return wait + p.link.roundTrip + p.link.transfer(payload)
}

func (p *pod) transfer(payload int64) float64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.link.transfer(payload)
}

// leaveOut returns how long to skip a member that refused a chain because it was saturated.
func (s *Set) leaveOut(m *member, now time.Duration, o *Outcome) time.Duration {
	d := min(max(o.RetryAfter, 0), s.b.cfg.MaxRetryAfter)
	if o.Report != nil {
		if w := m.wait("", now); w > 0 {
			d = min(d, w)
		}
	}
	return max(d, time.Millisecond)
}

func seconds(s float64) time.Duration {
	return time.Duration(min(s, MaxTime.Seconds()) * float64(time.Second))
}
