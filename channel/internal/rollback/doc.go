// Package rollback takes stored events back to a release without side logs. They move to new logs: in the channel's own log its
// other subscriptions would get them again.
package rollback
