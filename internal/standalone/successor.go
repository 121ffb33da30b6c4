package standalone

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strconv"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

// successor keeps a copy of the state on the external broker that new logs are on, and finds the copy that a
// process without a state file goes on from:
//
//	start without a state file --find--> a copy with our channels, whose process has ended: go on from it
//	                              '----> none: begin with new names
//	run: the state was saved, or the broker has lost the copy or may soon --> write the copy
//	     another process reads our state log, as it went on while we were away --> go on beside it, with new names
type successor struct {
	reconciler *reconciler // its lock guards the state
	brokers    *brokers
	logger     *slog.Logger

	log     *stateLog // nil: there is none yet
	home    string    // the backend that log is on
	since   time.Time // from when this process has waited for its turn, with a broker that answers
	term    uint64    // in which log was read last; 0: it is another's turn
	written int64     // how often the state had been saved when it was copied
	wrote   time.Time // when that was
	checked time.Time // when the broker was last asked about the copy
	failed  bool
}

// stateLogRef is the state log that has the copy of a state.
type stateLogRef struct {
	Name string `json:"name"`
	Home string `json:"home"` // a backend
}

const (
	// deadReader is longer than a broker takes to see that the reader of an ordered log is dead.
	deadReader = 15 * time.Second
	// twinWait is how long a process waits for a turn that no successor has taken. A process that runs on a copy of its
	// data folder may have it: that one writes under the same name.
	twinWait = 5 * time.Minute
	// turnPoll is the pause between two looks at whose turn it is.
	turnPoll = 250 * time.Millisecond
	// lastCopy is how long a stop waits for the broker to take the copy.
	lastCopy = 2 * time.Second
	// copyPoll is how often the broker is asked whether it still has the copy.
	copyPoll = 5 * time.Second
	// copiesPerRetention is how often the copy is written within Kafka's retention: some services keep no topic for ever.
	copiesPerRetention = 8
)

// place returns the backend that the copy belongs on, nil for the embedded one: that has a copy in its folder.
func (s *successor) place() (home string, b backend.Backend) {
	if s.brokers.active.Load().Backend == manifest.BackendEmbedded {
		return "", nil
	}
	home = s.brokers.homes.Load().Default
	return home, s.brokers.swap.Member(home)
}

// process names this process in the copies that it writes.
func (s *successor) process() string { return s.brokers.instance("state") }

// find looks for a copy that names a channel of a table and whose process has ended, and goes on from it.
func (s *successor) find(ctx context.Context, wanted *channel.Table, say func(format string, v ...any)) error {
	home, b := s.place()
	if b == nil {
		return nil
	}
	var logs []*stateLog
	defer func() {
		for _, l := range logs {
			_ = l.close() // the broker takes the turn from a reader that is gone
		}
	}()
	for {
		l, err := openStateLog(ctx, b, stateLogs+strconv.Itoa(len(logs)))
		if errors.Is(err, backend.ErrNotFound) {
			break
		}
		if err != nil {
			return err
		}
		logs = append(logs, l)
	}
	read := make(map[*stateLog]bool, len(logs))
	for end := time.Now().Add(deadReader); len(read) < len(logs) && time.Now().Before(end); {
		for i, l := range logs {
			term := l.turn()
			if term == 0 || read[l] {
				continue
			}
			read[l] = true
			c, err := l.read(ctx, s.logger)
			if err != nil {
				s.logger.Warn("the copy of a state cannot be read, and is left alone", "log", l.name, "error", err)
				continue
			}
			if c == nil || !c.names(wanted) {
				continue
			}
			logs = append(logs[:i], logs[i+1:]...)
			s.log, s.home, s.term, s.written = l, home, term, -1
			s.logger.Info("the data folder is new: going on with the events that an earlier process has left on the broker", "log", l.name)
			return s.reconciler.state.succeed(c, &stateLogRef{Name: l.name, Home: home})
		}
		say("looking whether one of %d earlier processes on the broker has ended", len(logs)-len(read))
		if !sleep.For(ctx, turnPoll) {
			return ctx.Err()
		}
	}
	if running := len(logs) - len(read); running > 0 {
		s.logger.Warn("other processes still run on the broker, and keep their events: this one gets only new events. "+
			"To replace a process, stop it before its successor starts, or give both the same --key", "processes", running)
	}
	return nil
}

// run looks after the copy until ctx ends.
func (s *successor) run(ctx context.Context) {
	for sleep.For(ctx, turnPoll) {
		err := s.look(ctx)
		if err != nil && !s.failed && ctx.Err() == nil {
			s.logger.Warn("cannot copy the state to the broker; trying again. Keep the data folder meanwhile: a process with a new folder needs that copy", "error", err)
		}
		s.failed = err != nil
	}
	s.finish(context.WithoutCancel(ctx))
}

// finish copies the state if it was saved since the last look, and leaves the log.
func (s *successor) finish(ctx context.Context) {
	defer s.leave()
	if s.term == 0 || s.log.turn() != s.term {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, lastCopy)
	defer cancel()
	if err := s.write(ctx); err != nil {
		s.logger.Warn("the broker's copy of the state lacks the last edit: keep the data folder for the next start", "error", err)
	}
}

func (s *successor) look(ctx context.Context) error {
	home, b := s.place()
	if s.log != nil && s.home != home {
		s.leave()
	}
	if b == nil {
		return nil
	}
	if s.log == nil {
		if err := s.join(ctx, home, b); err != nil {
			return err
		}
	}
	switch term := s.log.turn(); {
	case term == 0 && s.term != 0: // it holds a record, which the next reader waits for
		s.leave()
		return nil
	case term == 0:
		if taken, err := s.isTaken(ctx); !taken {
			return err
		}
		return s.yield(ctx)
	case term != s.term:
		if err := s.resume(ctx); err != nil {
			return err
		}
		s.term, s.checked = term, time.Now()
	case time.Since(s.checked) >= copyPoll:
		if s.checked = time.Now(); s.log.isLost(ctx) {
			s.logger.Warn("the broker has lost the copy of the state: it is written anew", "log", s.log.name)
			s.leave()
			return nil
		}
	}
	if keeps := s.brokers.spec(home).Kafka.Retention; keeps > 0 && time.Since(s.wrote) >= keeps/copiesPerRetention {
		s.written = -1
	}
	return s.write(ctx)
}

// join joins the readers of the log that has the copy, or makes a new one.
func (s *successor) join(ctx context.Context, home string, b backend.Backend) (err error) {
	name := s.reconciler.stateLog(home)
	for n := 0; name == ""; n++ {
		free := stateLogs + strconv.Itoa(n)
		l, err := openStateLog(ctx, b, free)
		if errors.Is(err, backend.ErrNotFound) {
			name = free
			break
		}
		if err != nil {
			return err
		}
		_ = l.close() // as above
	}
	if s.log, err = makeStateLog(ctx, b, name); err != nil {
		return fmt.Errorf("make log %s: %w", name, err)
	}
	s.home, s.since, s.term, s.written = home, time.Now(), 0, -1
	return nil
}

// leave lets others read the log.
func (s *successor) leave() {
	if s.log != nil {
		_ = s.log.close()
	}
	s.log, s.term = nil, 0
}

// isTaken reports whether the turn that this process waits for is another's. It may also be nobody's, as after a
// restart of the broker, and a process that yields then leaves its events to nobody. So only the time counts in which
// the broker has answered, and a successor must have shown itself by writing a copy.
func (s *successor) isTaken(ctx context.Context) (bool, error) {
	if err := s.log.probe(ctx); err != nil {
		s.since = time.Now()
		return false, err
	}
	if time.Since(s.since) < deadReader || time.Since(s.checked) < copyPoll {
		return false, nil
	}
	if time.Since(s.since) >= twinWait {
		return true, nil
	}
	s.checked = time.Now()
	writer, err := s.log.writer(ctx)
	return writer != "" && writer != s.process(), err
}

// yield leaves the log to the process that reads it.
func (s *successor) yield(ctx context.Context) error {
	defer s.leave()
	if s.reconciler.stateLog(s.home) == "" {
		return nil // two processes have made it at the same moment
	}
	if err := s.reconciler.rename(ctx, new(stateCopy), nil); err != nil {
		return err
	}
	s.logger.Warn("another process went on with the events of this one while it was away: both get new events from now on", "log", s.log.name)
	return nil
}

// resume reads the copy when it is this process's turn. If another one has gone on with the events meanwhile,
// and has ended, this process goes on from there.
func (s *successor) resume(ctx context.Context) error {
	c, err := s.log.read(ctx, s.logger)
	if err != nil || c == nil || c.Process == s.process() || s.reconciler.stateLog(s.home) == "" {
		return err
	}
	s.logger.Info("going on with the events of a process that took over from this one and has ended", "log", s.log.name)
	return s.reconciler.rename(ctx, c, &stateLogRef{Name: s.log.name, Home: s.home})
}

// write copies the state if it was saved since.
func (s *successor) write(ctx context.Context) error {
	c, saved, err := s.reconciler.copyState(&stateLogRef{Name: s.log.name, Home: s.home}, s.process(), s.written)
	if err != nil || c == nil {
		return err
	}
	if err = s.log.write(ctx, c); err == nil {
		s.written, s.wrote = saved, time.Now()
	}
	return err
}
