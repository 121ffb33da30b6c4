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

// successor lets a new process take over from one whose data folder was lost. It keeps a copy of the state on the default external broker.
//
//   - If we start without a state file, we adopt a copy whose process has exited, provided that it has one of our channels. If there is
//     none, our subscriptions get new UIDs.
//   - We rewrite our copy when the state is saved, when the broker has lost the copy, and before it expires.
//   - If another process adopted our copy while we were down or disconnected, both keep running, and our subscriptions get new UIDs.
type successor struct {
	reconciler *reconciler // reconciler.mu guards the state
	brokers    *brokers
	logger     *slog.Logger

	log     *stateLog // nil while not subscribed
	home    string    // ID of the backend that stores the state log
	since   time.Time // start of the wait for leadership; reset whenever the broker is unreachable
	term    uint64    // leadership term in which the log was last read; 0 if not the leader
	written int64     // value of state.saved when the last copy was written
	wrote   time.Time // when the last copy was written
	checked time.Time // when the copy on the broker was last checked
	failed  bool
}

// stateLogRef identifies the log that stores a copy of the state.
type stateLogRef struct {
	Name string `json:"name"`
	Home string `json:"home"` // backend ID
}

const (
	// deadReaderTimeout is longer than a broker takes to detect that the reader of an ordered log is dead.
	deadReaderTimeout = 15 * time.Second
	// twinWait is how long we wait to become the active reader of our state log before concluding that another process has taken it.
	// Usually we know sooner, because the newest record has the other process's name. But a process that runs on a clone of our data folder
	// has the same name as we do.
	twinWait = 5 * time.Minute
	// leaderPoll is how often a process checks whether it leads the state log.
	leaderPoll = 250 * time.Millisecond
	// lastCopyTimeout is how long shutdown waits for the broker to store the final state copy.
	lastCopyTimeout = 2 * time.Second
	// copyPoll is how often a process checks that the broker still has its state copy.
	copyPoll = 5 * time.Second
	// copiesPerRetention is how many times the state copy is rewritten per Kafka retention period, so that it never expires. Some
	// Kafka services expire the records of every topic.
	copiesPerRetention = 8
)

// place returns the ID and the client of the backend that stores the state copy. It returns nil if the embedded backend is in
// use, because the copy is then a file in that backend's folder.
func (s *successor) place() (home string, b backend.Backend) {
	if s.brokers.active.Load().Backend == manifest.BackendEmbedded {
		return "", nil
	}
	home = s.brokers.homes.Load().Default
	return home, s.brokers.swap.Member(home)
}

// process returns this process's name. Each copy of the state on the broker records the name of its writer.
func (s *successor) process() string { return s.brokers.instance("state") }

// find takes over the state that an exited process left on the broker. If there are several, it picks the first that has one of the wanted
// channels.
func (s *successor) find(ctx context.Context, wanted *channel.Table, report func(format string, v ...any)) error {
	home, b := s.place()
	if b == nil {
		return nil
	}
	var logs []*stateLog
	defer func() {
		for _, l := range logs {
			_ = l.close() // even if this fails, the broker revokes the leadership of a dead reader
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
	for end := time.Now().Add(deadReaderTimeout); len(read) < len(logs) && time.Now().Before(end); {
		for i, l := range logs {
			term := l.term()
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
			return s.reconciler.state.takeOver(c, &stateLogRef{Name: l.name, Home: home})
		}
		report("looking whether one of %d earlier processes on the broker has ended", len(logs)-len(read))
		if !sleep.For(ctx, leaderPoll) {
			return ctx.Err()
		}
	}
	if running := len(logs) - len(read); running > 0 {
		s.logger.Warn("other processes still run on the broker, and keep their events: this one gets only new events. "+
			"To replace a process, stop it before its successor starts, or give both the same --key", "processes", running)
	}
	return nil
}

// run keeps the state copy on the broker up to date until ctx ends.
func (s *successor) run(ctx context.Context) {
	for sleep.For(ctx, leaderPoll) {
		err := s.poll(ctx)
		if err != nil && !s.failed && ctx.Err() == nil {
			s.logger.Warn("cannot copy the state to the broker; trying again. Keep the data folder meanwhile: a process with a new folder needs that copy", "error", err)
		}
		s.failed = err != nil
	}
	s.finish(context.WithoutCancel(ctx))
}

// finish writes a final copy if the state has changed since the last poll, and unsubscribes from the state log.
func (s *successor) finish(ctx context.Context) {
	defer s.leave()
	if s.term == 0 || s.log.term() != s.term {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, lastCopyTimeout)
	defer cancel()
	if err := s.write(ctx); err != nil {
		s.logger.Warn("the broker's copy of the state lacks the last edit: keep the data folder for the next start", "error", err)
	}
}

func (s *successor) poll(ctx context.Context) error {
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
	switch term := s.log.term(); {
	case term == 0 && s.term != 0: // no longer the leader: unsubscribe, so that the next leader gets the unacked state copy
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

// join subscribes to this process's state log. If the process has none yet, join creates one under the first free name.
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
		_ = l.close() // opened only to see whether the log exists
	}
	if s.log, err = createStateLog(ctx, b, name); err != nil {
		return fmt.Errorf("make log %s: %w", name, err)
	}
	s.home, s.since, s.term, s.written = home, time.Now(), 0, -1
	return nil
}

// leave unsubscribes from the state log, so that another process can become its active reader.
func (s *successor) leave() {
	if s.log != nil {
		_ = s.log.close()
	}
	s.log, s.term = nil, 0
}

// isTaken reports whether another process has taken over our state log. It is not enough that we are not the active reader: after a broker
// restart there may be none yet, and a wrong "yes" would make us abandon our events. So either another process must have written the newest
// record, or we must have waited for twinWait with the broker reachable.
func (s *successor) isTaken(ctx context.Context) (bool, error) {
	if err := s.log.probe(ctx); err != nil {
		s.since = time.Now()
		return false, err
	}
	if time.Since(s.since) < deadReaderTimeout || time.Since(s.checked) < copyPoll {
		return false, nil
	}
	if time.Since(s.since) >= twinWait {
		return true, nil
	}
	s.checked = time.Now()
	writer, err := s.log.writer(ctx)
	return writer != "" && writer != s.process(), err
}

// yield gives up our state log and consumer groups, because another process has taken them over. This process continues with new
// subscription UIDs, and therefore new groups.
func (s *successor) yield(ctx context.Context) error {
	defer s.leave()
	if s.reconciler.stateLog(s.home) == "" {
		return nil // we never used this log (another process created it at the same moment), so keep our UIDs
	}
	if err := s.reconciler.rename(ctx, new(stateCopy), nil); err != nil {
		return err
	}
	s.logger.Warn("another process went on with the events of this one while it was away: both get new events from now on", "log", s.log.name)
	return nil
}

// resume runs when this process becomes the active reader of its state log. While we were down or disconnected, another process may have
// taken over the log and then exited. If so, we continue from the state that it wrote.
func (s *successor) resume(ctx context.Context) error {
	c, err := s.log.read(ctx, s.logger)
	if err != nil || c == nil || c.Process == s.process() || s.reconciler.stateLog(s.home) == "" {
		return err
	}
	s.logger.Info("going on with the events of a process that took over from this one and has ended", "log", s.log.name)
	return s.reconciler.rename(ctx, c, &stateLogRef{Name: s.log.name, Home: s.home})
}

// write copies the state to the broker if it was saved since the last copy.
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
