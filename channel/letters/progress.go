package letters

import (
	"context"
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// LetterProgress tells how far Redrive, DropLetters or Replay is.
type LetterProgress struct {
	// Of is the number of dead letters. Looked of them have been examined, and Done were sent again or dropped.
	Of, Looked, Done int64
	// Failed letters were chosen, and stay as they were. Why is the reason for the first failure.
	Failed int64
	Why    error
	// OrderLost: some letters were from channels that keep the order of a key. They now come after
	// later events of their key.
	OrderLost bool
}

// progressTeller tracks and reports the progress of an operation on many events.
type progressTeller struct {
	mu   sync.Mutex
	at   LetterProgress
	tell func(LetterProgress)
}

// note changes the progress, and reports it.
func (p *progressTeller) note(change func(*LetterProgress)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	change(&p.at)
	p.tell(p.at)
}

// pace limits how often something happens.
type pace struct {
	mu    sync.Mutex
	every time.Duration
	next  time.Time
}

// paceOf allows rate of them a second; 0: any number.
func paceOf(rate float64) *pace {
	if rate <= 0 {
		return new(pace)
	}
	return &pace{every: time.Duration(float64(time.Second) / rate)}
}

// paceBurst is how much time that was not used may be made up for: timers are not exact.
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
