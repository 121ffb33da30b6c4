package natsbackend

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go/jetstream"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// duplicateWindow is how long the server deduplicates publishes. It must cover a publisher's retries (see backend.Record).
const duplicateWindow = 10 * time.Second

// shardLease is how long one process may take to change a stream's subjects. Other processes poll for the lease every shardPoll.
const (
	shardLease = 10 * time.Second
	shardPoll  = 20 * time.Millisecond
)

// shard is one stream shared by many logs. Its subject list determines which logs accept records: a publish to any other subject
// fails immediately, in every process. JetStream can only replace the whole list, so one process changes it at a time, and queued
// changes are applied as a batch.
type shard struct {
	b      *Backend
	number int

	mu          sync.Mutex
	queue       []*change
	busy        bool
	spares      []backend.Incarnation // see spares.go
	wantsSpares bool

	noted int64 // generation of the catalog in which this stream was last recorded; used only by shard.work

	used    atomic.Int64 // bytes published since the last anchor (a filler message; see anchor.go)
	touched atomic.Bool  // the stream has changed and needs a new anchor

	anchorable atomic.Int64 // generation of the catalog when the consumer of anchor messages was created
	anchored   time.Time    // when the last anchor was published; used only by Backend.anchor

	limitLogged atomic.Pointer[time.Time] // when we last logged that the stream has reached its consumer limit

	trim    trimmer
	batches publishBatches
}

// change is a queued update of a stream's configuration: add or remove a subject, raise the consumer limit, or switch the retention.
type change struct {
	subject string
	add     bool
	// still is an optional precondition, checked under the stream's lock. If it returns an error, the change fails with that error.
	still func(context.Context) error
	late  bool // the subject is being added lazily, for the log's first record
	quiet bool // the log expects few records; see backend.Log.Quiet
	done  chan error

	moreConsumers, convert bool
}

// add adds subject to the stream, creating the stream if needed.
func (s *shard) add(ctx context.Context, subject string) error {
	return s.change(ctx, &change{subject: subject, add: true, done: make(chan error, 1)})
}

// addLate adds a log's missing subject to the stream when a publish needs it. It must not reopen a log that was just sealed or deleted, so
// it checks the log's state under the stream's lock.
func (s *shard) addLate(ctx context.Context, e entry) error {
	still := func(ctx context.Context) error { return s.b.checkLive(ctx, e) }
	return s.change(ctx, &change{subject: e.subject, add: true, still: still, late: true, quiet: s.b.late.isQuiet(e.Incarnation), done: make(chan error, 1)})
}

// addIfLive adds the subject of a new log. Like addLate, it fails if the log was sealed or deleted in the meantime.
func (s *shard) addIfLive(ctx context.Context, e entry) error {
	still := func(ctx context.Context) error { return s.b.checkLive(ctx, e) }
	return s.change(ctx, &change{subject: e.subject, add: true, still: still, done: make(chan error, 1)})
}

// remove makes publishes to subject fail. Stored records stay.
func (s *shard) remove(ctx context.Context, subject string) error {
	return s.change(ctx, &change{subject: subject, done: make(chan error, 1)})
}

func (s *shard) change(ctx context.Context, c *change) error {
	s.mu.Lock()
	s.queue = append(s.queue, c)
	lead := !s.busy
	s.busy = true
	s.mu.Unlock()
	if lead && !s.b.spawn(s.work) {
		return fmt.Errorf("change subjects: %w", backend.ErrClosed)
	}
	select {
	case err := <-c.done:
		return err
	case <-ctx.Done():
		return fmt.Errorf("change subjects: %w", contextError(ctx))
	case <-s.b.ctx.Done():
		return fmt.Errorf("change subjects: %w", backend.ErrClosed)
	}
}

// work applies queued changes until none are left.
func (s *shard) work() {
	for {
		s.b.entries.wait(s.b.ctx, s.b.gather)
		if s.done() {
			return
		}
		batch, err := s.apply()
		for _, c := range batch {
			select {
			case c.done <- err:
			default: // the change failed its precondition and already has that error
			}
		}
	}
}

// done reports whether the queue is empty. If so, it clears s.busy, so that the next change starts a new worker.
func (s *shard) done() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.busy = len(s.queue) > 0
	return !s.busy
}

// waiting removes and returns the queued changes.
func (s *shard) waiting() []*change {
	s.mu.Lock()
	defer s.mu.Unlock()
	batch := s.queue
	s.queue = nil
	return batch
}

// apply applies the queued changes and returns them.
func (s *shard) apply() (batch []*change, err error) {
	l := s.b.newLease(fmt.Sprintf("shard.%02x", s.number), shardLease)
	defer func() { l.release(context.WithoutCancel(s.b.ctx)) }()
	for deadline := time.Now().Add(s.leaseWait()); ; {
		err = s.tryToApply(l, &batch)
		if !errors.Is(err, errConflict) {
			break
		}
		if time.Now().After(deadline) || !sleep.For(s.b.ctx, shardPoll) {
			err = fmt.Errorf("change subjects: another process is at it: %w", backend.ErrUnavailable)
			break
		}
	}
	if err != nil && len(batch) == 0 {
		batch = s.waiting() // fail the queued changes, so that their callers get the error
	}
	return batch, err
}

// leaseWait returns how long a change waits for the shard's lease. It is long enough for a dead holder's lease to expire.
func (s *shard) leaseWait() time.Duration { return s.b.config.RequestTimeout + shardLease }

// tryToApply locks the shard, adds the queued changes to batch, and applies them all. It returns errConflict if another process
// is changing the shard.
func (s *shard) tryToApply(l *lease, batch *[]*change) error {
	end, err := s.b.changes.take(s.b.ctx)
	if err != nil {
		return err
	}
	defer end()
	ctx, cancel := context.WithTimeout(ahead(s.b.ctx), s.leaseWait())
	defer cancel()
	e := s.b.config.Server
	if e != nil {
		e.shards[s.number].Lock()
		defer e.shards[s.number].Unlock()
	} else if err := l.acquire(ctx); err != nil {
		return err
	}
	*batch = append(*batch, s.waiting()...)
	if err := s.update(ctx, *batch); err != nil {
		return adminError("change subjects", err)
	}
	if e == nil && !l.held() {
		return errConflict // the lease expired, so another process may have changed the subjects concurrently
	}
	return nil
}

// requestConsumer creates a consumer. Unlike createConsumer, it does not raise the stream's consumer limit.
func (s *shard) requestConsumer(ctx context.Context, c jetstream.ConsumerConfig) error {
	if e := s.b.config.Server; e != nil {
		e.shards[s.number].RLock()
		defer e.shards[s.number].RUnlock()
	}
	end, err := s.b.catalog.requests.take(ctx)
	if err != nil {
		return err
	}
	defer end()
	ctx, cancel := context.WithTimeout(ctx, s.b.config.RequestTimeout)
	defer cancel()
	_, err = s.b.js.CreateConsumer(ctx, s.b.names.shardStream(s.number), c)
	if hasCode(err, codeConsumerNotMade) {
		// Retry once: a just-deleted consumer of the same name may have overwritten the new consumer's state file.
		_, err = s.b.js.CreateConsumer(ctx, s.b.names.shardStream(s.number), c)
	}
	return err
}

// update applies batch to the stream's configuration, and writes the configuration only if it has changed.
func (s *shard) update(ctx context.Context, batch []*change) error {
	batch = slices.DeleteFunc(slices.Clone(batch), func(c *change) bool {
		if c.still == nil {
			return false
		}
		err := c.still(ctx)
		if err != nil {
			select {
			case c.done <- err:
			default: // an earlier attempt already reported an error
			}
		}
		return err != nil
	})
	adds := slices.ContainsFunc(batch, func(c *change) bool { return c.add })
	stream, err := s.stream(ctx)
	var was map[string]bool
	switch {
	case !adds && (errors.Is(err, errGone) || err == nil && stream == nil):
		return nil // a missing stream has no subjects to remove
	case err != nil:
		return err
	case stream != nil:
		was = set(stream.CachedInfo().Config.Subjects)
	}
	next := map[string]bool{s.b.names.anchorSubject(s.number): true}
	maps.Copy(next, was)
	s.addSpares(next)
	late := slices.DeleteFunc(slices.Clone(batch), func(c *change) bool { return !c.late || was[c.subject] })
	if len(late) > 0 {
		s.addOthers(ctx, next, slices.ContainsFunc(late, func(c *change) bool { return c.quiet }))
	}
	for _, c := range batch {
		if c.add {
			next[c.subject] = true
		} else {
			delete(next, c.subject)
		}
	}
	config := s.config(next)
	if stream != nil {
		config.MaxConsumers = stream.CachedInfo().Config.MaxConsumers
	}
	if config.Replicas, err = s.b.replicasOf(ctx, stream); err != nil {
		return err
	}
	convert := slices.ContainsFunc(batch, func(c *change) bool { return c.convert })
	if err := s.setRetention(ctx, &config, stream, convert); err != nil {
		return err
	}
	if stream == nil || s.outdated(stream) || !maps.Equal(next, was) || convert && config.Retention != stream.CachedInfo().Config.Retention {
		if _, err := putStream(ctx, s.b.js, config); err != nil {
			return err
		}
	}
	if slices.ContainsFunc(batch, func(c *change) bool { return c.moreConsumers }) {
		s.allowMoreConsumers(ctx, config)
	}
	life := s.b.catalog.life.Load()
	if s.noted == life {
		return nil
	}
	if err = s.note(ctx); err == nil { // record even an existing stream in the catalog: its creator may have died first
		s.noted = life
	}
	return err
}

// Updating a stream's subjects is expensive, so addOthers also adds subjects that other logs may need later. These are its limits.
const (
	othersTimes  = 4           // one update may grow the subject list by this factor
	maxOthers    = 400         // beyond this many subjects, the list grows only by a quarter
	othersWithin = time.Second // the time allowed for choosing the subjects
)

// addOthers puts the subjects of other logs into a pending stream update, so that those logs will not need an update of their own. Pass
// quiet=true to include rarely used logs (Log.Quiet). The caller must hold the stream's lock.
func (s *shard) addOthers(ctx context.Context, subjects map[string]bool, quiet bool) {
	n, began := len(subjects), time.Now()
	limit := max(min(othersTimes*n, maxOthers), n+n/4)
	for _, e := range s.b.catalog.liveIn(s.number) {
		if len(subjects) >= limit || time.Since(began) > othersWithin {
			return
		}
		// Do not reopen a log whose subject was removed to block writes. Such a log is marked in the catalog first, so stillTakes knows.
		if !subjects[e.subject] && (quiet || !s.b.late.isQuiet(e.Incarnation)) && s.b.stillTakes(ctx, e) {
			subjects[e.subject] = true
		}
	}
}

// stillTakes reports whether a log still accepts records. With Config.LateGroups it answers from memory, because the server is
// then embedded and no other process can change the log.
func (b *Backend) stillTakes(ctx context.Context, e entry) bool {
	if b.late != nil {
		return b.late.isLive(e.Incarnation)
	}
	return b.checkLive(ctx, e) == nil
}

// A missing stream must not be silently recreated: the server may only have failed to load it, and recreating it would destroy recoverable
// records (docs/design/jetstream.md). So the catalog remembers which streams were created.

// errGone means that a stream was created earlier but is now missing.
var errGone = fmt.Errorf("it is not made anew by itself: %w", backend.ErrUnavailable)

// stream returns the shard's stream, or nil if it was never created. If it was created but is missing, the error wraps errGone
// and explains how to recover.
func (s *shard) stream(ctx context.Context) (jetstream.Stream, error) {
	name := s.b.names.shardStream(s.number)
	look := func(ctx context.Context) (jetstream.Stream, error) { return s.b.js.Stream(ctx, name) }
	stream, err := ask(ctx, s.b.catalog.requests, s.b.config.RequestTimeout, look)
	if !errors.Is(err, jetstream.ErrStreamNotFound) {
		return stream, err
	}
	if made, err := s.wasMade(ctx); err != nil || !made {
		return nil, err
	}
	// The catalog says that the stream was created, but we did not find it. Look again, in case another process has only just created it.
	stream, err = ask(ctx, s.b.catalog.requests, s.b.config.RequestTimeout, look)
	if errors.Is(err, jetstream.ErrStreamNotFound) {
		return nil, fmt.Errorf("stream %s, which holds records of this and other logs, is gone: see in the broker's log why, and restore it; or, to go on without "+
			"those records, delete the messages of subject %s in stream %s: %w", name, s.b.names.shardNote(s.number), s.b.names.catalogStream(), errGone)
	}
	return stream, err
}

// wasMade reports whether the catalog records that the stream was created.
func (s *shard) wasMade(ctx context.Context) (bool, error) {
	revision, err := s.b.catalog.revisionOf(ctx, s.b.names.shardNote(s.number))
	return revision != 0, err
}

// note records in the catalog that the stream was created.
func (s *shard) note(ctx context.Context) error {
	if s.b.config.Memory {
		return nil // an in-memory stream is expected to vanish when the server stops
	}
	_, err := s.b.catalog.put(ctx, s.b.names.shardNote(s.number), nil, 0)
	if errors.Is(err, errConflict) {
		return nil // already recorded
	}
	return err
}

// outdated reports whether a stream's configuration needs an update, because the server or our Config has changed.
func (s *shard) outdated(stream jetstream.Stream) bool {
	is := &stream.CachedInfo().Config
	return !is.AllowMsgTTL && s.b.catalog.supportsTTL.Load() || s.b.maxBytes > 0 && is.MaxBytes != s.b.maxBytes ||
		max(0, is.MaxMsgsPerSubject) != max(0, s.b.config.MaxRecordsPerLog) ||
		is.Retention == jetstream.LimitsPolicy && s.b.config.Replicas == 1 && !s.b.config.OwnStore // nobody would remove acked records
}

func (s *shard) config(subjects map[string]bool) jetstream.StreamConfig {
	c := &s.b.config
	sc := jetstream.StreamConfig{
		Name:        s.b.names.shardStream(s.number),
		Description: "Sidestep: records of the logs of one shard",
		Subjects:    slices.Sorted(maps.Keys(subjects)),
		// A record is kept until all groups that existed when it was stored have acked it. See setRetention for replicated streams.
		Retention:  jetstream.InterestPolicy,
		Discard:    jetstream.DiscardNew,
		Duplicates: duplicateWindow,
		// The dummy messages that we publish to each stream (anchor.go) need a TTL.
		AllowMsgTTL: true,
		Replicas:    c.Replicas,
		MaxBytes:    s.b.maxBytes,
	}
	if c.Memory {
		sc.Storage = jetstream.MemoryStorage
	}
	if s.b.maxBytes == 0 {
		sc.MaxBytes = -1
	}
	if c.MaxRecordsPerLog > 0 {
		sc.MaxMsgsPerSubject = c.MaxRecordsPerLog
		sc.DiscardNewPerSubject = true
	}
	return sc
}

func set(items []string) map[string]bool {
	m := make(map[string]bool, len(items))
	for _, i := range items {
		m[i] = true
	}
	return m
}
