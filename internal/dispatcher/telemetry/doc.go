// Package telemetry turns the reports of the engine and ingress into Prometheus metrics, a stream
// of hops for watchers, and lines in the log about trouble.
//
//	channel.Dispatcher -- Hop, End --> Observer --+--> counters, histograms --> /metrics
//	ingress.Handler  --- Observe ---------------->+
//	                                              +--> Hops --> /debug/hops (only while watched)
//	                                              +--> History --> /api/v1/events, /api/v1/activity
//	                                              +--> trouble --> the log: failures, and their end
//
// Labels are bounded by the table: namespace, channel, subscription and task names, never ids, URLs or
// error texts of events.
//
// # Decisions
//
//   - The History is in memory and is lost with the process: it shows the latest events, without a
//     database. Hops are encoded into chunks that are written once, so they make no garbage and
//     readers block nobody.
//   - Whether an event is remembered for longer is decided when its hops leave the recent ones: by then a later
//     failure is known. Sampling goes by trace or id, so all dispatchers keep the same events.
package telemetry
