package workflows

import (
	"context"
	"fmt"
	"time"

	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// crashSuspect is work that a process may have died with. Its methods may be called from any goroutine.
type crashSuspect struct {
	watch *crashWatch
	life  context.Context
	owner cpuOwner
	name  string

	busy     chan struct{} // has an element during compute; guards the fields below
	computed int           // times, in this process
	replays  bool          // see setReplaying
	deaths   int           // while it was alone
	diedAt   int           // the furthest computing that has left a note; 0: none has, or it is passed
}

// deathCount returns how many count so far.
func (s *crashSuspect) deathCount() int {
	s.busy <- struct{}{}
	defer func() { <-s.busy }()
	return s.deaths
}

// setReplaying says whether the next computings only bring the work back to where it was. They get it past nothing: after each death there
// are more of them.
func (s *crashSuspect) setReplaying(is bool) {
	s.busy <- struct{}{}
	defer func() { <-s.busy }()
	s.replays = is
}

// compute runs f in a turn, with a note that only a death leaves behind.
func (s *crashSuspect) compute(f func()) { s.computeLong(func(leaveCPU) { f() }) }

// computeLong is compute for work that leaves its turn now and then. A death does not count meanwhile, as others compute.
func (s *crashSuspect) computeLong(f func(leaveCPU)) {
	s.busy <- struct{}{}
	defer func() { <-s.busy }()
	w, left := s.watch, false
	defer func() { // a call must not begin while a death would count
		for backoff := (sleep.Backoff{First: 100 * time.Millisecond, Max: crashStorePause}); left && backoff.Wait(s.life); {
			left = s.takeBack() != nil
		}
	}()
	tried, written, number := false, false, s.computed+1
	if !s.replays {
		s.computed = number
	}
	note := func(deaths int) {
		if w.isAway() {
			return
		}
		err := w.write(s.name, fmt.Appendf(nil, crashNoteFormat, deaths, max(s.diedAt, number)))
		if tried, written = true, written || err == nil; err != nil {
			w.failed(err)
		}
	}
	end := func() { left = tried && s.takeBack() != nil && written } // also after an error, as the note may be there
	if w.isAway() || s.diedAt == 0 && !w.mayBeAlone() {
		defer end()
		note(s.deaths)
		w.cpu.doLong(s.owner, f)
		return
	}
	w.cpu.doAlone(s.owner, func(leave leaveCPU) {
		defer end()
		note(s.deaths + 1)
		f(func(meanwhile func()) {
			note(s.deaths)
			leave(meanwhile)
			note(s.deaths + 1)
		})
	})
}

// takeBack keeps the earlier deaths until the work has got past them.
func (s *crashSuspect) takeBack() (err error) {
	var text []byte
	if s.computed < s.diedAt {
		text = fmt.Appendf(nil, crashNoteFormat, s.deaths, s.diedAt)
	} else {
		s.deaths, s.diedAt = 0, 0
	}
	if err = s.watch.write(s.name, text); err != nil {
		s.watch.failed(err)
	}
	return err
}
