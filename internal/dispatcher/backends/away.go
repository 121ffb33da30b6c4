package backends

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

const (
	// answerPoll is how often Watch asks each backend for an answer, and answerTimeout how long it waits.
	answerPoll    = 2 * time.Second
	answerTimeout = 5 * time.Second
	// awayAfter is more than a cluster of brokers takes to elect another leader.
	awayAfter = 10 * time.Second
)

// noLog is the name of a log that cannot exist: only a broker that works can say so.
const noLog = "-/-"

// absence of a backend that does not answer.
type absence struct {
	since time.Time // when the first unanswered probe began
	err   error
	// away is set by a probe and not by the clock, so that Watch sees every change that callers of Away see.
	away bool
}

// Away returns why a backend has not answered for a while, or nil. It relies on Watch.
func (p *Pool) Away(id string) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if a := p.silent[id]; a != nil && a.away {
		return a.err
	}
	return nil
}

// AnyAway reports whether there is a backend that Away has an error for.
func (p *Pool) AnyAway() bool {
	for _, id := range p.Swap.Members() {
		if p.Away(id) != nil {
			return true
		}
	}
	return false
}

// Watch asks all backends for an answer, again and again until ctx ends. It calls changed when Away
// begins or ceases to return an error for one of them.
func (p *Pool) Watch(ctx context.Context, changed func()) {
	told := make(map[string]bool)
	for sleep.For(ctx, answerPoll) {
		p.ask(ctx)
		news := false
		for _, id := range p.Swap.Members() {
			err := p.Away(id)
			if away := err != nil; away == told[id] || ctx.Err() != nil {
				continue
			}
			news, told[id] = true, err != nil
			if err != nil {
				p.logger.Error("a backend does not answer: its events wait, and new ones are refused", "backend", id, "error", err)
			} else {
				p.logger.Info("a backend answers again", "backend", id)
			}
		}
		if news {
			changed()
		}
	}
}

// ask asks each backend once, all at the same time.
func (p *Pool) ask(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	began := time.Now()
	var asking sync.WaitGroup
	defer asking.Wait()
	for _, id := range p.Swap.Members() {
		m := p.Swap.Member(id)
		if m == nil {
			continue // closed meanwhile
		}
		asking.Go(func() {
			_, err := m.Lag(ctx, noLog, "")
			p.note(id, began, err)
		})
	}
}

// note remembers since when a backend has not answered.
func (p *Pool) note(id string, began time.Time, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !errors.Is(err, backend.ErrUnavailable) && !errors.Is(err, context.DeadlineExceeded) {
		delete(p.silent, id)
		return
	}
	if errors.Is(err, context.DeadlineExceeded) {
		err = fmt.Errorf("no answer within %v: %w", answerTimeout, backend.ErrUnavailable)
	}
	if a := p.silent[id]; a != nil {
		a.err, a.away = err, time.Since(a.since) >= awayAfter
		return
	}
	if p.silent == nil {
		p.silent = make(map[string]*absence)
	}
	p.silent[id] = &absence{since: began, err: err}
}
