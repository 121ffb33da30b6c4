package sidelog

import (
	"strconv"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/flow"
)

// A side log's purpose is the last part of its name. These values are stored, so they must not change.
const (
	// DeadLetters holds the dead letters that have no sink.
	DeadLetters = "dead-letters"
	// Redriven names the side log for redriven dead letters and replayed events.
	Redriven = retryPrefix + "redriven"
	// Paused names the side log that receives a paused subscription's backlog when its channel moves to another backend.
	Paused = retryPrefix + "held"
	// JoinInbox holds events on their way to the process that runs a join. JoinJournal holds events that wait to be joined.
	JoinInbox   = joinPrefix + backend.OrderedSuffix
	JoinJournal = joinPrefix + "-parts" + backend.OrderedSuffix
	// History buffers entries for the history database, and Lifecycle buffers events for a workflow's lifecycle sink. These logs must move
	// to a new backend with their channel, but must not count towards backlogs or quotas. They use RetainedPrefix, because even older
	// releases treat logs with that prefix in this way.
	History   = backend.RetainedPrefix + "history"
	Lifecycle = backend.RetainedPrefix + "lifecycle"

	retryPrefix = "retry-"
	laterPrefix = retryPrefix + "later-"
	joinPrefix  = "join"
)

// Name returns the full name of the step's side log that ends in purpose, such as "ns/c//<uid>/dead-letters".
func Name(s *flow.Step, purpose string) string {
	return backend.SideLog(s.Channel.LogName(), s.UID, purpose)
}

// IsJoin reports whether the side log with this name suffix belongs to a join.
func IsJoin(purpose string) bool { return strings.HasPrefix(purpose, joinPrefix+"-") }

// IsLater reports whether the side log with this name suffix holds events that are scheduled for later delivery.
func IsLater(purpose string) bool { return strings.HasPrefix(purpose, laterPrefix) }

// Queues returns the name suffix of the side log in which an ordered channel queues its waiting events by key. Each partition has its own
// side log, because different processes may read different partitions.
func Queues(partition int) string {
	if partition == 0 {
		return retryPrefix + "ordered"
	}
	return retryPrefix + strconv.Itoa(partition) + backend.OrderedSuffix
}

// HasQueues reports whether purpose is a name suffix that Queues returns.
func HasQueues(purpose string) bool {
	return strings.HasPrefix(purpose, retryPrefix) && strings.HasSuffix(purpose, backend.OrderedSuffix)
}

// class describes one retry side log: its name suffix, and the longest backoff of the events in it.
type class struct {
	purpose  string
	maxPause time.Duration // 0 means unlimited
}

var classes = []class{
	{retryPrefix + "1s", time.Second},
	{retryPrefix + "4s", 4 * time.Second},
	{retryPrefix + "16s", 16 * time.Second},
	{retryPrefix + "1m", time.Minute},
	{retryPrefix + "4m", 4 * time.Minute},
	{retryPrefix + "16m", 16 * time.Minute},
	{retryPrefix + "1h", time.Hour},
	{retryPrefix + "4h", 4 * time.Hour},
	{retryPrefix + "16h", 16 * time.Hour},
	{retryPrefix + "long", 0},
}

// Retry returns the name suffix of the side log for a retry after the given pause. For example, a pause of 3 s gives "retry-4s".
func Retry(pause time.Duration) string {
	for _, c := range classes {
		// Allow an eighth more, so that 10% of jitter does not push an event into the next log, which is four times slower.
		if pause <= c.maxPause+c.maxPause/8 {
			return c.purpose
		}
	}
	return classes[len(classes)-1].purpose
}

// Later returns the name suffix of the side log in which a scheduled event, as opposed to a retry, waits for the given time.
func Later(pause time.Duration) string {
	return laterPrefix + strings.TrimPrefix(Retry(pause), retryPrefix)
}

// NextPause returns the next pause for a delayed event, given the time left. All records in one Later log wait equally long, so
// they become due in order. A delay is split across several such logs, longest first:
//
//	in 10 minutes = 4m + 4m + 1m + 16s + 16s + 16s + 4s + 4s + 4s
func NextPause(left time.Duration) time.Duration {
	pause := left + time.Millisecond // round up: records store whole milliseconds, and must not be due early
	for _, c := range classes {
		if c.maxPause > 0 && c.maxPause <= left {
			pause = c.maxPause
		}
	}
	return pause
}

// Waits reports whether the side log with this name suffix holds retries or delayed events. longest is the longest pause in that log, or 0
// for no limit. An unknown "retry-" suffix also yields true, because a later release may add new ones.
func Waits(purpose string) (longest time.Duration, waits bool) {
	length := strings.TrimPrefix(strings.TrimPrefix(purpose, laterPrefix), retryPrefix)
	for _, c := range classes {
		if c.purpose == retryPrefix+length {
			return c.maxPause, true
		}
	}
	return 0, strings.HasPrefix(purpose, retryPrefix)
}
