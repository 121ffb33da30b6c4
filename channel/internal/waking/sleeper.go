package waking

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/sidestep-dev/sidestep/channel/flow"
)

const (
	// idleAfter is the idle time after which we assume that a server has scaled to zero, if it is not a Knative Service whose pods we can
	// see. It is also the minimum time between attempts to wake a server that does not start.
	idleAfter = time.Minute
	// usualStart is the assumed startup time until a start has been measured. margin is added to the assumed or measured time.
	usualStart, margin = 10 * time.Second, time.Second
	// minColdStart is the shortest wait that counts as a cold start.
	minColdStart = 100 * time.Millisecond
	// readinessLag is how long a pod may take calls before Kubernetes lists it as ready, because the activator probes pods directly.
	readinessLag = 10 * time.Second
)

// Counts holds the metrics of one server that can scale to zero.
type Counts struct {
	Namespace, Host string
	// Unused counts the wake-ups after which this process did not call the server.
	Wakings, Failed, Unused, ColdStarts int64
	// Waited is the total time that calls spent waiting for cold starts.
	Waited time.Duration
}

type sleeperKey struct{ namespace, host, path string }

// sleeper is a server that can scale to zero. Waker.mu guards it.
type sleeper struct {
	sleeperKey
	scale  flow.Scale // zero unless it is a Knative Service
	starts samples

	calls    int       // calls in flight
	waking   bool      // a wake-up request is in flight
	asked    time.Time // when a wake-up or a call triggered the current startup; zero once the server is ready
	ready    time.Time // when its last start ended
	answered time.Time // when it last answered
	unusedAt time.Time // the last wake-up counts as unused if no call begins by this time; zero after a call
	counts   Counts
}

// samples holds the latest few measurements of a duration.
type samples []time.Duration

func (s *samples) add(d time.Duration) {
	const kept = 8
	*s = append(slices.Delete(*s, 0, len(*s)/kept), d)
}

func (s *samples) least() time.Duration {
	if len(*s) == 0 {
		return 0
	}
	return slices.Min(*s)
}

// lead returns how far ahead of an event the server should be woken. It errs on the side of waking too early.
func (s *sleeper) lead() time.Duration {
	if len(s.starts) == 0 {
		return usualStart + margin
	}
	return slices.Max(s.starts)*5/4 + margin
}

// atZero reports whether a Knative Service has no pod at all.
func (s *sleeper) atZero() bool { return s.scale.Asleep > 0 && s.scale.Awake == 0 }

func (s *sleeper) isStarting(now time.Time) bool {
	return s.waking || now.Sub(s.asked) < max(idleAfter, s.lead())
}

// readyIn returns an optimistic estimate of the time until the server can take a call. The result may be negative.
func (s *sleeper) readyIn(now time.Time) time.Duration {
	// Measured startup times are too long, because a pod takes calls before Kubernetes lists it as ready. Without this correction we would
	// overestimate the wait here, and wake the following steps too late.
	start := s.starts.least() - readinessLag
	switch {
	case !s.atZero():
		return 0
	case s.isStarting(now):
		return start - now.Sub(s.asked)
	}
	return start
}

func (s *sleeper) needsWaking(now time.Time) bool {
	switch {
	case s.scale.NoWake, s.isStarting(now), s.calls > 0 && s.scale.Awake == 0:
		return false
	case s.scale.Host != "":
		return s.scale.Asleep > 0
	}
	return now.Sub(s.answered) >= idleAfter
}

func (s *sleeper) setScale(scale flow.Scale, now time.Time) {
	if scale.Asleep < s.scale.Asleep {
		if s.ready = now; scale.Asleep == 0 {
			s.started(now)
		}
	}
	if scale.Awake < s.scale.Awake {
		s.answered = time.Time{} // the pod that answered is gone
	}
	s.scale = scale
}

func (s *sleeper) started(now time.Time) {
	if !s.asked.IsZero() && (s.isStarting(now) || s.calls > 0) { // measure only the startups that this process triggered
		s.starts.add(now.Sub(s.asked))
	}
	s.ready, s.asked = now, time.Time{}
}

func (s *sleeper) countUnused(now time.Time) {
	if !s.unusedAt.IsZero() && !now.Before(s.unusedAt) {
		s.counts.Unused, s.unusedAt = s.counts.Unused+1, time.Time{}
	}
}

func (s *sleeper) callBegins(now time.Time) {
	if s.countUnused(now); s.atZero() && s.calls == 0 && !s.isStarting(now) {
		s.asked = now
	}
	s.calls, s.unusedAt = s.calls+1, time.Time{}
}

// callEnded returns how much of a call was spent waiting for a pod. "usual" is the duration of a warm call, if known.
func (s *sleeper) callEnded(began time.Time, took, usual time.Duration, succeeded bool) (waited time.Duration) {
	ended := began.Add(took)
	switch sinceAnswer := began.Sub(s.answered); {
	case sinceAnswer >= 0 && sinceAnswer < readinessLag && s.atZero():
	case s.atZero(), s.waking && s.scale.Host == "":
		waited = took - usual
	case s.ready.After(began):
		waited = min(s.ready.Sub(began), took-usual)
	}
	if succeeded {
		s.answered = ended
	}
	if waited < minColdStart {
		return 0
	}
	s.counts.ColdStarts, s.counts.Waited = s.counts.ColdStarts+1, s.counts.Waited+waited
	return waited
}

// Counts returns the metrics of each server that can scale to zero.
func (w *Waker) Counts() []Counts {
	w.mu.Lock()
	defer w.mu.Unlock()
	sums := map[sleeperKey]Counts{} // a host has one sleeper for each wake path
	for _, s := range w.graph.Load().sleepers {
		s.countUnused(time.Now())
		k := sleeperKey{namespace: s.namespace, host: s.host}
		a, b := sums[k], s.counts
		sums[k] = Counts{k.namespace, k.host, a.Wakings + b.Wakings, a.Failed + b.Failed, a.Unused + b.Unused, a.ColdStarts + b.ColdStarts, a.Waited + b.Waited}
	}
	return slices.SortedFunc(maps.Values(sums), func(a, b Counts) int { return cmp.Compare(a.Host, b.Host) })
}
