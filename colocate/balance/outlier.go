package balance

import (
	"errors"
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"time"
)

// Outlier configures when a failing replica is ejected, and for how long. Like Envoy's outlier detection, it uses the results of
// real requests instead of probes. The zero value selects the defaults.
type Outlier struct {
	// ConsecutiveFailures is the number of failures in a row that ejects a replica; 5 if zero, disabled if negative.
	ConsecutiveFailures int
	// Interval is how often success rates are compared; 10s if zero.
	Interval time.Duration
	// Comparing success rates needs enough data: at least MinReplicas replicas must each have finished MinRequests chains in the interval.
	// The defaults are 5 replicas and 100 chains.
	MinRequests, MinReplicas int
	// Deviations is how many standard deviations below the mean a replica's success rate must be for it to be ejected; 1.9 if
	// zero, disabled if negative.
	Deviations float64
	// BaseTime is the length of a replica's first ejection. Each consecutive ejection lasts BaseTime longer, up to MaxTime. The
	// defaults are 30s and 5min.
	BaseTime, MaxTime time.Duration
	// MaxShare is the largest fraction of a set's replicas that may be ejected at once; 0.5 if zero. The last replica is never ejected.
	//
	// The fraction can still exceed MaxShare if healthy replicas leave the set, as in a scale-down. Ejections are then ignored: when so
	// many replicas fail, the network is the more likely cause.
	MaxShare float64
}

func (o *Outlier) validate() error {
	switch {
	case o.Interval < 0, o.BaseTime < 0, o.MaxTime < 0:
		return errors.New("times must not be negative")
	case o.MinRequests < 0, o.MinReplicas < 0:
		return errors.New("the fewest requests and replicas must not be negative")
	case math.IsNaN(o.Deviations):
		return errors.New("deviations: not a number")
	case !(o.MaxShare >= 0 && o.MaxShare <= 1):
		return fmt.Errorf("largest share: %v, want 0 to 1", o.MaxShare)
	}
	return nil
}

func (o *Outlier) setDefaults() {
	o.ConsecutiveFailures = or(o.ConsecutiveFailures, 5)
	o.Interval = or(o.Interval, 10*time.Second)
	o.MinRequests = or(o.MinRequests, 100)
	o.MinReplicas = or(o.MinReplicas, 5)
	o.Deviations = or(o.Deviations, 1.9)
	o.BaseTime = or(o.BaseTime, 30*time.Second)
	o.MaxTime = max(or(o.MaxTime, 5*time.Minute), o.BaseTime)
	o.MaxShare = or(o.MaxShare, 0.5)
}

// health tracks a replica's recent successes and failures.
type health struct {
	until       atomic.Int64 // end of the ejection, as a Balancer.now value
	consecutive atomic.Int32 // failures in a row
	ok, ended   atomic.Int32 // successful and total chains in the current interval

	// Guarded by sweep.mu.
	times int // ejections in a row; decremented for each healthy interval
}

func (h *health) ejected(now time.Duration) bool { return h.until.Load() > int64(now) }

// sweep holds a set's state for outlier detection.
type sweep struct {
	next    atomic.Int64 // when success rates are next compared, as a Balancer.now value
	ejected atomic.Int64 // when the last ejection ends, as a Balancer.now value

	mu sync.Mutex
}

// account records a chain's success or failure on replica m, and ejects replicas that fail too often.
func (s *Set) account(m *member, now time.Duration, ok bool) {
	h, cfg := &m.health, &s.b.cfg.Outlier
	h.ended.Add(1)
	if ok {
		h.ok.Add(1)
		if h.consecutive.Load() != 0 {
			h.consecutive.Store(0)
		}
	} else if n := h.consecutive.Add(1); cfg.ConsecutiveFailures > 0 && int(n) >= cfg.ConsecutiveFailures && !h.ejected(now) {
		s.eject(m, now)
	}
	if next := s.sweep.next.Load(); int64(now) >= next && s.sweep.next.CompareAndSwap(next, int64(now+cfg.Interval)) && next != 0 {
		s.compareRates(now)
	}
}

// Account records the result of a call for which another set has picked the replica.
func (s *Set) Account(replica string, r Result) {
	if m := s.state.Load().all.find(replica); m != nil && (r == Succeeded || r == Failed) {
		s.account(m, s.b.now(), r == Succeeded)
	}
}

// eject ejects m, unless that would exceed Outlier.MaxShare.
func (s *Set) eject(m *member, now time.Duration) {
	s.sweep.mu.Lock()
	defer s.sweep.mu.Unlock()
	h, cfg := &m.health, &s.b.cfg.Outlier
	all := s.state.Load().all
	if h.ejected(now) || countEjected(all, now)+1 > mayEject(len(all.candidates), cfg.MaxShare) {
		return
	}
	// Repeated ejections last longer. Forgive one earlier ejection for each interval that the replica has stayed healthy.
	if last := time.Duration(h.until.Load()); h.times > 0 {
		h.times = max(0, h.times-int((now-last)/cfg.Interval))
	}
	h.times++
	d := cfg.MaxTime
	if h.times < int(cfg.MaxTime/cfg.BaseTime) {
		d = cfg.BaseTime * time.Duration(h.times)
	}
	h.until.Store(int64(now + d))
	s.sweep.ejected.Store(max(s.sweep.ejected.Load(), int64(now+d)))
	// Leave the failure count one below the limit, so that once the replica is back, a single failure ejects it again.
	h.consecutive.Store(int32(max(0, cfg.ConsecutiveFailures-1)))
	if s.b.cfg.Ejected != nil {
		s.b.cfg.Ejected(m.id, d)
	}
}

// Eject ejects a replica at once, unless that would exceed Outlier.MaxShare.
func (s *Set) Eject(replica string) {
	if m := s.state.Load().all.find(replica); m != nil {
		s.eject(m, s.b.now())
	}
}

// Readmit ends a replica's ejection and its run of failures. Call it when the failures turn out not to be the replica's fault.
func (s *Set) Readmit(replica string) {
	if m := s.state.Load().all.find(replica); m != nil {
		m.health.consecutive.Store(0)
		m.health.until.Store(min(m.health.until.Load(), int64(s.b.now())))
	}
}

// minShortfall is how far a success rate must at least be below the mean. Among flawless replicas the deviation is so small that a single
// bad event would eject a replica.
const minShortfall = 0.02

// compareRates ejects the replicas whose success rate is far below the mean.
func (s *Set) compareRates(now time.Duration) {
	cfg := &s.b.cfg.Outlier
	cs := s.state.Load().all.candidates
	rates := make([]float64, 0, len(cs))
	members := make([]*member, 0, len(cs))
	for _, c := range cs {
		ended, ok := c.health.ended.Swap(0), c.health.ok.Swap(0)
		if int(ended) >= cfg.MinRequests && !c.health.ejected(now) {
			rates, members = append(rates, float64(ok)/float64(ended)), append(members, c.member)
		}
	}
	if len(rates) < cfg.MinReplicas || cfg.Deviations < 0 {
		return
	}
	mean, deviation := spread(rates)
	for i, m := range members {
		if rates[i] < mean-max(cfg.Deviations*deviation, minShortfall) {
			s.eject(m, now)
		}
	}
}

// spread returns the mean and the standard deviation.
func spread(vs []float64) (mean, deviation float64) {
	for _, v := range vs {
		mean += v / float64(len(vs))
	}
	for _, v := range vs {
		deviation += (v - mean) * (v - mean) / float64(len(vs))
	}
	return mean, math.Sqrt(deviation)
}

// panics reports whether more replicas are ejected than Outlier.MaxShare allows, which happens if healthy replicas leave the set. Ejected
// replicas are then used anyway. Envoy calls this "panic mode".
func (s *Set) panics(st *state, now time.Duration) bool {
	if s.sweep.ejected.Load() <= int64(now) {
		return false
	}
	n := len(st.all.candidates)
	return countEjected(st.all, now) > mayEject(n, s.b.cfg.Outlier.MaxShare)
}

func countEjected(t *tier, now time.Duration) (n int) {
	for _, c := range t.candidates {
		if c.health.ejected(now) {
			n++
		}
	}
	return n
}

// mayEject returns how many of n replicas may be out of rotation at once. At least one replica always stays in.
func mayEject(n int, share float64) int {
	return min(max(1, int(share*float64(n))), n-1)
}
