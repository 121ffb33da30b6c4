package telemetry

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/sidestep-dev/sidestep/channel"
)

var (
	wakingLabels = []string{"namespace", "host"}
	wakingDescs  = [...]*prometheus.Desc{
		prometheus.NewDesc("sidestep_wakings_total", "Times that a sleeping step was woken ahead of an event.", wakingLabels, nil),
		prometheus.NewDesc("sidestep_wakings_failed_total", "Wakings whose request was refused or got no answer.", wakingLabels, nil),
		prometheus.NewDesc("sidestep_wakings_unused_total", "Wakings that no call from the same dispatcher followed.", wakingLabels, nil),
		prometheus.NewDesc("sidestep_cold_starts_total", "Calls that waited for a pod of their step to start.", wakingLabels, nil),
		prometheus.NewDesc("sidestep_cold_start_seconds_total", "Time that calls waited for a pod of their step to start.", wakingLabels, nil),
	}
)

// Wakings registers the metrics of d's steps that scale to zero.
func Wakings(reg prometheus.Registerer, d *channel.Dispatcher) { reg.MustRegister(wakings{d}) }

type wakings struct{ d *channel.Dispatcher }

// Describe implements prometheus.Collector.
func (wakings) Describe(ch chan<- *prometheus.Desc) {
	for _, desc := range wakingDescs {
		ch <- desc
	}
}

// Collect implements prometheus.Collector.
func (w wakings) Collect(ch chan<- prometheus.Metric) {
	for _, c := range w.d.Wakings() {
		for i, n := range [...]float64{float64(c.Wakings), float64(c.Failed), float64(c.Unused), float64(c.ColdStarts), c.Waited.Seconds()} {
			ch <- prometheus.MustNewConstMetric(wakingDescs[i], prometheus.CounterValue, n, c.Namespace, c.Host)
		}
	}
}
