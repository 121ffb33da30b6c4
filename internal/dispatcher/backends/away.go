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
	// Watch probes each backend once per probeInterval, and waits up to probeTimeout for the response.
	probeInterval = 2 * time.Second
	probeTimeout  = 5 * time.Second
	// A backend counts as down once probes have failed for downAfter. That is longer than a broker's leader election takes.
	downAfter = 10 * time.Second
)

// noLog is a log name that cannot exist. Probes query it, since only a working broker can respond with "not found".
const noLog = "-/-"

// outage tracks a backend that does not respond to probes.
type outage struct {
	since time.Time // when the first unanswered probe began
	err   error
	// down is set once probes have failed for downAfter. If it were computed from the clock instead, it could change between two probes,
	// and Watch would miss the change.
	down bool
}

// Away returns the last probe's error if the backend is down, and nil otherwise. Watch must be running.
func (p *Pool) Away(id string) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if a := p.silent[id]; a != nil && a.down {
		return a.err
	}
	return nil
}

// AnyAway reports whether any backend is down.
func (p *Pool) AnyAway() bool { return p.Outages() != nil }

// Outages returns an error that names the backends that are down, or nil. It is safe for concurrent use.
func (p *Pool) Outages() (all error) {
	for _, id := range p.Swap.Members() {
		if err := p.Away(id); err != nil {
			all = errors.Join(all, fmt.Errorf("backend %s does not answer, so its events wait and new ones are refused: %w", id, err))
		}
	}
	return all
}

// Watch probes all backends periodically until ctx ends. It calls changed when a backend goes down or recovers.
func (p *Pool) Watch(ctx context.Context, changed func()) {
	reported := make(map[string]bool)
	for sleep.For(ctx, probeInterval) {
		p.probe(ctx)
		news := false
		for _, id := range p.Swap.Members() {
			err := p.Away(id)
			if down := err != nil; down == reported[id] || ctx.Err() != nil {
				continue
			}
			news, reported[id] = true, err != nil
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

// probe queries all backends once, concurrently.
func (p *Pool) probe(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	began := time.Now()
	var asking sync.WaitGroup
	defer asking.Wait()
	for _, id := range p.Swap.Members() {
		m := p.Swap.Member(id)
		if m == nil {
			continue // the backend has just been closed
		}
		asking.Go(func() {
			_, err := m.Lag(ctx, noLog, "")
			p.recordProbe(id, began, err)
		})
	}
}

// recordProbe updates a backend's outage state with the result of a probe.
func (p *Pool) recordProbe(id string, began time.Time, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !errors.Is(err, backend.ErrUnavailable) && !errors.Is(err, context.DeadlineExceeded) {
		delete(p.silent, id)
		return
	}
	if errors.Is(err, context.DeadlineExceeded) {
		err = fmt.Errorf("no answer within %v: %w", probeTimeout, backend.ErrUnavailable)
	}
	if a := p.silent[id]; a != nil {
		a.err, a.down = err, time.Since(a.since) >= downAfter
		return
	}
	if p.silent == nil {
		p.silent = make(map[string]*outage)
	}
	p.silent[id] = &outage{since: began, err: err}
}
