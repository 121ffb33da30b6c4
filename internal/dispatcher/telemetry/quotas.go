package telemetry

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/sidestep-dev/sidestep/channel"
)

// Quotas registers the metric that shows which namespaces have exceeded a storage quota.
func Quotas(reg prometheus.Registerer, d *channel.Dispatcher) { reg.MustRegister(quotas{d}) }

type quotas struct{ d *channel.Dispatcher }

var quotaExceeded = prometheus.NewDesc("sidestep_quota_exceeded",
	"1 for each namespace that gets no new events from outside, as its quota for the log or for payloads is used up.",
	[]string{"namespace", "quota"}, nil)

func (quotas) Describe(ch chan<- *prometheus.Desc) { ch <- quotaExceeded }

func (q quotas) Collect(ch chan<- prometheus.Metric) {
	seen := make(map[channel.Spent]bool) // deduplicate: a log that is being moved exists on two backends
	for _, s := range q.d.Spent() {
		if seen[s] {
			continue
		}
		seen[s] = true
		what := "log"
		if s.Payloads {
			what = "payloads"
		}
		ch <- prometheus.MustNewConstMetric(quotaExceeded, prometheus.GaugeValue, 1, s.Namespace, what)
	}
}
