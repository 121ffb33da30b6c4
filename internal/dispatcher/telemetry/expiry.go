package telemetry

import "github.com/prometheus/client_golang/prometheus"

// Expiry registers metrics for two retention problems: the broker deletes events before they are delivered (as Kafka does by
// age), or it cannot delete events that have been delivered.
func Expiry(reg prometheus.Registerer, logs func() int, records func() int64, growing func() int) {
	gauges(reg)("sidestep_logs_expiring", "Logs whose broker could remove accepted events before they are delivered: the log says which, and what to set.",
		func() float64 { return float64(logs()) })
	gauges(reg)("sidestep_logs_growing", "Logs whose delivered events cannot be removed, and fill the broker's disk: the log says why.",
		func() float64 { return float64(growing()) })
	reg.MustRegister(prometheus.NewCounterFunc(prometheus.CounterOpts{
		Name: "sidestep_records_expired_total",
		Help: "Accepted events that a broker removed before they were delivered.",
	}, func() float64 { return float64(records()) }))
}
