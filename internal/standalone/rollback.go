package standalone

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/replica"
)

// Events that wait, such as for a retry, are stored in extra "side logs", which releases before 0.1 do not read. So a rollback moves them
// to ordinary logs. It lists the new logs in the state file as removed channels, which makes the old release deliver their events.
//
//	side log default/greet-0//<uid>/retry-4s  -->  ordinary log default/greet-0.<new uid>, which drains without a time limit
//
// If the current release is started instead, it delivers those events too.

// untilDelivered is a special deadline, far in the future. The channels that a rollback creates use it to drain without a time limit.
var untilDelivered = forever.AddDate(-2, 0, 0)

// RollBack prepares the data under c.Data for a release before version 0.1. It returns how many events were waiting, and how many
// dead letters it wrote to the given writer.
func RollBack(ctx context.Context, c Config, letters io.Writer) (waited, written int, err error) {
	// A rollback serves no requests, but the replica still needs addresses to listen on.
	c.Listen, c.Admin = "127.0.0.1:0", "127.0.0.1:0"
	if err := c.Validate(); err != nil {
		return 0, 0, err
	}
	p := &process{Config: c, progress: newProgress(c.Logger)}
	if p.set, err = c.Loader().Load(c.Paths); err != nil {
		return 0, 0, err
	}
	if err := p.refuseUnusedData(); err != nil {
		return 0, 0, err
	}
	var undo closers
	defer func() { err = errors.Join(err, undo.close()) }()
	if err := p.openData(&undo); err != nil {
		return 0, 0, err
	}
	if p.replica, err = replica.New(replica.Config{Listen: p.Listen, Admin: p.Admin, Logger: p.Logger}); err != nil {
		return 0, 0, err
	}
	defer func() { err = errors.Join(err, p.replica.Close()) }() // close the replica before its backends and stores
	payloads, err := p.openStores(ctx, &undo)
	if err != nil {
		return 0, 0, err
	}
	if err := p.openEngine(payloads); err != nil {
		return 0, 0, err
	}
	if err := p.state.refusePartitions(); err != nil {
		return 0, 0, err
	}
	logs := &plainLogs{reconciler: p.reconciler, made: make(map[string]*channel.Channel)}
	return p.replica.Dispatcher.RollBack(ctx, channel.Rollback{Log: logs.log, Letters: letters})
}

// refuseUnusedData returns an error for a missing or empty data folder, whose rollback would find nothing and seem to succeed. Processes
// with a shared key keep their events on a broker, so their folder may be new.
func (p *process) refuseUnusedData() error {
	if err := p.resolveData(); err != nil {
		return err
	}
	if entries, _ := os.ReadDir(p.Data); len(entries) == 0 && p.Key == "" {
		return fmt.Errorf("found nothing stored in %s: give the folder of the stopped process with --data", p.Data)
	}
	return nil
}

// refusePartitions returns an error if a channel has several partitions: an older program reads
// only the first.
func (s *state) refusePartitions() error {
	for _, c := range s.Table.Channels {
		if c.Partitions > 1 {
			return fmt.Errorf("channel %s has %d partitions, of which older releases deliver one: remove it from the files, "+
				"and let this release run until it is drained", c.Log().Name, c.Partitions)
		}
	}
	return nil
}

// plainLogs creates ordinary logs for a rollback. Events that wait in side logs move there, so that the old release can read them.
type plainLogs struct {
	reconciler *reconciler
	made       map[string]*channel.Channel
}

// log implements channel.Rollback.Log. It finds or creates the temporary channel that takes over a subscription's waiting events.
func (p *plainLogs) log(ctx context.Context, log, uid string, answers bool) (*channel.Channel, error) {
	key := fmt.Sprint(log, " ", uid, " ", answers)
	if c := p.made[key]; c != nil {
		return c, nil
	}
	l := p.reconciler
	l.mu.Lock()
	defer l.mu.Unlock()
	from := l.state.channel(log)
	if from == nil {
		return nil, nil // A nil channel tells the caller that this log is unknown.
	}
	for _, sub := range from.Subscriptions {
		if sub.UID != uid {
			continue
		}
		c := plainLog(from, sub, answers)
		if err := l.add(ctx, c, untilDelivered); err != nil {
			return nil, err
		}
		p.made[key] = c
		return c, nil
	}
	return nil, nil // A nil channel tells the caller that this subscription is unknown.
}

// plainLog returns a temporary channel that delivers sub's waiting events after a rollback. Its subscription is a copy of sub with a new
// UID. If the two shared a UID, deleting the temporary channel would erase sub's UID from the state.
func plainLog(from *channel.Channel, sub *channel.Subscription, answers bool) *channel.Channel {
	to := *sub
	to.UID, to.Shadow = uuid.NewString(), nil
	if answers {
		to.Subscriber = nil
	}
	main := from.Name
	if log, leftovers := leftoversFrom(from); leftovers {
		main = log[len(from.Namespace)+1:]
	}
	return &channel.Channel{
		Namespace: from.Namespace, Name: main + "." + to.UID, URL: from.URL, Draining: true,
		Ordered: from.Ordered, Shared: true, Subscriptions: []*channel.Subscription{&to}, Replicas: from.Replicas, Retention: from.Retention,
	}
}

// add adds c to the table with the given drain deadline, and creates c's log. The caller holds l.mu.
func (l *reconciler) add(ctx context.Context, c *channel.Channel, until time.Time) error {
	next := &channel.Table{Channels: append(slices.Clone(l.state.Table.Channels), c)}
	if l.brokers != nil {
		if err := l.brokers.place(next); err != nil {
			return err
		}
	}
	l.state.Table, l.state.Deadlines[c.Log().Name] = *next, until
	if err := l.state.save(); err != nil {
		return err
	}
	return l.ensureChannel(ctx, c)
}
