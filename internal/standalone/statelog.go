package standalone

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/records"
)

// The logs on an external broker can outlive the data folder, for example in a container without a volume. So a copy of the state
// is stored on the broker, in a state log. The copy omits the keys, since the broker's other clients may read and write that log.
// A process that starts without a state file takes over the copy left by a process that has exited:
//
//	sidestep.standalone/0   has process A's state. A is running, and is the log's active reader.
//	sidestep.standalone/1   has process B's state. B has exited, so the next process that runs B's channels takes it over.
//
// A state log is ordered, so it has one active reader at a time: the leader. Only the leader may use the state stored in the log.
const (
	// stateLogs is the name prefix of state logs. It cannot collide with a channel's log, because namespaces contain no dot.
	stateLogs     = "sidestep.standalone/"
	stateLogGroup = "process"
)

const (
	// stateLogTimeout is the timeout of a request to the broker.
	stateLogTimeout = 10 * time.Second
	// probeTimeout limits the check that the broker is reachable. It is short because the broker's client blocks instead of
	// failing, so an outage is noticed only when this timeout expires.
	probeTimeout = 3 * time.Second
)

// stateLog is this process's subscription to a log that stores copies of the state.
type stateLog struct {
	name    string
	backend backend.Backend
	sub     backend.Subscription
	latest  *backend.Delivery // the newest copy; it stays unacked until a newer one is stored
}

// openStateLog subscribes to a state log. It returns backend.ErrNotFound if the log does not exist.
func openStateLog(ctx context.Context, b backend.Backend, name string) (*stateLog, error) {
	sub, err := b.Subscribe(ctx, name, stateLogGroup, backend.Options{})
	if err != nil {
		return nil, err
	}
	return &stateLog{name: name, backend: b, sub: sub}, nil
}

// createStateLog creates the state log unless it exists, and subscribes to it.
func createStateLog(ctx context.Context, b backend.Backend, name string) (*stateLog, error) {
	groups := backend.Groups{{Name: stateLogGroup}}
	if _, err := b.EnsureLog(ctx, backend.Log{Name: name, Ordered: true, Retention: backend.Forever, Groups: &groups}); err != nil {
		return nil, err
	}
	return openStateLog(ctx, b, name)
}

// term returns the current leadership term if this process is the log's leader, or else 0.
func (l *stateLog) term() uint64 {
	leader, ok := l.sub.(backend.Leader)
	if !ok {
		return 0
	}
	term, _ := leader.Term()
	return term
}

// read returns the newest state copy, or nil if there is none. Only the log's leader may call it. Records that are not state
// copies are acked and skipped.
func (l *stateLog) read(ctx context.Context, logger *slog.Logger) (*stateCopy, error) {
	// If the previous reader crashed, we get its unacked state copy only after the broker notices the crash. Allow time for that.
	ctx, cancel := context.WithTimeout(ctx, deadReaderTimeout+stateLogTimeout)
	defer cancel()
	lag, err := l.backend.Lag(ctx, l.name, stateLogGroup)
	if err != nil {
		return nil, err
	}
	var newest *stateCopy
	var unknown error // set if the newest state copy is in the format of a later release
	l.latest = nil
	for range lag.Records {
		d, err := l.sub.Receive(ctx)
		if err != nil {
			return nil, fmt.Errorf("read the copy of the state: %w", err)
		}
		if c, wrong := decodeCopy(d.Data); errors.Is(wrong, errNoCopy) {
			logger.Warn("a damaged record among the copies of a state is dropped", "log", l.name, "error", wrong)
			err = l.sub.Ack(d)
		} else {
			newest, unknown, err = c, wrong, l.replace(d)
		}
		if err != nil {
			return nil, err
		}
	}
	if newest != nil && newest.damaged > 0 {
		logger.Warn("the copy of a state has damaged entries, which are left out", "log", l.name, "entries", newest.damaged)
	}
	return newest, unknown
}

// probe returns nil if the broker answers.
func (l *stateLog) probe(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	_, err := l.backend.Lag(ctx, l.name, stateLogGroup)
	return err
}

// writer returns the process that wrote the newest copy, or "" if there is none. The caller need not be the leader.
func (l *stateLog) writer(ctx context.Context) (process string, _ error) {
	ctx, cancel := context.WithTimeout(ctx, stateLogTimeout)
	defer cancel()
	for d, err := range records.OfGroup(ctx, l.backend, l.name, stateLogGroup, backend.Position{}) {
		if err != nil {
			return "", err
		}
		if c, wrong := decodeCopy(d.Data); wrong == nil {
			process = c.Process
		}
	}
	return process, nil
}

// isLost reports whether the broker has lost the log, or the state copy that was stored in it.
func (l *stateLog) isLost(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, stateLogTimeout)
	defer cancel()
	lag, err := l.backend.Lag(ctx, l.name, stateLogGroup)
	return err == nil && lag.Records == 0 || errors.Is(err, backend.ErrNotFound) || errors.Is(err, backend.ErrLost)
}

// replace makes d the current copy of the state. Only that record has to stay in the log, so replace acks the previous one.
func (l *stateLog) replace(d *backend.Delivery) error {
	old := l.latest
	l.latest = d
	if old == nil {
		return nil
	}
	return l.sub.Ack(old)
}

// write stores a copy of the state, and then acks the previous copy.
func (l *stateLog) write(ctx context.Context, c *stateCopy) error {
	data, err := c.encode()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, stateLogTimeout)
	defer cancel()
	if err := l.backend.Publish(ctx, l.name, &backend.Record{Key: stateLogGroup, Data: data}); err != nil {
		return err
	}
	for {
		d, err := l.sub.Receive(ctx)
		if err != nil {
			return err
		}
		if err := l.replace(d); err != nil || bytes.Equal(d.Data, data) {
			return err
		}
	}
}

func (l *stateLog) close() error { return l.sub.Close() }
