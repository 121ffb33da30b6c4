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
	// MaxBacklog limits the bytes of history entries that are buffered in the backend. Lifecycle events have a separate limit of the same
	// size. Neither limit may exceed 1/storeShare of the backend's storage.
	//
	// The limits are soft: a namespace that uses little may still write after they are reached (see budget.Usage).
	MaxBacklog = 256 << 20
	storeShare = 8
	// guaranteedBytes is how much each outbox may hold even when its namespace is over the limit. One workflow's unavailable sink can use
	// up that limit, and must not cost the other workflows their events.
	guaranteedBytes = 64 << 10
	// measureInterval is how often the backend is polled for the sizes of the outboxes.
	measureInterval = 5 * time.Second
	// readWindow is how many records of an outbox a process holds at once.
	readWindow = 256
	// maxHold is how long a process retries a record before returning it to its log. A log cannot move to another backend while a process
	// holds one of its records unacked.
	maxHold = 30 * time.Second
)

var (
	errBacklogFull = errors.New("the backlog is full")
	errHeldTooLong = errors.New("the records go back to their log")
	errRemoved     = errors.New("a flow was removed, with its backlog, while the database was away")
)

// usage tracks the combined size and losses of all history outboxes, or of all lifecycle outboxes.
type usage struct {
	bytes budget.Usage
	limit atomic.Int64
	lost  atomic.Uint64
}

// outbox is a side log that buffers history entries or lifecycle events. Every process both writes and consumes it.
type outbox struct {
	recorder                      *Recorder
	name, namespace, uid, purpose string
	usage                         *usage
	reading                       atomic.Bool
	// stuckSince is nonzero while the database rejects a batch, and is the time at which that batch entered the outbox. Only the reader
	// goroutine uses it.
	stuckSince time.Time
	// refused is set if the last write failed. Tasks do not wait for this log until a write succeeds again.
	refused atomic.Bool

	mu sync.Mutex
	// Backends report only record counts, so bytes is estimated from the records that this process has seen.
	records, bytes int64
	lastSize       int64
	active         bool // records were written or read since the last measurement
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

// Found starts a reader for each named side log that is an outbox of a step in the current table.
func (recorder *Recorder) Found(names []string) {
	for _, name := range names {
		_, uid, purpose, _ := backend.ParseSideLog(name)
		if (purpose == sidelog.Lifecycle || purpose == sidelog.History && recorder.History != nil) && recorder.Tables.Current().Step(uid) != nil {
			recorder.startBackground()
			recorder.outbox(name).startReading()
		}
	}
}

// hasCapacity reports whether the outbox may grow: its namespace is under its limit, or the outbox holds at most guaranteedBytes.
func (o *outbox) hasCapacity() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	limit := o.usage.limit.Load()
	return o.usage.bytes.Admits(o.namespace, limit) || o.bytes <= guaranteedBytes && o.usage.bytes.Total() < limit+limit/2
}

// admit returns an error if the outbox is full. It also does so if the backend is nearly full, to leave the space to users' events.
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

// publish stores a record. Like ingress, it retries transient errors such as a broker restart.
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

// count updates the size estimate for a record that was added (change = 1), removed (-1) or only read (0).
func (o *outbox) count(change int64, rec *backend.Record) {
	const overhead = 128 // bytes that a broker stores with each record
	o.mu.Lock()
	defer o.mu.Unlock()
	o.lastSize, o.active = int64(rec.Size()+overhead), true
	o.resize(o.records+change, o.bytes+change*o.lastSize)
}

// resize sets the outbox's size. The caller must hold o.mu.
func (o *outbox) resize(records, bytes int64) {
	if records <= 0 || bytes <= 0 {
		records, bytes = 0, 0
	}
	o.usage.bytes.Add(o.namespace, bytes-o.bytes)
	o.records, o.bytes = records, bytes
}

// measure refreshes the outboxes' sizes and limits from the backend, because other processes change the outboxes too.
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

// fitLimits scales the backlog limits to the size of the store that holds the named outbox.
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
		// Scale the limits to the store's size right away. Otherwise a burst could fill a small store before the first periodic
		// measurement.
		o.recorder.firstFit.Do(func() {
			o.recorder.spawn("size of the store", func(ctx context.Context) { o.recorder.fitLimits(ctx, o.name) })
		})
		o.recorder.spawn("reader of "+o.purpose, o.read)
	}
}

// read consumes the outbox until its log is deleted.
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
		// The outbox was deleted before its entries reached the database. We know only the record count, so report one lost entry per
		// record.
		o.recorder.lose(&recordedFlow{flowName: flowName{namespace: o.namespace}}, left, o.stuckSince, errRemoved)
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

func (o *outbox) ack(sub backend.Subscription, rec *backend.Delivery) {
	_ = sub.Ack(rec) // a failed ack only causes a harmless redelivery
	o.count(-1, &rec.Record)
}
