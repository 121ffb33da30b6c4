package letters

import (
	"context"
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// LetterProgress reports the progress of Redrive, DropLetters or Replay.
type LetterProgress struct {
	// Of is the total number of events. Looked is how many were examined so far, and Done is how many were resent or dropped.
	Of, Looked, Done int64
	// Failed counts the selected events that could not be processed and were left in place. Why is the first such error.
	Failed int64
	Why    error
	// OrderLost is true if some events belong to ordered channels, and will now arrive after newer events with the same key.
	OrderLost bool
	// Resume is the token with which an unfinished replay can be continued: see ReplayChoice.
	Resume string
}

type progressReporter struct {
	mu     sync.Mutex
	at     LetterProgress
	report func(LetterProgress)
}

func (p *progressReporter) note(change func(*LetterProgress)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	change(&p.at)
	p.report(p.at)
}

// pace is a simple rate limiter.
type pace struct {
	mu    sync.Mutex
	every time.Duration
	next  time.Time
}

// paceOf returns a limiter for rate events per second. 0 means no limit.
func paceOf(rate float64) *pace {
	if rate <= 0 {
		return new(pace)
	}
	return &pace{every: time.Duration(float64(time.Second) / rate)}
}

// paceBurst is how far the limiter may catch up after falling behind, which compensates for imprecise timers.
const paceBurst = 50 * time.Millisecond

// wait waits until the next event may be sent. It returns false if ctx has ended.
func (p *pace) wait(ctx context.Context) bool {
	p.mu.Lock()
	now := time.Now()
	if earliest := now.Add(-paceBurst); p.next.Before(earliest) {
		p.next = earliest
	}
	pause := p.next.Sub(now)
	p.next = p.next.Add(p.every)
	p.mu.Unlock()
	return sleep.For(ctx, pause)
}
