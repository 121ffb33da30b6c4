package telemetry

import (
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/sidestep-dev/sidestep/internal/stream"
)

// StreamMetrics is a collector of the sources' and sinks' status, which the function returns by channel.
type StreamMetrics func() map[string]stream.Status

var (
	streamProblem = prometheus.NewDesc("sidestep_stream_problem",
		"1 while a source or sink waits.", []string{"namespace", "channel", "reason"}, nil)
	streamLag = prometheus.NewDesc("sidestep_stream_lag_records",
		"Records in a source's topics or stream that it has not committed.", []string{"namespace", "channel"}, nil)
	streamRecords = prometheus.NewDesc("sidestep_stream_records_total",
		"Records of a source or sink, by result: passed, invalid, or expired unread.", []string{"namespace", "channel", "result"}, nil)
	streamHeadersOmitted = prometheus.NewDesc("sidestep_stream_headers_omitted_total",
		"Records that a source has stored without some of their headers.", []string{"namespace", "channel"}, nil)
)

// Describe implements prometheus.Collector.
func (StreamMetrics) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{streamProblem, streamLag, streamRecords, streamHeadersOmitted} {
		ch <- d
	}
}

// Collect implements prometheus.Collector.
func (m StreamMetrics) Collect(ch chan<- prometheus.Metric) {
	for key, s := range m() {
		namespace, name, _ := strings.Cut(key, "/")
		if s.Problem.Reason != "" {
			ch <- prometheus.MustNewConstMetric(streamProblem, prometheus.GaugeValue, 1, namespace, name, string(s.Problem.Reason))
		}
		if s.Lag != nil {
			ch <- prometheus.MustNewConstMetric(streamLag, prometheus.GaugeValue, float64(*s.Lag), namespace, name)
		}
		for result, n := range map[string]int64{"passed": s.Records, "invalid": s.Invalid, "expired": s.Expired} {
			ch <- prometheus.MustNewConstMetric(streamRecords, prometheus.CounterValue, float64(n), namespace, name, result)
		}
		ch <- prometheus.MustNewConstMetric(streamHeadersOmitted, prometheus.CounterValue, float64(s.HeadersOmitted), namespace, name)
	}
}
