package engine

import (
	"context"
	"errors"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// This file scans the side log of an ordered subscription: see type order.

// prepare sets up the runner for a scan of the side log. It returns an error if no scan should start now, usually errNotDue.
func (o *order) prepare(side *runner) error {
	side.mayBeDue.Store(false)
	l, err := o.load(side.fetch)
	side.due = time.Now().Add(leaderPollInterval)
	if errors.Is(err, errReopen) {
		return err
	}
	if err != nil {
		return errNotDue
	}
	if l.known.Load() {
		o.findRedriven(side.fetch, l, time.Now())
		events, due := l.left()
		if due := time.Unix(0, due); due.After(side.due) && (events > 0 || !l.used.Load()) {
			return errNotDue
		}
	}
	side.keyQueues = l
	return nil
}

// scan is the progress of one pass through the side log.
type scan struct {
	began   time.Time
	total   int // the total number of records to read
	left    int
	term    uint64 // the leadership term for the side log while the queues load; 0 if there is no single term
	hasTerm bool   // true once the first record has set term
}

// read receives records from the side log and starts their tasks, until an error occurs.
func (o *order) read(side *runner) error {
	l := side.keyQueues
	defer l.scanning.Store(false)
	defer side.askingSince.Store(0)
	var at scan
	var looked time.Time
	// Keep checking the leadership while the window is full, which can last long. A new leader cannot start until we unsubscribe.
	checkTerm := time.NewTicker(readPause)
	defer checkTerm.Stop()
	for {
		if l.known.Load() && at.left <= 0 {
			side.askingSince.Store(0)
			if err := o.awaitDue(side, &at); err != nil {
				return err
			}
		}
		if !o.holds(l) {
			return ErrNotOurs
		}
		if l.known.Load() && time.Since(looked) >= readPause {
			o.findRedriven(side.session, l, time.Now()) // do this regularly, so that a new event need not wait for a long search
			looked = time.Now()
		}
		switch err := side.admitBefore(checkTerm.C); {
		case errors.Is(err, errWindowFull):
			continue
		case err != nil:
			return err
		}
		side.asks()
		ctx, cancel := context.WithTimeout(side.session, readPause)
		rec, err := side.sub.Receive(ctx)
		cancel()
		if err != nil {
			<-side.slots
			if side.session.Err() != nil || !errors.Is(err, context.DeadlineExceeded) {
				return err
			}
			if err := o.checkIdle(side, &at); err != nil {
				return err
			}
			continue
		}
		side.askingSince.Store(0)
		l.used.Store(true)
		number, own := l.receive(rec)
		if l.isQueued(rec.Key, number) { // copies of finished events must not use up the scan, or waiting events would seem lost
			at.left--
		}
		if !l.known.Load() {
			o.trackLoading(side, &at, own)
		}
		if err := side.begin(rec, number); err != nil {
			return err
		}
	}
}

// trackLoading is called for each record while a scan rebuilds the per-key queues. The scan appends every record to the same log again, so
// it has seen them all once it reads a record that it wrote itself (own). That does not hold if the log has moved to another backend
// meanwhile, so the scan then starts over.
func (o *order) trackLoading(side *runner, at *scan, own bool) {
	term := uint64(1)
	if sub, ok := side.sub.(backend.Leader); ok {
		term, _ = sub.Term()
	}
	if !at.hasTerm {
		at.term, at.hasTerm = term, true
	}
	switch {
	case !own:
	case term == 0 || term != at.term:
		at.term = term
		side.keyQueues.relabel(o.main.eng.Nonces.Next())
		sleep.For(side.session, subscribePause) // slow down, because each scan rewrites every record
	default:
		side.keyQueues.known.Store(true)
		at.left = 0
	}
}

// checkIdle is called when Receive times out. It ends the scan if the side log is empty.
func (o *order) checkIdle(side *runner, at *scan) error {
	side.keyQueues.used.Store(false) // before the count, so that a concurrent write sets it again
	lag, err := o.main.eng.Backend.Lag(backend.ConfirmEmpty(side.session), o.log(), side.uid)
	if err != nil || lag.Records > 0 {
		side.keyQueues.used.Store(true)
		return backend.IgnoreNotFound(err)
	}
	events, _ := side.keyQueues.left()
	at.left = 0
	if events > 0 && side.keyQueues.known.Load() {
		o.forget(side.keyQueues) // the queues are stale: another process has consumed some of their events
		return errReopen
	}
	side.keyQueues.known.Store(true)
	return nil
}

// awaitDue waits until there is a reason to read the side log once more.
func (o *order) awaitDue(side *runner, last *scan) error {
	l := side.keyQueues
	l.scanning.Store(false)
	if l.survey(last.began) {
		o.forget(l)
		return errReopen
	}
	began := time.Now()
	next := began
	if moved := l.moved.Load(); last.total > 0 && !l.gaveWay.Load() { // the length of a turn already limits the rewriting
		took := time.Duration(moved) * minReadCost
		if moved >= maxRequeued*l.done.Load() {
			took = max(took, next.Sub(last.began))
		}
		next = next.Add(time.Duration(readRest * float64(took) * float64(moved) / float64(last.total)))
	}
	for {
		events, first := l.left()
		due := time.Unix(0, first)
		if due.Before(next) {
			due = next
		}
		pause := time.Until(due)
		switch {
		case !o.holds(l):
			return ErrNotOurs
		case events == 0 && l.used.Load():
			last.left = 1
			return nil
		case events > 0 && pause <= 0:
			*last = scan{began: time.Now(), total: events, left: events}
			l.beginScan()
			return nil
		case pause > maxHold && side.inFlight.Load() == 0 && time.Since(began) >= linger:
			side.due = time.Now().Add(min(pause, leaderPollInterval))
			return errNotDue
		}
		wait := time.NewTimer(min(pause, readPause))
		select {
		case <-l.sooner:
		case <-wait.C:
			o.findRedriven(side.session, l, time.Now())
		case <-side.session.Done():
		}
		wait.Stop()
		if side.session.Err() != nil {
			return context.Cause(side.session)
		}
	}
}
