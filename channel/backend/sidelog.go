package backend

import (
	"context"
	"fmt"
	"strings"
)

// A side log keeps the events that one group of a log has set aside: waiting events and dead letters. In
// the log itself they would hold up later records, and every other group would get them, too.
//
//	default/greet-0                         the log of a channel
//	default/greet-0//<group>/retry-1m       two side logs of it
//	default/greet-0//<group>/dead-letters
//
// To its users a side log is a log like any other, except that it is deleted with its log or group.

// SideKeeper is a Backend that knows side logs. It is optional: without it, waiting events stay in
// the member's window.
//
// DeleteLog then also removes the log's side logs, and DeleteGroup the group's. Making a side log
// of a missing log fails with ErrNotFound.
//
// The group that a side log is named for gets every record of the log, also a record that another process
// publishes between EnsureLog and EnsureGroup.
type SideKeeper interface {
	Backend
	// SideLogs returns the names of all side logs, in any order, as the broker knows them when it is
	// asked. errors.ErrUnsupported: the backend wraps others that have no side logs.
	SideLogs(ctx context.Context) ([]string, error)
}

// SideFinder is a SideKeeper that is made of others, some of which may be away.
type SideFinder interface {
	SideKeeper
	// SideLogsOf returns the side logs of the given logs. It asks only the backends that may have
	// them. With an error it returns the answers that it did get, or nil if no backend answered.
	SideLogsOf(ctx context.Context, logs []string) ([]string, error)
}

// Position is the place of a record in its log. The zero value is before all records.
type Position struct {
	Incarnation Incarnation
	Partition   int32
	Offset      uint64
}

// Position returns the record's place in its log.
func (d *Delivery) Position() Position { return Position{d.Incarnation, d.Partition, d.Offset} }

// Browser is a SideKeeper that shows the records of side logs without receiving them. It is optional: without
// it, all records have to be received and given back.
type Browser interface {
	SideKeeper
	// Browse calls show with each unsettled record of a side log, in the order of the log, until show returns
	// false. It begins behind a position; a position in another incarnation is before all records. Other
	// members of the group may receive and settle these records meanwhile. ErrNotFound: there is no such log.
	// errors.ErrUnsupported: a backend that is made of others found that one of them cannot.
	Browse(ctx context.Context, log string, after Position, show func(*Delivery) bool) error
}

// GroupBrowser is a Browser that also shows the records of a channel's log. It is optional: without it, a run
// cannot be found while it waits there.
type GroupBrowser interface {
	Browser
	// BrowseGroup is Browse for one group of any log, or of one Partition of it. If the log has other groups, or the
	// group has other members, it may also show records that the group has settled after an earlier record that it has not.
	BrowseGroup(ctx context.Context, log, group string, after Position, show func(*Delivery) bool) error
}

// OrderedSuffix ends the purposes of side logs that are Ordered. On Kafka they have one partition: so
// all their records come in the order of the log.
const OrderedSuffix = "-ordered"

// RetainedPrefix begins the purposes of side logs that keep delivered events for a while. Nobody
// settles their records, which count neither as backlog nor against a namespace's quota.
const RetainedPrefix = "delivered-"

// IsRetained reports whether a log is such a side log.
func IsRetained(name string) bool {
	_, _, purpose, _ := ParseSideLog(name)
	return strings.HasPrefix(purpose, RetainedPrefix)
}

// CallLog is the purpose of the side log that has the results of a workflow's calls. With its prefix older releases leave it alone,
// and a full quota keeps no run from ending.
const CallLog = RetainedPrefix + "calls" + OrderedSuffix

// FlagPrefix begins the purposes of side logs that stay empty: that they exist is all they say.
const FlagPrefix = "flag-"

// sideMark stands between a log's name and the rest. No channel's name has a slash.
const sideMark = "//"

// SideLog names the side log that a group of a log has for a purpose: letters, digits
// and '-'.
func SideLog(log, group, purpose string) string { return log + sideMark + group + "/" + purpose }

// ParseSideLog undoes SideLog. It is false for the name of any other log.
func ParseSideLog(name string) (log, group, purpose string, ok bool) {
	log, rest, marked := strings.Cut(name, sideMark)
	group, purpose, parted := strings.Cut(rest, "/")
	if !marked || !parted || log == "" || group == "" || purpose == "" || strings.Contains(purpose, "/") {
		return "", "", "", false
	}
	return log, group, purpose, true
}

// EnsureSideLog makes a side log and its only group, the group in its name. It returns the same
// errors as Admin.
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
