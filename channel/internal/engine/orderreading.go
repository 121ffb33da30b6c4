package engine

import (
	"context"
	"errors"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// How the side log of an ordered subscription is read: see order.

// prepare returns an error if there is no reason to read the side log now.
func (o *order) prepare(side *runner) error {
	side.mayBeDue.Store(false)
	l, err := o.learn(side.fetch)
	side.due = time.Now().Add(leaderPollInterval)
	if errors.Is(err, errReopen) {
		return err
	}
	if err != nil {
		return errNotDue
	}
	if l.known.Load() {
		_, due := l.left()
		if due := time.Unix(0, due); due.After(side.due) {
			return errNotDue
		}
	}
	side.keyQueues = l
	return nil
}

// reading is how far the side log was read, from its beginning to its end.
type reading struct {
	began time.Time
	of    int // records
	left  int
	term  uint64 // of the subscription to the side log, while the queues are not known; 0: it has several
	met   bool   // a record has come, so that term is known
	empty bool   // there was nothing left, not even copies of events that are done
}

// read takes records of the side log until there is an error.
func (o *order) read(side *runner) error {
	l := side.keyQueues
	var at reading
	// The window may stay full for as long as an event waits in memory, and a new leader cannot begin
	// until this process has left the side log.
	checkTerm := time.NewTicker(readPause)
	defer checkTerm.Stop()
	for {
		if l.known.Load() && at.left <= 0 {
			if err := o.awaitDue(side, &at); err != nil {
				return err
			}
		}
		if !o.holds(l) {
			return ErrNotOurs
		}
		switch err := side.admitBefore(checkTerm.C); {
		case errors.Is(err, errWindowFull):
			continue
		case err != nil:
			return err
		}
		ctx, cancel := context.WithTimeout(side.session, readPause)
		rec, err := side.sub.Receive(ctx)
		cancel()
		if err != nil {
			<-side.slots
			if side.session.Err() != nil || !errors.Is(err, context.DeadlineExceeded) {
				return err
			}
			if err := o.silence(side, &at); err != nil {
				return err
			}
			continue
		}
		at.left, at.empty = at.left-1, false
		number, own := l.enter(&rec.Record)
		if !l.known.Load() {
			o.approach(side, &at, own)
		}
		if err := side.begin(rec, number); err != nil {
			return err
		}
	}
}

// approach is called with each record until the queues are known. They are known once a record
// comes that was stored after the reading began. While the side log moves to another backend, older
// records may follow that record, so the reading then begins again.
func (o *order) approach(side *runner, at *reading, own bool) {
	term := uint64(1)
	if sub, ok := side.sub.(backend.Leader); ok {
		term, _ = sub.Term()
	}
	if !at.met {
		at.term, at.met = term, true
	}
	switch {
	case !own:
	case term == 0 || term != at.term:
		at.term = term
		side.keyQueues.relabel(o.main.eng.Nonces.Next())
		sleep.For(side.session, subscribePause) // each reading stores all records again
	default:
		side.keyQueues.known.Store(true)
		at.left = 0
	}
}

// silence finds out why no record comes.
func (o *order) silence(side *runner, at *reading) error {
	lag, err := o.main.eng.Backend.Lag(side.session, o.log(), side.uid)
	if err != nil || lag.Records > 0 {
		return backend.IgnoreNotFound(err)
	}
	events, _ := side.keyQueues.left()
	at.left, at.empty = 0, true
	if events > 0 && side.keyQueues.known.Load() {
		o.forget(side.keyQueues) // a process that does not know the queues has taken some
		return errReopen
	}
	side.keyQueues.known.Store(true)
	return nil
}

// awaitDue waits until there is a reason to read the side log once more.
func (o *order) awaitDue(side *runner, last *reading) error {
	l := side.keyQueues
	if l.survey(last.began) {
		o.forget(l)
		return errReopen
	}
	if events, _ := l.left(); events == 0 && !last.empty {
		last.left = 1
		return nil
	}
	began := time.Now()
	next := began
	if moved := l.moved.Load(); last.of > 0 {
		took := max(next.Sub(last.began), time.Duration(moved)*minReadCost)
		next = next.Add(time.Duration(readRest * float64(took) * float64(moved) / float64(last.of)))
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
		case events > 0 && pause <= 0:
			*last = reading{began: time.Now(), of: events, left: events}
			l.beginReading()
			return nil
		case pause > maxHold && side.inFlight.Load() == 0 && time.Since(began) >= linger:
			side.due = time.Now().Add(min(pause, leaderPollInterval))
			return errNotDue
		}
		wait := time.NewTimer(min(pause, readPause))
		select {
		case <-l.sooner:
		case <-wait.C:
		case <-side.session.Done():
		}
		wait.Stop()
		if side.session.Err() != nil {
			return context.Cause(side.session)
		}
	}
}
