package telemetry

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/join"
)

var (
	joinKeys = prometheus.NewDesc("sidestep_join_waiting_keys",
		"Keys of which some parts have come. Only the dispatcher that leads the join reports it.", bySubscription, nil)
	joinNext = prometheus.NewDesc("sidestep_join_next_timeout_seconds",
		"Time until the first wait of the join ends, while keys wait. Only the dispatcher that leads the join reports it.", bySubscription, nil)
)

func newJoined() *prometheus.CounterVec {
	return prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "sidestep_joins_total",
		Help: "Waits of joins that have ended, by why: complete, timed-out, late (parts after their join had ended), full, edited (parts that a Trigger no longer joins), released or dropped (by a command).",
	}, []string{"namespace", "channel", "subscription", "ending"})
}

var _ channel.JoinObserver = (*Metrics)(nil)

// Joined implements channel.JoinObserver.
func (m *Metrics) Joined(c *channel.Channel, s *channel.Subscription, why join.Reason) {
	m.joined.WithLabelValues(c.Namespace, c.Name, s.Name, why.String()).Inc()
}

// Joins registers the gauges of joins. Each dispatcher reports only the joins that it leads.
func Joins(r prometheus.Registerer, d *channel.Dispatcher) { r.MustRegister(joinGauges{d}) }

type joinGauges struct{ d *channel.Dispatcher }

// Describe implements prometheus.Collector.
func (joinGauges) Describe(ch chan<- *prometheus.Desc) {
	ch <- joinKeys
	ch <- joinNext
}

// Collect implements prometheus.Collector.
func (g joinGauges) Collect(ch chan<- prometheus.Metric) {
	for _, j := range g.d.Joins(func(*channel.Channel, *channel.Subscription) bool { return true }) {
		if !j.Leads {
			continue
		}
		labels := []string{j.Host.Channel.Namespace, j.Host.Channel.Name, j.Host.Name}
		ch <- prometheus.MustNewConstMetric(joinKeys, prometheus.GaugeValue, float64(j.Keys), labels...)
		if j.Keys > 0 {
			ch <- prometheus.MustNewConstMetric(joinNext, prometheus.GaugeValue, max(0, time.Until(j.Next).Seconds()), labels...)
		}
	}
}
