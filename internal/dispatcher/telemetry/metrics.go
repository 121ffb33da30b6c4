package telemetry

import (
	"log/slog"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
)

// Metrics is a channel.Observer that exports the metrics of the engine and the ingress. Create it with New.
type Metrics struct {
	hops    *Hops
	trouble *trouble // nil unless Tell was called
	history *History // nil unless Remember was called

	ingress     *prometheus.CounterVec
	ingressSize prometheus.Histogram
	ingressTook prometheus.Histogram
	dispatch    *prometheus.HistogramVec
	attempts    *prometheus.CounterVec
	endings     *prometheus.CounterVec
	failed      *prometheus.CounterVec
	letters     *prometheus.CounterVec
	retries     *prometheus.CounterVec
	steps       prometheus.Histogram
	settle      prometheus.Histogram
	spills      *prometheus.CounterVec
	repeated    prometheus.Counter
	risk        prometheus.Histogram
	unwanted    *prometheus.CounterVec
	keyless     *prometheus.CounterVec
	joined      *prometheus.CounterVec
	tasks       *taskMeters
	types       types
	series      hopSeriesCache
}

var _ channel.RouteObserver = (*Metrics)(nil)

// buckets are the bounds of the latency histograms, from 100 µs (a local call) to 100 s (a slow step).
var buckets = prometheus.ExponentialBucketsRange(0.0001, 100, 19)

// New registers the metrics with r. hops may be nil.
func New(r prometheus.Registerer, hops *Hops) *Metrics {
	m := &Metrics{
		hops:   hops,
		joined: newJoined(),
		tasks:  newTaskMeters(r),
		ingress: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "sidestep_ingress_events_total",
			Help: "Requests at ingress by channel and HTTP status.",
		}, []string{"namespace", "channel", "code"}),
		ingressSize: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name:    "sidestep_ingress_event_bytes",
			Help:    "Size of the bodies accepted at ingress.",
			Buckets: prometheus.ExponentialBuckets(256, 4, 10),
		}),
		ingressTook: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name:    "sidestep_ingress_duration_seconds",
			Help:    "Time from a request's header to its answer: until the event was durable.",
			Buckets: buckets,
		}),
		dispatch: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name:    "kn_eventing_dispatch_duration_seconds",
			Help:    "Duration of attempts to hand an event to a step, a reply address, a dead letter sink or a channel.",
			Buckets: buckets,
			// These two labels, and those from "kn_channel_name" on, match Knative's, so that existing dashboards work.
			ConstLabels: prometheus.Labels{"messaging_operation_name": "send", "messaging_system": "knative"},
		}, []string{
			"namespace", "channel", "leg",
			"kn_channel_name", "kn_channel_namespace", "http_response_status_code", "messaging_destination_name", "cloudevents_type", "url_scheme",
		}),
		attempts: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "sidestep_hops_total",
			Help: "Attempts by how the event had come there (stored, short-circuited, colocated) and what was answered.",
		}, []string{"namespace", "channel", "leg", "travel", "code"}),
		endings: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "sidestep_records_total",
			Help: "Records by what became of them.",
		}, []string{"ending"}),
		failed: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "sidestep_failed_records_total",
			Help: "Records that could not be delivered, by what became of them: dead-lettered (the sink has it), kept (a dead letter in the store), dropped, or set-aside (waiting in a side log).",
		}, []string{"namespace", "channel", "ending"}),
		letters: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "sidestep_dead_letters_total",
			Help: "Events that failed for good, by the step that they failed at, why, and what became of them: dead-lettered (the sink has it), kept (a dead letter in the store) or dropped; and dead letters in the store that were redriven or discarded (dropped by a command).",
		}, []string{"namespace", "channel", "subscription", "reason", "ending"}),
		retries: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "sidestep_retries_total",
			Help: "Attempts after the first, by what for: step, reply, dead-letter.",
		}, []string{"namespace", "channel", "subscription", "leg"}),
		steps: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name:    "sidestep_chain_steps",
			Help:    "Steps run between two durable points.",
			Buckets: []float64{0, 1, 2, 3, 4, 5, 8, 16, 32, 64},
		}),
		settle: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name:    "sidestep_settle_duration_seconds",
			Help:    "Time from the receipt of a record to its settlement.",
			Buckets: buckets,
		}),
		spills: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "sidestep_spills_total",
			Help: "Events that left a chain in its middle, by the channel of the step that they were entering, why, and where they went (store, pod).",
		}, []string{"namespace", "channel", "reason", "to"}),
		repeated: prometheus.NewCounter(prometheus.CounterOpts{
			Name: "sidestep_repeated_steps_total",
			Help: "Steps that may have been run more than once, as a process had died or did not answer.",
		}),
		risk: prometheus.NewHistogram(prometheus.HistogramOpts{
			Name:    "sidestep_work_at_risk_seconds",
			Help:    "Time from the beginning of a chain to its next durable point: what a crash repeats.",
			Buckets: buckets,
		}),
		keyless: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "sidestep_events_without_key_total",
			Help: "Events that a subscription of a PerKey channel got without a partitionkey: they are delivered in any order.",
		}, []string{"namespace", "channel"}),
		unwanted: prometheus.NewCounterVec(prometheus.CounterOpts{
			Name: "sidestep_unwanted_events_total",
			Help: "Events for a Broker that no Trigger wants: they are accepted, and stored nowhere.",
		}, []string{"namespace", "channel"}),
	}
	r.MustRegister(m.ingress, m.ingressSize, m.ingressTook, m.dispatch, m.attempts, m.endings, m.failed, m.letters, m.retries, m.steps, m.settle,
		m.spills, m.repeated, m.risk, m.unwanted, m.keyless, m.joined)
	return m
}

// Tell turns on failure logging to l, until Close. A step is logged when it starts failing, periodically while it fails, and when
// it recovers. Events that fail permanently are logged too. Tell must be called before the first Hop.
func (m *Metrics) Tell(l *slog.Logger) { m.trouble = newTrouble(l) }

// TellLost sets a callback for events that failed permanently and reached no dead letter sink. f is called whenever such events
// are logged, and must not block. TellLost must be called after Tell and before the first Hop.
func (m *Metrics) TellLost(f func(Lost)) { m.trouble.lost = f }

// Remember makes m record delivery attempts in the given History. Call it before the first call to m.Hop.
func (m *Metrics) Remember(h *History) { m.history = h }

// Close logs the failures that have not been logged yet.
func (m *Metrics) Close() {
	if m.trouble != nil {
		m.trouble.close()
	}
}

// Ingress counts a request. channel is "" if the request matched no channel.
func (m *Metrics) Ingress(namespace, channel string, status int, bytes int64, took time.Duration) {
	m.ingress.WithLabelValues(namespace, channel, statusLabel(status)).Inc()
	if status < 300 {
		m.ingressSize.Observe(float64(bytes))
		m.ingressTook.Observe(took.Seconds())
	}
}

// knativeStatus returns the label for an HTTP status. A missing response counts as 500, as it does in dead letters.
func knativeStatus(status int) string {
	if status == 0 {
		status = http.StatusInternalServerError
	}
	return statusLabel(status)
}

func knativeDestination(s *channel.Subscription) string {
	return "subscription:" + s.Name + "." + s.Namespace
}

// scheme returns the url_scheme label: the scheme of the called address. (Knative reports that of the incoming request.)
func scheme(address string) string {
	if strings.HasPrefix(address, "https:") {
		return "https"
	}
	return "http"
}

// statusLabel maps a status to a bounded set of labels, since a step can respond with any number.
func statusLabel(status int) string {
	switch {
	case status == 0:
		return "none" // no answer
	case status < 100 || status >= len(statusLabels):
		return "other"
	}
	return statusLabels[status]
}

// statusLabels are precomputed, because every event needs one.
var statusLabels = func() (all [600]string) {
	for i := range all {
		all[i] = strconv.Itoa(i)
	}
	return all
}()

// Hop implements channel.Observer.
func (m *Metrics) Hop(h *channel.Hop) {
	if h.Task != "" || h.Began != nil {
		m.tasks.hop(h)
	}
	if h.Halt != "" || egress.FoundNoPlace(h.Result) { // no call was made, so there is no attempt to count
		m.remember(h, nil)
		return
	}
	s := m.seriesOf(h)
	s.took.Observe(h.CallTime().Seconds())
	s.attempts.Inc()
	if h.Attempt > 1 && !h.Stores {
		m.retries.WithLabelValues(h.Channel.Namespace, h.Channel.Name, h.Subscription.Name, h.Leg.String()).Inc()
	}
	if h.Spilled != channel.NoSpill {
		m.spill(h)
	}
	if m.trouble != nil {
		m.trouble.hop(h)
	}
	m.remember(h, &s.meter)
}

func (m *Metrics) remember(h *channel.Hop, known *atomic.Pointer[meter]) {
	if m.hops != nil {
		m.hops.hop(h)
	}
	if m.history != nil {
		m.history.hop(h, known)
	}
}

// spill counts an event that could not be passed directly to its next step, and was stored or sent to another pod instead.
func (m *Metrics) spill(h *channel.Hop) {
	to := "store"
	switch {
	case h.Leg == channel.ToStep:
		to = "pod"
	case h.Result.Err != nil:
		return // do not count a failed attempt, because its retry will be counted
	}
	m.spills.WithLabelValues(h.Channel.Namespace, h.Channel.Name, h.Spilled.String(), to).Inc()
}

// Routed implements channel.RouteObserver.
func (m *Metrics) Routed(r *channel.Route) {
	if r.For == "" {
		m.unwanted.WithLabelValues(r.Broker.Namespace, r.Broker.Name).Inc()
	}
	if m.history != nil {
		m.history.routed(r)
	}
}

// End implements channel.Observer.
func (m *Metrics) End(e *channel.End) {
	m.endings.WithLabelValues(e.Ending.String()).Inc()
	if e.Ending == channel.SetAside || failureIndex(e.Ending) >= 0 {
		namespace, name, _ := strings.Cut(e.Log, "/")
		m.failed.WithLabelValues(namespace, name, e.Ending.String()).Inc()
	}
	if e.KeyMissing {
		namespace, name, _ := strings.Cut(e.Log, "/")
		m.keyless.WithLabelValues(namespace, name).Inc()
	}
	if e.Cause != "" && e.Subscription != nil {
		m.letters.WithLabelValues(e.Channel.Namespace, e.Channel.Name, e.Subscription.Name, string(e.Cause), e.Ending.String()).Inc()
	}
	if m.history != nil {
		m.history.ended(e)
	}
	if e.Ending == channel.Redriven || e.Ending == channel.Replayed || e.Ending == channel.Discarded || e.Ending == channel.Unretained {
		return // skip the metrics below, which apply only to the delivery of a record
	}
	m.steps.Observe(float64(e.Steps))
	m.settle.Observe(e.Took.Seconds())
	if e.Again > 0 {
		m.repeated.Add(float64(e.Again))
	}
	if e.Risk > 0 {
		m.risk.Observe(e.Risk.Seconds())
	}
	if m.trouble != nil {
		m.trouble.end(e)
	}
}

// Ended returns how many records were received and acked, with any outcome.
func (m *Metrics) Ended() (n float64) {
	r := prometheus.NewRegistry()
	r.MustRegister(m.endings)
	families, err := r.Gather()
	if err != nil {
		return 0
	}
	for _, f := range families {
		for _, one := range f.GetMetric() {
			if ending := one.GetLabel()[0].GetValue(); slices.Contains(ackedEndings, ending) {
				n += one.GetCounter().GetValue()
			}
		}
	}
	return n
}

// ackedEndings are the outcomes in which a record is acked, and so is not redelivered.
var ackedEndings = []string{
	channel.Completed.String(), channel.Replied.String(), channel.DeadLettered.String(), channel.Dropped.String(),
	channel.Spilled.String(), channel.SetAside.String(), channel.Kept.String(), channel.Cancelled.String(), channel.Repeated.String(),
}
