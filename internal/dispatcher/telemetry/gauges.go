package telemetry

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/internal/base/budget"
	"github.com/sidestep-dev/sidestep/internal/base/disk"
	"github.com/sidestep-dev/sidestep/internal/base/panics"
)

// Gauges registers the metrics of the process, the dispatcher and its memory budget. They are computed at each scrape.
func Gauges(reg prometheus.Registerer, d *channel.Dispatcher, b *budget.Budget) {
	gauge := gauges(reg)
	reg.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	gauge("sidestep_records_in_flight", "Records received and not yet settled.", func() float64 {
		n, _ := d.Totals()
		return float64(n)
	})
	gauge("sidestep_records_parked", "Records in flight that wait for a dead letter sink or for the backend.",
		func() float64 {
			_, n := d.Totals()
			return float64(n)
		})
	gauge("sidestep_runs_waiting_to_compute", "Runs of workflows that wait for their turn to compute.", func() float64 {
		n, _ := d.RunsHeldUp()
		return float64(n)
	})
	gauge("sidestep_runs_waiting_for_memory", "Runs of workflows that wait for room in their share of the budget.", func() float64 {
		_, n := d.RunsHeldUp()
		return float64(n)
	})
	counter(reg, "sidestep_runs_recovered_total", "Times that a run of a workflow has gone on from the stored results of its calls.", func() uint64 {
		n, _ := d.CallLogCounts()
		return n
	})
	counter(reg, "sidestep_runs_without_call_log_total", "Times that a run has worked although the backend refuses to store its results.", func() uint64 {
		_, n := d.CallLogCounts()
		return n
	})
	gauge("sidestep_budget_used_bytes", "Bytes of events in memory that are charged to the budget.",
		func() float64 { return float64(b.Used()) })
	gauge("sidestep_budget_bytes", "The byte budget.",
		func() float64 { return float64(b.Total()) })
	disk := disk.NewSpool("")
	if d.Claims != nil {
		disk = d.Claims.Spool()
	}
	gauge("sidestep_spool_used_bytes", "Bytes of large data on the dispatcher's own disk.", func() float64 { return float64(disk.Used()) })
	gauge("sidestep_spool_bytes", "The disk budget, or a quarter of the free disk if that is less.", func() float64 { return float64(disk.Room()) })
	counter(reg, "sidestep_spool_misses_total", "Times that large data took the slower way through the payload store, as the disk budget or the disk was full or missing.", disk.Misses)
	gauge("sidestep_backend_full", "1 while a backend takes no events from outside for one channel or more.",
		oneIf(func() bool { return d.Full() > 0 }))
	reg.MustRegister(NewInternalErrors())
	if calls := d.Calls(); calls != nil {
		gauge("sidestep_callers_waiting", "Requests that wait for the answer of a flow.", func() float64 {
			n, _ := calls.Counts()
			return float64(n)
		})
		counter(reg, "sidestep_callers_turned_away_total", "Requests that could not wait for an answer, as too many others did.", func() uint64 {
			_, n := calls.Counts()
			return n
		})
		counter(reg, "sidestep_answers_lost_total", "Answers of flows that the payload store did not take for their callers.", d.AnswersLost)
	}
	gauge("sidestep_history_backlog_bytes", "About how many bytes of entries wait in the backend for history's database.", func() float64 {
		return float64(d.HistoryCounts().Backlog)
	})
	gauge("sidestep_history_backlog_limit_bytes", "The backlog beyond which history has a gap.", func() float64 {
		return float64(d.HistoryCounts().BacklogLimit)
	})
	counter(reg, "sidestep_history_entries_lost_total", "Entries that are missing in history.", func() uint64 { return d.HistoryCounts().EntriesLost })
	counter(reg, "sidestep_history_write_errors_total", "Batches that history's database did not take. They are written again.", func() uint64 {
		return d.HistoryCounts().WriteErrors
	})
	counter(reg, "sidestep_lifecycle_events_lost_total", "Lifecycle events of workflows that will not reach their sinks.", func() uint64 {
		return d.HistoryCounts().LifecycleEventsLost
	})
}

func counter(reg prometheus.Registerer, name, help string, value func() uint64) {
	reg.MustRegister(prometheus.NewCounterFunc(prometheus.CounterOpts{Name: name, Help: help}, func() float64 { return float64(value()) }))
}

// Backends registers gauges for logs that are moving between backends and for unreachable backends. Each scrape runs the callbacks.
func Backends(reg prometheus.Registerer, moving func() int, unreachable func() bool) {
	gauge := gauges(reg)
	gauge("sidestep_logs_moving", "Logs on their way from one backend to another.", func() float64 { return float64(moving()) })
	gauge("sidestep_backend_unreachable", "1 while a backend does not answer, or the configuration names one that cannot be opened.",
		oneIf(unreachable))
}

// Direct registers a gauge of the steps that are called directly, bypassing Knative's ingress gateway.
func Direct(reg prometheus.Registerer, steps func() int) {
	gauges(reg)("sidestep_direct_steps", "Knative Services that are steps and are called without the ingress' gateway.",
		func() float64 { return float64(steps()) })
}

func gauges(reg prometheus.Registerer) func(name, help string, value func() float64) {
	return func(name, help string, value func() float64) {
		reg.MustRegister(prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, value))
	}
}

func oneIf(f func() bool) func() float64 {
	return func() float64 {
		if f() {
			return 1
		}
		return 0
	}
}

// NewInternalErrors returns the counter of recovered panics. The caller registers it.
func NewInternalErrors() prometheus.Collector {
	return prometheus.NewCounterFunc(
		prometheus.CounterOpts{Name: "sidestep_internal_errors_total", Help: "Panics that were contained: each is a bug in Sidestep."},
		func() float64 { return float64(panics.Count()) })
}

// NewDiscarded returns the counter of stored records that were discarded. The caller registers it.
func NewDiscarded() prometheus.Counter {
	return prometheus.NewCounter(prometheus.CounterOpts{
		Name: "sidestep_records_discarded_total",
		Help: "Records left in channels and subscriptions that were removed, when their time to drain was over.",
	})
}
