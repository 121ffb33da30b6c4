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

// The logs of an external broker outlive the data folder, for example in a container without a volume. So
// a copy of the state is in a log beside them, without the keys, since others may read and write there. A
// process that starts without a state file goes on from the copy of a process that has ended:
//
//	sidestep.standalone/0   read by process A: the copy of its state
//	sidestep.standalone/1   read by nobody: process B has ended; the next process that runs B's channels goes on from it
//
// The log is ordered, so one process at a time reads it. That process alone goes on with the state.
const (
	stateLogs     = "sidestep.standalone/" // no namespace has a dot in its name
	stateLogGroup = "process"
)

const (
	// stateLogLimit limits a request to the broker.
	stateLogLimit = 10 * time.Second
	// probeLimit is short, as a client would otherwise sit out an outage and report none.
	probeLimit = 3 * time.Second
)

// stateLog is one of these logs, as a member of the group of its readers.
type stateLog struct {
	name    string
	backend backend.Backend
	sub     backend.Subscription
	latest  *backend.Delivery // the newest copy; it stays unsettled until a newer one is stored
}

// openStateLog joins the readers of a log. backend.ErrNotFound: there is no such log.
func openStateLog(ctx context.Context, b backend.Backend, name string) (*stateLog, error) {
	sub, err := b.Subscribe(ctx, name, stateLogGroup, backend.Options{})
	if err != nil {
		return nil, err
	}
	return &stateLog{name: name, backend: b, sub: sub}, nil
}

// makeStateLog makes the log unless it exists, and joins its readers.
func makeStateLog(ctx context.Context, b backend.Backend, name string) (*stateLog, error) {
	groups := backend.Groups{{Name: stateLogGroup}}
	if _, err := b.EnsureLog(ctx, backend.Log{Name: name, Ordered: true, Retention: backend.Forever, Groups: &groups}); err != nil {
		return nil, err
	}
	return openStateLog(ctx, b, name)
}

// turn returns the term in which this process leads the log, or 0.
func (l *stateLog) turn() uint64 {
	leader, ok := l.sub.(backend.Leader)
	if !ok {
		return 0
	}
	term, _ := leader.Term()
	return term
}

// read returns the newest copy, nil if there is none. It is for the process whose turn it is. Records that are
// no copies are settled.
func (l *stateLog) read(ctx context.Context, logger *slog.Logger) (*stateCopy, error) {
	// A copy that was on its way to the last reader comes only when the broker has given up on that reader.
	ctx, cancel := context.WithTimeout(ctx, deadReader+stateLogLimit)
	defer cancel()
	lag, err := l.backend.Lag(ctx, l.name, stateLogGroup)
	if err != nil {
		return nil, err
	}
	var newest *stateCopy
	var unknown error // the newest copy is of a later release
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
	ctx, cancel := context.WithTimeout(ctx, probeLimit)
	defer cancel()
	_, err := l.backend.Lag(ctx, l.name, stateLogGroup)
	return err
}

// writer returns the process that wrote the newest copy, "" if there is none. It needs no turn.
func (l *stateLog) writer(ctx context.Context) (process string, _ error) {
	ctx, cancel := context.WithTimeout(ctx, stateLogLimit)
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

// isLost reports whether the broker has lost the log, or its copy.
func (l *stateLog) isLost(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, stateLogLimit)
	defer cancel()
	lag, err := l.backend.Lag(ctx, l.name, stateLogGroup)
	return err == nil && lag.Records == 0 || errors.Is(err, backend.ErrNotFound) || errors.Is(err, backend.ErrLost)
}

// replace settles the copy that d replaces.
func (l *stateLog) replace(d *backend.Delivery) error {
	old := l.latest
	l.latest = d
	if old == nil {
		return nil
	}
	return l.sub.Ack(old)
}

// write stores a copy, and then settles the one before.
func (l *stateLog) write(ctx context.Context, c *stateCopy) error {
	data, err := c.encode()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, stateLogLimit)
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
