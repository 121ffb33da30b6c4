// Package filter matches events against the filters of a Broker's Triggers.
//
//	Spec --New--> Filter --.
//	Spec --New--> Filter ---+--NewIndex--> Index --Match(event)--> matching Filters
//	Spec --New--> Filter --'
//
// Like Knative's Triggers, a Spec supports the dialects of the CloudEvents Subscriptions API (exact, prefix, suffix, all, any,
// not and cesql) and the older filter.attributes. A Filter is a compiled Spec, and is immutable. An Index evaluates only the
// Filters that can match an event's type and source, however many others there are.
package filter
