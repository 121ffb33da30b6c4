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
	// guaranteedBytes is what an outbox may have beyond that limit: a sink that is down must not cost the other workflows of its
	// namespace their events.
	guaranteedBytes = 64 << 10
	// measureInterval is how often the backend is asked how much the outboxes have.
	measureInterval = 5 * time.Second
	// readWindow is how many records of an outbox a process holds at once.
	readWindow = 256
	// maxHold is how long it holds records that it cannot pass on. A move to another backend has to wait for them.
	maxHold = 30 * time.Second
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
	recorder                      *Recorder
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

func (recorder *Recorder) outbox(name string) *outbox {
	recorder.mu.Lock()
	defer recorder.mu.Unlock()
	o := recorder.outboxes[name]
	if o == nil {
		o = &outbox{recorder: recorder, name: name, usage: &recorder.entries}
		o.namespace, _, _ = strings.Cut(name, "/")
		if _, o.uid, o.purpose, _ = backend.ParseSideLog(name); o.purpose == sidelog.Lifecycle {
			o.usage = &recorder.events
		}
		recorder.outboxes[name] = o
	}
	return o
}

// Found starts to read those of some side logs that are outboxes of the table's steps.
func (recorder *Recorder) Found(names []string) {
	for _, name := range names {
		_, uid, purpose, _ := backend.ParseSideLog(name)
		if (purpose == sidelog.Lifecycle || purpose == sidelog.History && recorder.History != nil) && recorder.Tables.Current().Step(uid) != nil {
			recorder.tend()
			recorder.outbox(name).startReading()
		}
	}
}

// hasCapacity reports whether the outbox is within the share of its namespace, or within its guaranteedBytes.
func (o *outbox) hasCapacity() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	limit := o.usage.limit.Load()
	return o.usage.bytes.Admits(o.namespace, limit) || o.bytes <= guaranteedBytes && o.usage.bytes.Total() < limit+limit/2
}

// admit returns why the outbox takes no record now, or nil. It leaves the last room of a backend to events.
func (o *outbox) admit() error {
	if !o.hasCapacity() {
		return errBacklogFull
	}
	err := o.recorder.Backend.Room(backend.MainLog(o.name))
	if _, isQuota := errors.AsType[*backend.QuotaError](err); isQuota {
		return nil
	}
	return err
}

// publish stores a record. It tries again while the broker restarts, as a request from outside does.
func (o *outbox) publish(ctx context.Context, s *flow.Step, rec *backend.Record) error {
	ctx, cancel := context.WithTimeout(ctx, engine.PublishHorizon)
	defer cancel()
	rec.Dedup = o.recorder.Nonces.Next()
	err := o.recorder.Sides.Publish(ctx, s, o.purpose, rec)
	for pauses := (sleep.Backoff{First: 20 * time.Millisecond, Max: engine.PublishMaxPause}); backend.Transient(err) && pauses.Wait(ctx); {
		err = o.recorder.Sides.Publish(ctx, s, o.purpose, rec)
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
func (recorder *Recorder) measure(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	recorder.mu.Lock()
	all := slices.Collect(maps.Values(recorder.outboxes))
	recorder.mu.Unlock()
	largest, largestSize := "", int64(0)
	for _, o := range all {
		if size := o.measure(ctx); size > largestSize {
			largest, largestSize = o.name, size
		}
	}
	if largestSize > 0 {
		recorder.fitLimits(ctx, largest)
	}
}

// fitLimits sets the limits by the size of the store that has an outbox.
func (recorder *Recorder) fitLimits(ctx context.Context, outbox string) {
	if sizer, knows := recorder.Backend.(backend.StoreSizer); knows {
		if size, err := sizer.StoreSize(ctx, backend.MainLog(outbox)); err == nil && size > 0 {
			recorder.entries.limit.Store(min(MaxBacklog, size/storeShare))
			recorder.events.limit.Store(min(MaxBacklog, size/storeShare))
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
	lag, err := o.recorder.Backend.Lag(ctx, o.name, o.uid)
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
		o.recorder.firstFit.Do(func() { // A burst could fill a small store before the first measure.
			o.recorder.spawn("size of the store", func(ctx context.Context) { o.recorder.fitLimits(ctx, o.name) })
		})
		o.recorder.spawn("reader of "+o.purpose, o.read)
	}
}

// read empties the outbox until its log is gone.
func (o *outbox) read(ctx context.Context) {
	pauses := sleep.Backoff{First: 100 * time.Millisecond, Max: measureInterval}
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
		o.recorder.lose(&recordedFlow{flowName: flowName{namespace: o.namespace}}, left, o.stuckSince, errRemoved) // each has an entry at least
	}
	o.recorder.mu.Lock()
	defer o.recorder.mu.Unlock()
	if o.reading.Store(false); o.recorder.Tables.Current().Step(o.uid) == nil {
		delete(o.recorder.outboxes, o.name)
	}
}

func (o *outbox) session(ctx context.Context) error {
	sub, err := o.recorder.Backend.Subscribe(ctx, o.name, o.uid, backend.Options{Window: readWindow, Buffer: recordBytes})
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
