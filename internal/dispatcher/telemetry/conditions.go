package telemetry

import (
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/sidestep-dev/sidestep/internal/dispatcher/tables"
)

// ConditionMetrics is a collector of the Conditions that the function returns.
type ConditionMetrics func() tables.Conditions

var (
	channelNotReady = prometheus.NewDesc("sidestep_channel_not_ready",
		"1 for each channel on a cluster that is not ready.", []string{"namespace", "channel", "reason"}, nil)
	editRefused = prometheus.NewDesc("sidestep_edit_refused",
		"1 while an edit of the channel's flow is not in effect. Without a channel, the edit is of the files or of config-sidestep.",
		[]string{"namespace", "channel"}, nil)
)

// Describe implements prometheus.Collector.
func (ConditionMetrics) Describe(ch chan<- *prometheus.Desc) {
	ch <- channelNotReady
	ch <- editRefused
}

// Collect implements prometheus.Collector.
func (m ConditionMetrics) Collect(ch chan<- prometheus.Metric) {
	all := m()
	if all.EditRefused != "" {
		ch <- prometheus.MustNewConstMetric(editRefused, prometheus.GaugeValue, 1, "", "")
	}
	for key, c := range all.Channels {
		namespace, name, _ := strings.Cut(key, "/")
		if c.NotReady != "" {
			ch <- prometheus.MustNewConstMetric(channelNotReady, prometheus.GaugeValue, 1, namespace, name, c.Reason)
		}
		if c.EditRefused != "" {
			ch <- prometheus.MustNewConstMetric(editRefused, prometheus.GaugeValue, 1, namespace, name)
		}
	}
}
