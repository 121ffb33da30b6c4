package telemetry

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/internal/base/panics"
)

// SubscriptionMetrics exports per-subscription metrics such as lag and dead letters. It queries the backend on each scrape, and
// once a minute for the History:
//
//	scrape --> Collect requests a refresh --> Run calls Dispatcher.Statuses --> Collect exports the latest result
type SubscriptionMetrics struct {
	d       *channel.Dispatcher
	history *History
	ask     chan struct{} // requests a refresh; capacity 1
	running atomic.Bool

	mu    sync.Mutex
	known []channel.Status
	at    time.Time
	next  chan struct{} // closed when the next refresh ends
}

const (
	// standingsFresh is how long scrapes reuse a cached result.
	standingsFresh = 3 * time.Second
	// standingsWait is how long a scrape waits for fresh values from the backend. If they take longer, as with thousands of
	// subscriptions, the scrape reports the cached values.
	standingsWait = 3 * time.Second
	// standingsTimeout limits one refresh.
	standingsTimeout = time.Minute
	// The slower the backend answers, the less often Run queries it. After a query that took 2 s, Run starts the next one at least 8 s
	// later (standingsRest). If Prometheus does not scrape, Run waits another 100 s (historyRest). That extra wait is at least 1 min.
	standingsRest = 4
	historyRest   = 50
)

var bySubscription = []string{"namespace", "channel", "subscription"}

func describe(name, help string) *prometheus.Desc {
	return prometheus.NewDesc("sidestep_subscription_"+name, help+" All dispatchers tell the same: use max, not sum.", bySubscription, nil)
}

var (
	lagRecords  = describe("lag_records", "Events that the subscription has yet to settle, those that wait for their next attempt included.")
	oldestAge   = describe("oldest_seconds", "For how long the oldest event has been due at the step, through all its attempts; 0 if there is none.")
	waitingNow  = describe("waiting_records", "Events that wait in side logs for their next attempt.")
	laterNow    = describe("later_records", "Events that say themselves that they are to be delivered later; they are no part of the lag.")
	keptLetters = describe("dead_letters", "Dead letters in the store, as the step has no dead letter sink.")
	roomUsed    = describe("letter_room_used", "Part of the room for dead letters in the store that is used. At 1 the subscription is paused.")
	pausedNow   = describe("paused", "1 while the subscription is paused.")
	stalledNow  = prometheus.NewDesc("sidestep_subscription_stalled",
		"1 while events are due and the step has room, but this dispatcher has received none for a minute.", bySubscription, nil)
	waitingRuns = prometheus.NewDesc("sidestep_subscription_waiting_runs",
		"Runs that wait for a late answer or in a join; they are no part of the lag. Only the dispatcher that leads the join counts them: use max or sum.",
		[]string{"namespace", "channel", "subscription", "reason"}, nil)
)

// NewSubscriptionMetrics registers the metrics. Run keeps them up to date.
func NewSubscriptionMetrics(reg prometheus.Registerer, d *channel.Dispatcher, h *History) *SubscriptionMetrics {
	s := &SubscriptionMetrics{d: d, history: h, ask: make(chan struct{}, 1), next: make(chan struct{})}
	reg.MustRegister(s)
	return s
}

// Run queries the backend on each scrape and once a minute, until ctx ends.
func (s *SubscriptionMetrics) Run(ctx context.Context) {
	s.running.Store(true)
	defer s.running.Store(false)
	for took := time.Duration(0); ; {
		select {
		case <-ctx.Done():
			return
		case <-s.ask:
		case <-time.After(max(time.Minute, historyRest*took)):
		}
		began := time.Now()
		limited, cancel := context.WithTimeout(ctx, standingsTimeout)
		known, err := s.d.Statuses(limited, func(_ *channel.Channel, sub *channel.Subscription) bool { return sub != nil })
		cancel()
		s.mu.Lock()
		if err == nil {
			s.known, s.at = known, time.Now()
		}
		close(s.next)
		s.next = make(chan struct{})
		s.mu.Unlock()
		if err == nil {
			s.history.lags(known, time.Now())
		}
		took = time.Since(began)
		select {
		case <-ctx.Done():
			return
		case <-time.After(standingsRest * took):
		}
	}
}

// Describe implements prometheus.Collector.
func (s *SubscriptionMetrics) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{lagRecords, oldestAge, waitingNow, laterNow, keptLetters, roomUsed, pausedNow, stalledNow, waitingRuns} {
		ch <- d
	}
}

// Collect implements prometheus.Collector.
func (s *SubscriptionMetrics) Collect(ch chan<- prometheus.Metric) {
	for _, st := range s.latest() {
		if st.Unknown != nil {
			continue
		}
		tell := func(d *prometheus.Desc, value float64) {
			ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, value, st.Channel.Namespace, st.Channel.Name, st.Subscription.Name)
		}
		age := 0.0
		if !st.Unsettled.Oldest.IsZero() {
			age = max(0, time.Since(st.Unsettled.Oldest).Seconds())
		}
		tell(lagRecords, float64(st.Unsettled.Records))
		tell(oldestAge, age)
		tell(waitingNow, float64(st.Waiting))
		tell(laterNow, float64(st.Later))
		tell(keptLetters, float64(st.Kept.Records))
		tell(roomUsed, st.State.DeadLetterFill)
		tell(pausedNow, oneIf(func() bool { return isPaused(&st) })())
		tell(stalledNow, oneIf(func() bool { return st.Stalled != nil })())
		tellWaiting := func(reason string, n int64) {
			ch <- prometheus.MustNewConstMetric(waitingRuns, prometheus.GaugeValue, float64(n), st.Channel.Namespace, st.Channel.Name, st.Subscription.Name, reason)
		}
		if st.Unanswered > 0 || st.Subscription.AnswersWithin > 0 {
			tellWaiting("answer", st.Unanswered)
		}
		if st.Limited > 0 {
			tellWaiting("limit", st.Limited)
		}
		if st.Unjoined > 0 {
			tellWaiting("join", st.Unjoined)
		}
	}
}

// isPaused reports whether a subscription is paused: by an operator, by reaching its dead letter limit, or by a panic.
func isPaused(st *channel.Status) bool {
	var full *channel.DeadLettersError
	return st.Subscription.Paused || errors.As(st.State.Err, &full) || errors.Is(st.State.Err, panics.ErrInternal)
}

// latest returns the cached statuses. If they are stale, it first waits up to standingsWait for a refresh.
func (s *SubscriptionMetrics) latest() []channel.Status {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.running.Load() || time.Since(s.at) < standingsFresh {
		return s.known
	}
	next := s.next
	s.mu.Unlock()
	select {
	case s.ask <- struct{}{}:
	default:
	}
	select {
	case <-next:
	case <-time.After(standingsWait):
	}
	s.mu.Lock()
	return s.known
}

// Waiting returns the cached number of unacked events of all unpaused subscriptions, not counting events that wait for a retry.
// It returns -1 if the cache is older than maxAge. It also starts a refresh in the background.
func (s *SubscriptionMetrics) Waiting(maxAge time.Duration) (events int64) {
	select {
	case s.ask <- struct{}{}:
	default:
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if time.Since(s.at) > maxAge {
		return -1
	}
	unknown := 0
	for i := range s.known {
		switch st := &s.known[i]; {
		case st.Unknown != nil:
			unknown++
		case !isPaused(st):
			events += max(0, st.Unsettled.Records-st.Waiting)
		}
	}
	if 2*unknown > len(s.known) {
		return -1 // report "unknown": most counts are missing, as when a broker is down
	}
	return events
}
