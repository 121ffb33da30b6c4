package recording

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
	"github.com/sidestep-dev/sidestep/internal/base/budget"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

const (
	// MaxBacklog is how many bytes of entries may wait in the backend, and how many of lifecycle events. Each gets no more than
	// one part in storeShare of a store whose size is known. budget.Usage adds a reserve for the namespaces that have little.
	MaxBacklog = 256 << 20
	storeShare = 8
	// ownRoom is what an outbox may have beyond that limit: a sink that is down must not cost the other workflows of its
	// namespace their events.
	ownRoom = 64 << 10
	// measureEvery is how often the backend is asked how much the outboxes have.
	measureEvery = 5 * time.Second
	// readWindow is how many records of an outbox a process holds at once.
	readWindow = 256
	// holdMost is how long it holds records that it cannot pass on. A move to another backend has to wait for them.
	holdMost = 30 * time.Second
)

var (
	errBacklogFull = errors.New("the backlog is full")
	errHeldTooLong = errors.New("the records go back to their log")
	errRemoved     = errors.New("a flow was removed, with its backlog, while the database was away")
)

// usage is that of all outboxes with one purpose.
type usage struct {
	bytes budget.Usage
	limit atomic.Int64
	lost  atomic.Uint64
}

// outbox is a side log that every process fills and empties.
type outbox struct {
	room                          *Room
	name, namespace, uid, purpose string
	usage                         *usage
	reading                       atomic.Bool
	// stuckSince is the time of the last batch if the database has refused it. Only the reader uses it.
	stuckSince time.Time
	// refused: the last write has failed. Until one succeeds no task waits for this log.
	refused atomic.Bool

	mu sync.Mutex
	// A backend counts only records, so bytes is an estimate from those that this process has seen.
	records, bytes int64
	lastSize       int64
	active         bool // records have come or gone since it was measured
	unwritten
}

func (room *Room) outbox(name string) *outbox {
	room.mu.Lock()
	defer room.mu.Unlock()
	o := room.outboxes[name]
	if o == nil {
		o = &outbox{room: room, name: name, usage: &room.entries}
		o.namespace, _, _ = strings.Cut(name, "/")
		if _, o.uid, o.purpose, _ = backend.ParseSideLog(name); o.purpose == sidelog.Lifecycle {
			o.usage = &room.events
		}
		room.outboxes[name] = o
	}
	return o
}

// Found starts to read those of some side logs that are outboxes of the table's steps.
func (room *Room) Found(names []string) {
	for _, name := range names {
		_, uid, purpose, _ := backend.ParseSideLog(name)
		if (purpose == sidelog.Lifecycle || purpose == sidelog.History && room.History != nil) && room.Tables.Current().Step(uid) != nil {
			room.tend()
			room.outbox(name).startReading()
		}
	}
}

// hasRoom reports whether the outbox is within the share of its namespace, or within its ownRoom.
func (o *outbox) hasRoom() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	limit := o.usage.limit.Load()
	return o.usage.bytes.Admits(o.namespace, limit) || o.bytes <= ownRoom && o.usage.bytes.Total() < limit+limit/2
}

// admit returns why the outbox takes no record now, or nil. It leaves the last room of a backend to events.
func (o *outbox) admit() error {
	if !o.hasRoom() {
		return errBacklogFull
	}
	err := o.room.Backend.Room(backend.MainLog(o.name))
	if _, isQuota := errors.AsType[*backend.QuotaError](err); isQuota {
		return nil
	}
	return err
}

// publish stores a record. It tries again while the broker restarts, as a request from outside does.
func (o *outbox) publish(ctx context.Context, s *flow.Step, rec *backend.Record) error {
	ctx, cancel := context.WithTimeout(ctx, engine.PublishHorizon)
	defer cancel()
	rec.Dedup = o.room.Nonces.Next()
	err := o.room.Sides.Publish(ctx, s, o.purpose, rec)
	for pauses := (sleep.Backoff{First: 20 * time.Millisecond, Max: engine.PublishMaxPause}); backend.Transient(err) && pauses.Wait(ctx); {
		err = o.room.Sides.Publish(ctx, s, o.purpose, rec)
	}
	if o.refused.Store(err != nil); err == nil {
		o.count(1, rec)
		o.startReading()
	}
	return err
}

// count notes a record that has come (1), has gone (-1), or was only seen (0).
func (o *outbox) count(change int64, rec *backend.Record) {
	const overhead = 128 // of a record in a broker's files
	o.mu.Lock()
	defer o.mu.Unlock()
	o.lastSize, o.active = int64(rec.Size()+overhead), true
	o.resize(o.records+change, o.bytes+change*o.lastSize)
}

// resize is called with o.mu held.
func (o *outbox) resize(records, bytes int64) {
	if records <= 0 || bytes <= 0 {
		records, bytes = 0, 0
	}
	o.usage.bytes.Add(o.namespace, bytes-o.bytes)
	o.records, o.bytes = records, bytes
}

// measure corrects the sizes of the outboxes, which other processes change too, and their limit.
func (room *Room) measure(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	room.mu.Lock()
	all := slices.Collect(maps.Values(room.outboxes))
	room.mu.Unlock()
	largest, most := "", int64(0)
	for _, o := range all {
		if size := o.measure(ctx); size > most {
			largest, most = o.name, size
		}
	}
	if most > 0 {
		room.fitLimits(ctx, largest)
	}
}

// fitLimits sets the limits by the size of the store that has an outbox.
func (room *Room) fitLimits(ctx context.Context, outbox string) {
	if sizer, knows := room.Backend.(backend.StoreSizer); knows {
		if size, err := sizer.StoreSize(ctx, backend.MainLog(outbox)); err == nil && size > 0 {
			room.entries.limit.Store(min(MaxBacklog, size/storeShare))
			room.events.limit.Store(min(MaxBacklog, size/storeShare))
		}
	}
}

func (o *outbox) measure(ctx context.Context) (bytes int64) {
	o.mu.Lock()
	idle := !o.active && o.records == 0
	o.active = false
	o.mu.Unlock()
	if idle {
		return 0
	}
	lag, err := o.room.Backend.Lag(ctx, o.name, o.uid)
	o.mu.Lock()
	defer o.mu.Unlock()
	switch {
	case err != nil:
	case o.records > 0:
		o.resize(lag.Records, lag.Records*(o.bytes/o.records))
	default:
		o.resize(lag.Records, lag.Records*o.lastSize)
	}
	return o.bytes
}

func (o *outbox) startReading() {
	if !o.reading.Swap(true) {
		o.room.firstFit.Do(func() { // A burst could fill a small store before the first measure.
			o.room.spawn("size of the store", func(ctx context.Context) { o.room.fitLimits(ctx, o.name) })
		})
		o.room.spawn("reader of "+o.purpose, o.read)
	}
}

// read empties the outbox until its log is gone.
func (o *outbox) read(ctx context.Context) {
	pauses := sleep.Backoff{First: 100 * time.Millisecond, Max: measureEvery}
	for !errors.Is(o.session(ctx), backend.ErrNotFound) {
		if !pauses.Wait(ctx) {
			return
		}
	}
	o.mu.Lock()
	left := o.records
	o.resize(0, 0)
	o.mu.Unlock()
	if left > 0 && !o.stuckSince.IsZero() {
		o.room.lose(&recordedFlow{flowName: flowName{namespace: o.namespace}}, left, o.stuckSince, errRemoved) // each has an entry at least
	}
	o.room.mu.Lock()
	defer o.room.mu.Unlock()
	if o.reading.Store(false); o.room.Tables.Current().Step(o.uid) == nil {
		delete(o.room.outboxes, o.name)
	}
}

func (o *outbox) session(ctx context.Context) error {
	sub, err := o.room.Backend.Subscribe(ctx, o.name, o.uid, backend.Options{Window: readWindow, Buffer: recordBytes})
	if err != nil {
		return err
	}
	defer sub.Close()
	if o.purpose == sidelog.Lifecycle {
		return o.sendEvents(ctx, sub)
	}
	return o.feed(ctx, sub)
}

func (o *outbox) settle(sub backend.Subscription, rec *backend.Delivery) {
	_ = sub.Ack(rec) // else it comes again, which does no harm
	o.count(-1, &rec.Record)
}
