// Package telemetry turns reports from the engine and the ingress into Prometheus metrics, OpenTelemetry spans (tracer.go), a
// live stream and an in-memory history of hops, and log lines about failing steps. A hop is one attempt to deliver or store an
// event.
//
//	channel.Dispatcher -- Hop, End --> Observer --+--> counters, histograms --> /metrics
//	ingress.Handler  --- Observe ---------------->+
//	                                              +--> Hops --> /debug/hops (only while a client is connected)
//	                                              +--> History --> /api/v1/events, /api/v1/activity
//	                                              +--> trouble --> log lines about failures and recoveries
//
// Labels hold namespace, channel, subscription and task names, so the configuration bounds their cardinality. They never hold
// event IDs, URLs or error texts.
//
// # Decisions
//
//   - The History shows the latest events without a database, so it is lost when the process exits. Hops are encoded into
//     append-only chunks, so they create no garbage and readers do not block writers.
//   - The History keeps failed and slow events for longer, plus a sample of the others. It picks them only when their hops are about to
//     be evicted, because an event that starts well may fail later. It samples by trace ID or event ID, so all dispatchers keep the
//     same events.
package telemetry
