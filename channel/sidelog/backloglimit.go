package sidelog

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// BacklogLimits enforces Channel.MaxBacklog. When a channel's slowest subscription reaches that backlog, the channel and its flow's
// entrance refuse external events. Events already inside a flow are still stored, since backlogs could not drain otherwise.
type BacklogLimits struct {
	Backend backend.Admin
	Tables  *flow.Tables
	Logger  *slog.Logger

	over    atomic.Pointer[map[string]*BacklogError] // channels at their limit, keyed by log; nil if there are none
	running sync.Mutex                               // held by the running Watch

	mu sync.Mutex
	// batches counts, by log, the events that Reserve has set aside space for. A plain map would make this exported type incomparable,
	// which would break the API.
	batches *map[string]int64
}

// backlogPoll is how often the backlog of a channel with a limit is checked.
const backlogPoll = time.Second

// BacklogError reports that a channel has reached its backlog limit. It wraps backend.ErrFull.
type BacklogError struct {
	Channel       string
	Events, Limit int64
}

func (e *BacklogError) Error() string {
	return fmt.Sprintf("channel %s has %d events to deliver, and may have %d: %v", e.Channel, e.Events, e.Limit, backend.ErrFull)
}

func (e *BacklogError) Unwrap() error { return backend.ErrFull }

func withLimit(t *flow.Table) (all []*flow.Channel) {
	for _, c := range t.Channels {
		if c.MaxBacklog > 0 {
			all = append(all, c)
		}
	}
	return all
}

// flowID identifies a Sequence or Parallel.
type flowID struct{ namespace, name string }

// flowOf returns the Sequence or Parallel that c is a current part of.
func flowOf(c *flow.Channel) (flowID, bool) {
	for _, s := range c.Subscriptions {
		if s.Part.Flow != "" {
			return flowID{c.Namespace, s.Part.Flow}, !c.Draining && !c.Closed
		}
	}
	return flowID{}, false
}

// withLaterChannels returns c and, if c is a flow's entrance, the flow's other channels that have a limit.
func withLaterChannels(t *flow.Table, c *flow.Channel) []*flow.Channel {
	all := []*flow.Channel{c}
	if id, ok := flowOf(c); ok && c.Entrance() {
		for _, later := range withLimit(t) {
			if of, ok := flowOf(later); ok && of == id && !later.Entrance() {
				all = append(all, later)
			}
		}
	}
	return all
}

// Room returns an error if the channel is over its backlog limit, or is the entrance of a flow that has such a channel.
func (l *BacklogLimits) Room(c *flow.Channel) error {
	if over := l.over.Load(); over != nil {
		if e := (*over)[c.LogName()]; e != nil {
			return e
		}
	}
	return nil
}

// Reserve sets aside space for a batch of n events within c's backlog limit, until release is called. It asks the broker for the current
// backlog, because many batches may have arrived since the last poll.
func (l *BacklogLimits) Reserve(ctx context.Context, c *flow.Channel, n int64) (release func(), _ error) {
	reserved := l.addBatch(c.LogName(), n)
	release = func() { l.addBatch(c.LogName(), -n) }
	for _, c := range withLaterChannels(l.Tables.Current().Table(), c) {
		events, err := largestBacklog(ctx, l.Backend, c)
		if err == nil && events+reserved > c.MaxBacklog {
			err = &BacklogError{Channel: c.LogName(), Events: events + reserved - n, Limit: c.MaxBacklog}
		}
		if err != nil {
			release()
			return nil, err
		}
	}
	return release, nil
}

func (l *BacklogLimits) addBatch(log string, n int64) (total int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.batches == nil {
		l.batches = &map[string]int64{}
	}
	batches := *l.batches
	if batches[log] += n; batches[log] == 0 {
		delete(batches, log)
	}
	return batches[log]
}

// Needed reports whether a channel of the current table has a limit.
func (l *BacklogLimits) Needed() bool { return withLimit(l.Tables.Current().Table()) != nil }

// Watch polls the channels that have a limit, until there are none or ctx ends. If a Watch is already running, it returns at once.
func (l *BacklogLimits) Watch(ctx context.Context) {
	for l.Needed() && ctx.Err() == nil && l.running.TryLock() {
		l.watchAll(ctx)
	}
}

// watchAll polls the backlogs until no channel has a limit or ctx ends. The caller must lock l.running, and watchAll unlocks it.
func (l *BacklogLimits) watchAll(ctx context.Context) {
	defer l.running.Unlock()
	for failed := false; ; {
		limited, err := l.check(ctx)
		if err != nil && !failed && ctx.Err() == nil {
			l.Logger.Warn("cannot tell whether channels have as many events left as they may; trying again", "error", err)
		}
		if failed = err != nil; !limited || !sleep.For(ctx, backlogPoll) {
			return
		}
	}
}

// check finds the channels that are over their limits, and reports whether any channel has a limit. A channel that cannot be
// checked keeps its previous state.
func (l *BacklogLimits) check(ctx context.Context) (limited bool, failed error) {
	channels := withLimit(l.Tables.Current().Table())
	over := make(map[string]*BacklogError)
	for _, c := range channels {
		events, err := largestBacklog(ctx, l.Backend, c)
		if err != nil {
			failed = err
			if was := l.over.Load(); was != nil && (*was)[c.LogName()] != nil {
				over[c.LogName()] = (*was)[c.LogName()]
			}
			continue
		}
		if events >= c.MaxBacklog {
			over[c.LogName()] = &BacklogError{Channel: c.LogName(), Events: events, Limit: c.MaxBacklog}
			if l.Room(c) == nil {
				l.refuseNow(channels, over[c.LogName()])
			}
		}
	}
	closeEntrances(channels, over)
	if len(over) == 0 {
		l.over.Store(nil)
	} else {
		l.over.Store(&over)
	}
	return len(channels) > 0, failed
}

// refuseNow closes a channel that has just become full, because counting the remaining channels can take long.
func (l *BacklogLimits) refuseNow(channels []*flow.Channel, full *BacklogError) {
	over := map[string]*BacklogError{full.Channel: full}
	if was := l.over.Load(); was != nil {
		maps.Copy(over, *was)
	}
	closeEntrances(channels, over)
	l.over.Store(&over)
}

// closeEntrances adds to over the entrance of each flow that has a channel in over.
func closeEntrances(channels []*flow.Channel, over map[string]*BacklogError) {
	full := make(map[flowID]*BacklogError)
	for _, c := range channels {
		if id, ok := flowOf(c); ok && over[c.LogName()] != nil {
			full[id] = over[c.LogName()]
		}
	}
	for _, c := range channels {
		if id, ok := flowOf(c); ok && full[id] != nil && c.Entrance() {
			over[c.LogName()] = full[id]
		}
	}
}

// largestBacklog returns the backlog of a channel's slowest subscription, including events that wait in side logs.
func largestBacklog(ctx context.Context, b backend.Admin, c *flow.Channel) (int64, error) {
	left := make([]int64, 0, len(c.Subscriptions))
	for _, s := range c.Subscriptions {
		all, err := BacklogOf(ctx, b, Group{Log: c.LogName(), UID: s.UID})
		if err := backend.IgnoreNotFound(err); err != nil {
			return 0, err
		}
		left = append(left, all.Unsettled.Records-all.Journaled)
	}
	if len(left) == 0 {
		return 0, nil
	}
	return slices.Max(left), nil
}
