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

// duplicateWindow is the publish retry horizon (see backend.Record).
const duplicateWindow = 10 * time.Second

// How long one process may take to change a stream's subjects, and how often
// another looks whether it is done.
const (
	shardLease = 10 * time.Second
	shardPoll  = 20 * time.Millisecond
)

// shard is one stream, which many logs share. Its list of subjects decides which logs take records:
// a publish to any other subject fails at once, in any process. JetStream changes the list as a
// whole, so one process changes it at a time, and queued changes are made together.
type shard struct {
	b      *Backend
	number int

	mu    sync.Mutex
	queue []*change
	busy  bool

	noted int64 // catalog.life when the catalog got its note of the stream; used by work alone

	used    atomic.Int64 // bytes published to it since the last anchor
	touched atomic.Bool  // an anchor has to follow

	anchorable atomic.Int64 // catalog.life when the anchor's consumer was made
	anchored   time.Time    // when the last anchor was left; used by Backend.anchor alone

	limitLogged atomic.Pointer[time.Time] // when the limit of consumers was last logged

	trim trimState
}

// change adds or removes one subject, raises the limit of consumers, or converts the stream to the wanted retention.
type change struct {
	subject string
	add     bool
	// still, if set, is called once the list is locked. If it returns an error, the change fails with
	// that error.
	still func(context.Context) error
	late  bool // the log gets its subject with its first record
	quiet bool // the log is Quiet
	done  chan error

	moreConsumers, convert bool
}

// add makes the stream take records on subject. It makes the stream if needed.
func (s *shard) add(ctx context.Context, subject string) error {
	return s.change(ctx, &change{subject: subject, add: true, done: make(chan error, 1)})
}

// addLate adds the subject of a log that gets its first record. It fails if the log was sealed or deleted by
// the time that only this process can change the list.
func (s *shard) addLate(ctx context.Context, e entry) error {
	still := func(ctx context.Context) error { return s.b.lives(ctx, e) }
	return s.change(ctx, &change{subject: e.subject, add: true, still: still, late: true, quiet: s.b.late.isQuiet(e.Incarnation), done: make(chan error, 1)})
}

// addIfLive adds the subject of a new log, with the check of addLate.
func (s *shard) addIfLive(ctx context.Context, e entry) error {
	still := func(ctx context.Context) error { return s.b.lives(ctx, e) }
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

// work makes changes until none are left.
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
			default: // it was not made, and its caller knows why
			}
		}
	}
}

// done reports whether no changes wait. The next one begins work anew then.
func (s *shard) done() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.busy = len(s.queue) > 0
	return !s.busy
}

// waiting takes the changes that wait.
func (s *shard) waiting() []*change {
	s.mu.Lock()
	defer s.mu.Unlock()
	batch := s.queue
	s.queue = nil
	return batch
}

// apply makes the changes that wait, and returns them.
func (s *shard) apply() (batch []*change, err error) {
	l := s.b.newLease(fmt.Sprintf("shard.%02x", s.number), shardLease)
	defer func() { l.release(context.WithoutCancel(s.b.ctx)) }()
	for patience := time.Now().Add(s.patience()); ; {
		err = s.tryToApply(l, &batch)
		if !errors.Is(err, errConflict) {
			break
		}
		if time.Now().After(patience) || !sleep.For(s.b.ctx, shardPoll) {
			err = fmt.Errorf("change subjects: another process is at it: %w", backend.ErrUnavailable)
			break
		}
	}
	if err != nil && len(batch) == 0 {
		batch = s.waiting() // their callers have to know
	}
	return batch, err
}

// patience returns how long a change waits for the shard's lease, which outlives a dead holder.
func (s *shard) patience() time.Duration { return s.b.config.RequestTimeout + shardLease }

// tryToApply locks the shard, adds the waiting changes to batch, and applies them all. errConflict:
// another process is changing the shard.
func (s *shard) tryToApply(l *lease, batch *[]*change) error {
	end, err := s.b.changes.take(s.b.ctx)
	if err != nil {
		return err
	}
	defer end()
	ctx, cancel := context.WithTimeout(ahead(s.b.ctx), s.patience())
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
		return errConflict // somebody else may have changed the list at the same time
	}
	return nil
}

// requestConsumer is createConsumer within the stream's present limit.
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
		// A consumer of this name that was just deleted may have written its state file once more, over the new one's.
		_, err = s.b.js.CreateConsumer(ctx, s.b.names.shardStream(s.number), c)
	}
	return err
}

// update reads the list and writes it if it changes.
func (s *shard) update(ctx context.Context, batch []*change) error {
	batch = slices.DeleteFunc(slices.Clone(batch), func(c *change) bool {
		if c.still == nil {
			return false
		}
		err := c.still(ctx)
		if err != nil {
			select {
			case c.done <- err:
			default: // it was said before
			}
		}
		return err != nil
	})
	adds := slices.ContainsFunc(batch, func(c *change) bool { return c.add })
	stream, err := s.stream(ctx)
	var was map[string]bool
	switch {
	case !adds && (errors.Is(err, errGone) || err == nil && stream == nil):
		return nil // nothing is published to a stream that is not there
	case err != nil:
		return err
	case stream != nil:
		was = set(stream.CachedInfo().Config.Subjects)
	}
	next := map[string]bool{s.b.names.anchorSubject(s.number): true}
	maps.Copy(next, was)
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
	if err = s.note(ctx); err == nil { // the process that made the stream may have died before it noted that
		s.noted = life
	}
	return err
}

// The server compares all subjects whenever the subjects of a stream change. So the list does not change for
// every log that gets its first record: it also gets the subjects of other logs without records. It grows by
// the factor othersTimes, up to othersMost subjects, and by a quarter from then on. Checking whether the
// other logs still take records may take up to othersWithin.
const (
	othersTimes  = 4
	othersMost   = 400
	othersWithin = time.Second
)

// addOthers adds the subjects of other logs to the list when it has to change anyway. Quiet logs hardly ever
// need their subjects, so these are added only together with the subject of a quiet log. No other process can
// change the list meanwhile: before it removes the subject of a log, it marks the log as sealed or deleted.
func (s *shard) addOthers(ctx context.Context, subjects map[string]bool, quiet bool) {
	n, began := len(subjects), time.Now()
	most := max(min(othersTimes*n, othersMost), n+n/4)
	for _, e := range s.b.catalog.liveIn(s.number) {
		if len(subjects) >= most || time.Since(began) > othersWithin {
			return
		}
		if !subjects[e.subject] && (quiet || !s.b.late.isQuiet(e.Incarnation)) && s.b.stillTakes(ctx, e) {
			subjects[e.subject] = true
		}
	}
}

// stillTakes reports whether a log takes records. The logs of an embedded server are changed by this process
// alone, so only other servers are asked.
func (b *Backend) stillTakes(ctx context.Context, e entry) bool {
	if b.late != nil {
		return b.late.isLive(e.Incarnation)
	}
	return b.lives(ctx, e) == nil
}

// A stream that was made and is gone may come back, as when its server has passed over it
// (docs/design/jetstream.md); making a new stream in its place would have the server drop
// the old records. So the catalog has a note of each stream.

// errGone: a stream was made and is not there.
var errGone = fmt.Errorf("it is not made anew by itself: %w", backend.ErrUnavailable)

// stream returns the shard's stream, or nil if it was never made. If it was made and is missing,
// the error wraps errGone and names the remedy.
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
	// Another process may have made it, and the note after it, since the first look.
	stream, err = ask(ctx, s.b.catalog.requests, s.b.config.RequestTimeout, look)
	if errors.Is(err, jetstream.ErrStreamNotFound) {
		return nil, fmt.Errorf("stream %s, which holds records of this and other logs, is gone: see in the broker's log why, and restore it; or, to go on without "+
			"those records, delete the messages of subject %s in stream %s: %w", name, s.b.names.shardNote(s.number), s.b.names.catalogStream(), errGone)
	}
	return stream, err
}

// wasMade reports whether the catalog has a note of the stream.
func (s *shard) wasMade(ctx context.Context) (bool, error) {
	revision, err := s.b.catalog.revisionOf(ctx, s.b.names.shardNote(s.number))
	return revision != 0, err
}

// note says in the catalog that the stream was made.
func (s *shard) note(ctx context.Context) error {
	if s.b.config.Memory {
		return nil // it is gone whenever its server ends
	}
	_, err := s.b.catalog.put(ctx, s.b.names.shardNote(s.number), nil, 0)
	if errors.Is(err, errConflict) {
		return nil // it is there
	}
	return err
}

// outdated reports whether a stream was made by a server of before 2.11, which knew no TTL,
// or with other bounds, or for more replicas than one and so with a retention that nobody serves now.
func (s *shard) outdated(stream jetstream.Stream) bool {
	is := &stream.CachedInfo().Config
	return !is.AllowMsgTTL && s.b.catalog.forgets.Load() || s.b.maxBytes > 0 && is.MaxBytes != s.b.maxBytes ||
		max(0, is.MaxMsgsPerSubject) != max(0, s.b.config.MaxRecordsPerLog) ||
		is.Retention == jetstream.LimitsPolicy && s.b.config.Replicas == 1 && !s.b.config.OwnStore
}

func (s *shard) config(subjects map[string]bool) jetstream.StreamConfig {
	c := &s.b.config
	sc := jetstream.StreamConfig{
		Name:        s.b.names.shardStream(s.number),
		Description: "Sidestep: records of the logs of one shard",
		Subjects:    slices.Sorted(maps.Keys(subjects)),
		// A record is kept until every group that existed has acked it. For replicated streams see setRetention.
		Retention:  jetstream.InterestPolicy,
		Discard:    jetstream.DiscardNew,
		Duplicates: duplicateWindow,
		// For the anchor.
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
