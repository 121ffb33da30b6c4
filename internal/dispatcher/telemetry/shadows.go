package telemetry

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/sidestep-dev/sidestep/channel"
)

var shadowEvents = prometheus.NewDesc("sidestep_shadow_events_total",
	"Events of a step that has a shadow, by how that one's answer compares: same, different, failed, or skipped for want of room. It begins anew with each shadow.",
	[]string{"namespace", "channel", "subscription", "outcome"}, nil)

// Shadows registers the metric that compares d's steps with their shadow services.
func Shadows(reg prometheus.Registerer, d *channel.Dispatcher) { reg.MustRegister(shadows{d}) }

type shadows struct{ d *channel.Dispatcher }

// Describe implements prometheus.Collector.
func (shadows) Describe(ch chan<- *prometheus.Desc) { ch <- shadowEvents }

// Collect implements prometheus.Collector.
func (s shadows) Collect(ch chan<- prometheus.Metric) {
	for _, one := range s.d.Shadows() {
		n := one.Report.Counts()
		for outcome, events := range map[string]int64{"same": n.Same, "different": n.Different, "failed": n.Failed, "skipped": n.Skipped} {
			ch <- prometheus.MustNewConstMetric(shadowEvents, prometheus.CounterValue, float64(events),
				one.Channel.Namespace, one.Channel.Name, one.Subscription.Name, outcome)
		}
	}
}
