package backend

import (
	"context"
	"errors"
	"fmt"
	"strings"
)

// A side log is an extra log for one group's waiting events or dead letters. In the main log, these would hold up later records,
// and every other group would receive them too.
//
//	default/greet-0                         the log of a channel
//	default/greet-0//<group>/retry-1m       a side log for events that wait for a retry
//	default/greet-0//<group>/dead-letters   a side log for dead letters
//
// To its users a side log is a log like any other, except that it is deleted with its log or group.

// SideKeeper is a Backend that supports side logs. The interface is optional. Without it, an event that has to wait, as for a retry, stays
// unacked in its main log. There it counts against the subscriber's limit of unacked records (Options.Window).
//
// DeleteLog and DeleteGroup also delete the associated side logs. Creating a side log of a missing log fails with ErrNotFound.
//
// The group named in a side log's name receives every record of that side log. This includes records that another process publishes between
// EnsureLog and EnsureGroup.
type SideKeeper interface {
	Backend
	// SideLogs queries the broker for the names of all side logs, in any order. It returns errors.ErrUnsupported if the backend
	// wraps another backend that does not support side logs.
	SideLogs(ctx context.Context) ([]string, error)
}

// SideFinder is a SideKeeper that finds the side logs of some logs without listing all others.
type SideFinder interface {
	SideKeeper
	// SideLogsOf returns the side logs of the given logs, querying only the backends that may hold them. On error it also returns
	// the partial result, which is nil if no backend answered.
	SideLogsOf(ctx context.Context, logs []string) ([]string, error)
}

// SideLogsOf returns the side logs of the given logs, and perhaps others. It returns errors.ErrUnsupported if the backend has no
// support for side logs.
func SideLogsOf(ctx context.Context, a Admin, logs ...string) ([]string, error) {
	switch a := a.(type) {
	case SideFinder:
		return a.SideLogsOf(ctx, logs)
	case SideKeeper:
		return a.SideLogs(ctx)
	}
	return nil, errors.ErrUnsupported
}

// Position locates a record in its log. The zero value precedes all records.
type Position struct {
	Incarnation Incarnation
	Partition   int32
	Offset      uint64
}

// Previous returns the position just before p. Pass it to Browse to include the record at p.
func (p Position) Previous() Position {
	if p.Offset == 0 {
		return Position{}
	}
	p.Offset--
	return p
}

// Position returns the record's position in its log.
func (d *Delivery) Position() Position { return Position{d.Incarnation, d.Partition, d.Offset} }

// Browser is a SideKeeper that can read side logs without consuming them. The interface is optional: without it, a reader has to
// receive all records and then return them to the broker.
type Browser interface {
	SideKeeper
	// Browse calls the given function for each unacked record of a side log, in log order, until the function returns false.
	// Browse starts after the given position, or at the beginning if that position's Incarnation is not the log's. Consumers may
	// receive and ack the records concurrently. Browse returns ErrNotFound if the log does not exist, and errors.ErrUnsupported
	// if a wrapped backend cannot browse.
	Browse(ctx context.Context, log string, after Position, show func(*Delivery) bool) error
}

// GroupBrowser is a Browser that can also read a channel's main log. The interface is optional: without it, a user who looks up a run does
// not see its events that are still queued in the main log.
type GroupBrowser interface {
	Browser
	// BrowseGroup is like Browse, but shows one group's unacked records in any log or partition. If the log has several consumers, it may
	// also show records that were acked out of order.
	BrowseGroup(ctx context.Context, log, group string, after Position, show func(*Delivery) bool) error
}

// OrderedSuffix at the end of a side log's name marks the log as Ordered. On Kafka such a log has a single partition, so all its
// records arrive in log order.
const OrderedSuffix = "-ordered"

// RetainedPrefix marks a side log that keeps delivered events for a while. Such a log is named "LOG//GROUP/delivered-...". Its records are
// never acked, and count neither as backlog nor against the namespace's quota.
const RetainedPrefix = "delivered-"

// IsRetained reports whether name is a side log's name whose last part starts with RetainedPrefix.
func IsRetained(name string) bool {
	_, _, purpose, _ := ParseSideLog(name)
	return strings.HasPrefix(purpose, RetainedPrefix)
}

// CallLog names the side log that stores the results of a workflow's calls. It borrows RetainedPrefix for two reasons. Logs with that
// prefix are exempt from the storage quota, so runs can finish even when the quota is used up. And older releases ignore such logs.
const CallLog = RetainedPrefix + "calls" + OrderedSuffix

// FlagPrefix marks a side log that serves as a boolean, such as "LOG//GROUP/flag-cancelled". The log stays empty. The flag is set if the
// log exists.
const FlagPrefix = "flag-"

// sideSeparator follows the main log's name in a side log's name. It is unambiguous, because channel names contain no slash.
const sideSeparator = "//"

// SideLog returns the name of a group's side log. The given purpose, such as "dead-letters", consists of letters, digits and '-'.
func SideLog(log, group, purpose string) string { return log + sideSeparator + group + "/" + purpose }

// ParseSideLog is the inverse of SideLog. ok is false if name is not a side log.
func ParseSideLog(name string) (log, group, purpose string, ok bool) {
	log, rest, marked := strings.Cut(name, sideSeparator)
	group, purpose, parted := strings.Cut(rest, "/")
	if !marked || !parted || log == "" || group == "" || purpose == "" || strings.Contains(purpose, "/") {
		return "", "", "", false
	}
	return log, group, purpose, true
}

// EnsureSideLog creates the side log "LOG//GROUP/PURPOSE" and its only group, GROUP. It returns the same errors as Admin.
func EnsureSideLog(ctx context.Context, a Admin, name string) error {
	_, group, purpose, ok := ParseSideLog(name)
	if !ok {
		return fmt.Errorf("make side log: %q is the name of none", name)
	}
	if _, err := a.EnsureLog(ctx, Log{Name: name, Ordered: strings.HasSuffix(purpose, OrderedSuffix)}); err != nil {
		return fmt.Errorf("make side log %s: %w", name, err)
	}
	if err := a.EnsureGroup(ctx, name, Group{Name: group}); err != nil {
		return fmt.Errorf("make group of side log %s: %w", name, err)
	}
	return nil
}

// MainLog returns the log that a side log belongs to. Any other name is returned unchanged.
func MainLog(name string) string {
	if log, _, _, ok := ParseSideLog(name); ok {
		return log
	}
	return name
}
