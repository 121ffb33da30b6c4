package waits

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
)

// This file detects callback URLs whose run no longer exists. That happens if the backend loses its data but the payload store does not.
// Searching for the run scans all logs of a namespace, so two cheaper checks come first:
//
//	run in the leader's index? --no--> journal intact since the wait began? --no--> run in any log? --no--> lost
//
// The result "lost" is not stored, so the run's callback URL works again if the backend's data is restored. If we cannot tell whether the
// run exists, we normally accept the posted answer, because its sender might not try again.
const (
	// promiseGrace is the time allowed for storing a run in the journal after its step returns 202. Until then, it never counts as lost.
	promiseGrace  = 2 * time.Second
	journalAgeTTL = time.Second
	// lossCheckLimit is the timeout for checking that the run behind a callback link still exists. After a timeout, such checks are
	// skipped at that step for searchPause.
	lossCheckLimit = 3 * time.Second
	searchPause    = time.Minute
	// journalAgeIdle is how long an unused journalAge is kept.
	journalAgeIdle = 10 * time.Minute
)

// journalAge records how far back a step's journal is known to be complete (intactSince). A run that began to wait after that time cannot
// have been lost, so there is no need to search for it.
type journalAge struct {
	idle      *time.Timer
	searching chan struct{} // one search at a time

	mu          sync.Mutex
	incarnation backend.Incarnation // "" for an empty journal
	read        time.Time
	intactSince time.Time // zero if unknown
	pausedUntil time.Time
	hasLost     bool // a search has confirmed that a run was lost
}

type journalAges struct {
	mu    sync.Mutex
	byLog map[string]*journalAge
}

func (all *journalAges) of(log string) *journalAge {
	all.mu.Lock()
	defer all.mu.Unlock()
	if a := all.byLog[log]; a != nil {
		a.idle.Reset(journalAgeIdle)
		return a
	}
	if all.byLog == nil {
		all.byLog = make(map[string]*journalAge)
	}
	all.byLog[log] = &journalAge{searching: make(chan struct{}, 1), idle: time.AfterFunc(journalAgeIdle, func() {
		all.mu.Lock()
		defer all.mu.Unlock()
		delete(all.byLog, log)
	})}
	return all.byLog[log]
}

// checkRun checks that the run that waits on l still exists. It returns errLinkLost if no log holds the run, and ErrUnavailable if the run
// is probably lost but that could not be confirmed.
func (co *Coordinator) checkRun(ctx context.Context, l *Link) error {
	browser, can := co.Backend.(backend.Browser)
	if !can || l.wait == nil || l.wait.Entry == "" || time.Since(l.wait.Promised) < promiseGrace {
		return nil
	}
	mailbox, _ := join.ParseKey(l.wait.Mailbox)
	if j := co.terms.led(l.host.UID); j != nil && (j.Waits(l.key) || j.Waits(mailbox)) {
		return nil
	}
	limited, cancel := context.WithTimeout(ctx, lossCheckLimit)
	defer cancel()
	log := sidelog.Name(l.host, sidelog.JoinJournal)
	age := co.ages.of(log)
	if age.refresh(limited, browser, log) != nil || !age.needsSearch(l.wait.Promised) {
		return nil
	}
	found, err := false, context.DeadlineExceeded
	select {
	case age.searching <- struct{}{}:
		defer func() { <-age.searching }()
		if !age.needsSearch(l.wait.Promised) {
			return nil
		}
		found, err = co.Runs.IsStored(limited, l.Channel.Namespace, l.wait.Entry)
	case <-limited.Done():
	}
	// A missing run is not always lost: another answer may have let it finish during our search. That would have closed the link, so check
	// the link again.
	if err == nil && !found {
		if now, err := co.linkOf(ctx, l.token); err != nil || now.State != LinkOpen {
			return err
		}
	}
	age.mu.Lock()
	defer age.mu.Unlock()
	switch {
	case found:
		age.extend(l.wait.Promised)
	case err == nil:
		age.hasLost = true
		return errLinkLost
	case age.hasLost, errors.Is(err, flow.ErrLogMoved):
		return errors.Join(err, backend.ErrUnavailable)
	case limited.Err() != nil && ctx.Err() == nil:
		age.pausedUntil = time.Now().Add(searchPause)
	}
	return nil
}

// refresh reads the journal's oldest record to learn how far back the journal is complete. The result is cached for journalAgeTTL.
func (a *journalAge) refresh(ctx context.Context, b backend.Browser, log string) error {
	a.mu.Lock()
	fresh := time.Since(a.read) < journalAgeTTL
	a.mu.Unlock()
	if fresh {
		return nil
	}
	first := new(backend.Delivery)
	err := b.Browse(ctx, log, backend.Position{}, func(d *backend.Delivery) bool { first = d; return false })
	if backend.IgnoreNotFound(err) != nil {
		return err
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if first.Incarnation == "" || first.Incarnation != a.incarnation {
		a.incarnation, a.intactSince = first.Incarnation, first.Stored
	}
	if p, ok := join.PartOf(&first.Record); ok { // also use p.Since, since rewriting or moving a record resets its timestamp
		a.extend(p.Since)
	}
	a.read = time.Now()
	return nil
}

// extend records that the journal has lost no data since the given time. The caller must hold a.mu.
func (a *journalAge) extend(to time.Time) {
	if a.intactSince.IsZero() || to.Before(a.intactSince) {
		a.intactSince = to
	}
}

func (a *journalAge) needsSearch(promised time.Time) bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	return (a.intactSince.IsZero() || a.intactSince.After(promised.Add(promiseGrace))) && time.Now().After(a.pausedUntil)
}
