package sidelog

import (
	"strconv"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/flow"
)

// The purposes of side logs, which are the last part of their names. They are a stored format.
const (
	// DeadLetters has the dead letters for which there is no sink.
	DeadLetters = "dead-letters"
	// Redriven has the dead letters and delivered events that were sent again.
	Redriven = retryPrefix + "redriven"
	// Paused has the events of a paused subscription that a move between backends has carried over.
	Paused = retryPrefix + "held"
	// JoinInbox has the parts on their way to a join, and JoinJournal the parts that wait there.
	JoinInbox   = joinPrefix + backend.OrderedSuffix
	JoinJournal = joinPrefix + "-parts" + backend.OrderedSuffix
	// History has entries on their way to history's database, and Lifecycle events on their way to a workflow's sink. By their
	// prefix every release leaves them out of backlogs and quotas, and carries them to another backend.
	History   = backend.RetainedPrefix + "history"
	Lifecycle = backend.RetainedPrefix + "lifecycle"

	retryPrefix = "retry-"
	laterPrefix = retryPrefix + "later-"
	joinPrefix  = "join"
)

// Name returns the name of a side log of a step.
func Name(s *flow.Step, purpose string) string {
	return backend.SideLog(s.Channel.LogName(), s.UID, purpose)
}

// IsJoin reports whether a purpose belongs to a join.
func IsJoin(purpose string) bool { return strings.HasPrefix(purpose, joinPrefix+"-") }

// IsLater reports whether a purpose is for delayed events.
func IsLater(purpose string) bool { return strings.HasPrefix(purpose, laterPrefix) }

// Queues returns the purpose of the side log for the waiting events that have a key, in a partition of an ordered
// channel. Each partition has its own, as another process may read it.
func Queues(partition int) string {
	if partition == 0 {
		return retryPrefix + "ordered"
	}
	return retryPrefix + strconv.Itoa(partition) + backend.OrderedSuffix
}

// HasQueues reports whether a purpose comes from Queues.
func HasQueues(purpose string) bool {
	return strings.HasPrefix(purpose, retryPrefix) && strings.HasSuffix(purpose, backend.OrderedSuffix)
}

// class is a side log for pauses up to a length.
type class struct {
	purpose string
	most    time.Duration // 0: any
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

// Retry returns the purpose of the side log for a pause. Policies lengthen their pauses by up to a tenth, which is no
// reason to wait behind others that wait for four times as long.
func Retry(pause time.Duration) string {
	for _, c := range classes {
		if pause <= c.most+c.most/8 {
			return c.purpose
		}
	}
	return classes[len(classes)-1].purpose
}

// Later returns the purpose of the side log for a pause of a delayed event.
func Later(pause time.Duration) string {
	return laterPrefix + strings.TrimPrefix(Retry(pause), retryPrefix)
}

// NextPause returns the next pause of an event that is delayed for the time left. All records of a Later log wait
// for the same time, so the first is always the first to be due. An event goes through several, the longest first:
//
//	in 10 minutes = 4m + 4m + 1m + 16s + 16s + 16s + 4s + 4s + 4s
func NextPause(left time.Duration) time.Duration {
	pause := left + time.Millisecond // a record has whole milliseconds, and must not be due too early
	for _, c := range classes {
		if c.most > 0 && c.most <= left {
			pause = c.most
		}
	}
	return pause
}

// Waits reports whether events wait in the side log of a purpose, and returns their longest pause; 0: any. A later
// release may have more classes: a side log of an unknown class is read as well.
func Waits(purpose string) (longest time.Duration, waits bool) {
	length := strings.TrimPrefix(strings.TrimPrefix(purpose, laterPrefix), retryPrefix)
	for _, c := range classes {
		if c.purpose == retryPrefix+length {
			return c.most, true
		}
	}
	return 0, strings.HasPrefix(purpose, retryPrefix)
}
