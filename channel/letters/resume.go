package letters

import (
	"errors"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"time"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
)

// ErrResume means that ReplayChoice.Resume does not fit the selected events. Nothing was sent.
var ErrResume = errors.New("cannot resume, as the token or the selected events have changed: leave out --resume, and choose the rest by --since")

// replayPosition records how far a replay has come: a count of the events sent, and their checksum. If some of those events expire,
// resuming by the count would skip events that were never sent. The checksum detects that.
type replayPosition struct {
	events int64
	sum    uint32
}

// replayCursor skips the events that an interrupted replay has sent, and tracks how far this replay has come.
type replayCursor struct {
	since, until int64  // in Unix microseconds
	nonce        uint64 // gives each replay its own runs and idempotency keys; a resumed replay reuses it
	start, read  replayPosition

	// Events finish out of order. If events 1, 2 and 5 are done, sent is the position after 2, and ahead holds the position after 5. The
	// progressReporter guards both fields.
	sent  replayPosition
	ahead map[int64]replayPosition
}

const resumeFormat = "%d.%x.%x.%x.%x"

// cursor returns where the replay starts. It also freezes c's time range, or restores that range from the resume token.
func (c *ReplayChoice) cursor() (*replayCursor, error) {
	if now := time.Now(); c.Until.IsZero() || c.Until.After(now) {
		c.Until = now
	}
	k := &replayCursor{since: max(0, c.Since.UnixMicro()), until: c.Until.UnixMicro(), nonce: rand.Uint64(), ahead: map[int64]replayPosition{}}
	if c.Resume != "" {
		if _, err := fmt.Sscanf(c.Resume, resumeFormat, &k.start.events, &k.start.sum, &k.since, &k.until, &k.nonce); err != nil || k.start.events <= 0 {
			return nil, ErrResume
		}
	}
	k.sent, c.Since, c.Until = k.start, time.UnixMicro(k.since), time.UnixMicro(k.until)
	return k, nil
}

// skips advances the cursor by one event, and reports whether that event was sent before the interruption.
func (k *replayCursor) skips(to *flow.Step, e *event.Event) (bool, error) {
	k.read = replayPosition{k.read.events + 1, k.read.sum + crc32.ChecksumIEEE(fmt.Appendln(nil, to.UID, e.Source, e.ID))}
	if k.read.events == k.start.events && k.read != k.start {
		return true, ErrResume
	}
	return k.read.events <= k.start.events, nil
}

// checkEnd returns an error if the replay ran out of events before it reached the position to resume from.
func (k *replayCursor) checkEnd() error {
	if k.read.events < k.start.events {
		return ErrResume
	}
	return nil
}

// handled marks one event as replayed, given the position just after it. Events finish out of order, so the resume token in p advances only
// up to the first unfinished event.
func (k *replayCursor) handled(at replayPosition, p *LetterProgress) {
	for k.ahead[at.events] = at; k.ahead[k.sent.events+1].events > 0; delete(k.ahead, k.sent.events) {
		k.sent = k.ahead[k.sent.events+1]
		p.Resume = fmt.Sprintf(resumeFormat, k.sent.events, k.sent.sum, k.since, k.until, k.nonce)
	}
}
