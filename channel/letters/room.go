package letters

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/records"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
)

// What happens when stored dead letters run out of space depends on whether a size limit is set:
//
//	no limit               --> each step has a share of the store. A step whose share is full is paused, and
//	                           resumes automatically once there is space again. Nothing is removed.
//	DeadLetterLimits.Bytes --> the oldest dead letters are removed.
//
// Dead letters that are too old are removed in any case.
const (
	// checkInterval is how often a log is checked for expired dead letters. fastCheckInterval applies while the log is growing or
	// its step is paused.
	checkInterval     = time.Hour
	fastCheckInterval = 10 * time.Second
	// A dead letter log is checked ahead of schedule each time it has grown by 1/limitStep of its size limit.
	limitStep = 8

	// Dead letters may fill half of the store (1/lettersPart), split evenly among the steps that have any. One step gets at most a quarter
	// of that space (1/minSharers), but never less than DefaultDeadLetterBytes.
	lettersPart = 2
	minSharers  = 4
	// defaultShare is how many bytes of dead letters a step may keep if the size of the store is unknown.
	defaultShare = 1 << 30

	// Fractions of a step's dead letter capacity. A warning is logged when usage reaches nearlyFull. A paused step resumes when
	// usage falls below resumeBelow.
	nearlyFull  = 0.8
	resumeBelow = 0.9
)

// Limits on how much of a dead letter log is read to measure it. A sample is enough for an estimate. The whole log is read before a step
// is paused, or before dead letters are deleted for lack of space.
var (
	sample = sizes{records: 100_000, bytes: 64 << 20}
	whole  = sizes{records: math.MaxInt64, bytes: math.MaxInt64}
)

// DeadLettersError reports that a step is paused because its dead letters have used up their space. Room is the capacity and
// Bytes is the amount used, both in bytes. Bytes is 0 while usage is still being measured after startup.
type DeadLettersError struct{ Bytes, Room int64 }

func (e *DeadLettersError) Error() string {
	if e.Bytes == 0 {
		return "paused until its dead letters are counted"
	}
	return fmt.Sprintf("paused: redrive or drop dead letters, which fill their %d MiB", e.Room>>20)
}

// sizes counts the records and bytes that this process has written to or read from a log. The log's total size is extrapolated
// from these, because no backend reports it.
type sizes struct{ records, bytes int64 }

func (s *sizes) add(records, bytes int64) {
	if s.records, s.bytes = s.records+records, max(0, s.bytes+bytes); s.records <= 0 {
		*s = sizes{}
	}
}

// of estimates the total bytes of the given number of records, from the average size seen so far.
func (s *sizes) of(records int64) int64 {
	if s.records == 0 {
		return 0
	}
	return int64(float64(records) * float64(s.bytes) / float64(s.records))
}

// mostOf reports whether we have measured at least 90% of a log with the given number of records.
func (s *sizes) mostOf(records int64) bool { return s.records >= records-records/10 }

func (k *kept) stored(name string, bytes int64) {
	k.mu.Lock()
	defer k.mu.Unlock()
	l := k.log(name)
	first := l.grown == 0
	l.grown += bytes
	l.known.add(1, bytes)
	if first || l.grown > k.step() {
		k.wakeChecker()
	}
}

// taken accounts for a removed dead letter. If the step is paused, the log is checked again, at most once per second.
func (k *kept) taken(name string, bytes int64) {
	k.mu.Lock()
	defer k.mu.Unlock()
	l := k.log(name)
	l.known.add(-1, -bytes)
	if l.paused && time.Since(l.checked) > time.Second {
		l.checked = time.Time{}
		k.wakeChecker()
	}
}

func (k *kept) wakeChecker() {
	select {
	case k.wake <- struct{}{}:
	default:
	}
}

// step returns how many bytes a dead letter log may grow before it is checked again.
func (k *kept) step() int64 {
	if limit := k.limits.Load().Bytes; limit > 0 {
		return limit / limitStep
	}
	return DefaultDeadLetterBytes / limitStep
}

// run checks the dead letter logs that have grown or may hold expired letters, until the context Fetching ends.
func (k *kept) run() {
	ctx := k.store.Fetching
	for {
		names, next := k.due()
		for _, name := range names {
			err := k.check(ctx, name)
			if err != nil && ctx.Err() == nil && !errors.Is(err, records.ErrHeld) {
				k.store.Logger.Warn("cannot look after the room for dead letters; trying again later", "log", name, "error", err)
			}
			k.checked(name, err == nil)
		}
		if len(names) > 0 {
			next = 0 // do not sleep: the checks just made may have changed what is due next
		}
		select {
		case <-ctx.Done():
			return
		case <-k.wake:
		case <-time.After(next):
		}
	}
}

// checked records that a log was just checked. If the check failed ("well" is false), the log is checked again soon.
func (k *kept) checked(name string, well bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	l := k.log(name)
	if l.checked = time.Now(); !well {
		l.grown = max(l.grown, 1)
	}
}

// due returns the logs to check now, and how long to wait before the next call.
func (k *kept) due() (names []string, next time.Duration) {
	k.mu.Lock()
	defer k.mu.Unlock()
	limited := k.limits.Load().Bytes > 0
	next = checkInterval / 4
	for name, l := range k.logs {
		every := checkInterval
		switch {
		case l.uncounted > 0 && l.grown > 0: // the last attempt to measure the log failed
			every = fastCheckInterval
		case l.uncounted > 0 && k.hasStep(name):
			every = 0
		case l.uncounted > 0:
			next = time.Second // poll until this process has loaded the log's step
		case l.paused || l.grown > 0 && !limited:
			every = fastCheckInterval
		}
		if since := time.Since(l.checked); since < every && l.grown <= k.step() {
			next = min(next, every-since)
			continue
		}
		l.grown, l.checked = 0, time.Now()
		names = append(names, name)
	}
	// Measure short logs first, because a step stays paused until its log has been measured.
	slices.SortFunc(names, func(a, b string) int { return cmp.Compare(k.logs[a].uncounted, k.logs[b].uncounted) })
	return names, max(next, time.Second)
}

// check enforces the limits on one step's dead letters. Expired letters are removed. With a configured size limit, the oldest are removed
// to fit it. Without one, the step is paused once its letters fill its share of the store.
func (k *kept) check(ctx context.Context, name string) error {
	log, uid, _, _ := backend.ParseSideLog(name)
	lag, err := k.store.Backend.Lag(ctx, name, uid)
	if err = backend.IgnoreNotFound(err); err != nil {
		return err
	}
	limit := k.limits.Load().Bytes
	room := limit
	if limit <= 0 {
		if room, err = k.share(ctx, log); err != nil {
			return err
		}
	}
	size, err := k.size(ctx, name, lag.Records, room)
	if err != nil {
		return err
	}
	if keep := k.keepOf(log); lag.Records > 0 && (time.Since(lag.Oldest) > keep || limit > 0 && size > limit) {
		if lag.Records, size, err = k.prune(ctx, name, lag.Records, size, keep); err != nil {
			return err
		}
	}
	switch {
	case limit > 0:
		size, room = 0, 1 // with a size limit the step is never paused, so report its log as empty
	case k.wouldPause(name, lag.Records, size, room):
		if size, err = k.count(ctx, name, lag.Records, whole); err != nil {
			return err
		}
	}
	if err := k.weigh(name, size, room); err != nil {
		return err
	}
	return k.store.carryHeld(ctx, log, uid)
}

// wouldPause reports whether, by their estimated size, a step's dead letters take so much space that the step must be paused. If so, the
// caller reads the whole log to get the exact size.
func (k *kept) wouldPause(name string, records, size, room int64) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	l := k.log(name)
	if l.paused {
		// If the number of letters is unchanged, return false to spare the caller from reading the log again.
		return records != l.counted && float64(size) >= resumeBelow*float64(room)
	}
	return size >= room
}

// share returns how many bytes of dead letters each step of a channel may keep if no size limit is configured.
func (k *kept) share(ctx context.Context, log string) (int64, error) {
	store := int64(0)
	if s, ok := k.store.Backend.(backend.StoreSizer); ok {
		var err error
		if store, err = s.StoreSize(ctx, log); err != nil {
			return 0, err
		}
	}
	if store <= 0 {
		return defaultShare, nil
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	sharers := int64(0)
	for _, l := range k.logs {
		if l.known.records > 0 {
			sharers++
		}
	}
	return max(DefaultDeadLetterBytes, store/lettersPart/max(minSharers, sharers)), nil
}

// size estimates a log's bytes from the average size of the records that this process has seen. If it has seen too few of them and the log
// may be nearly full, it reads a sample of the log instead. room is the log's capacity in bytes.
func (k *kept) size(ctx context.Context, name string, records, room int64) (int64, error) {
	k.mu.Lock()
	l := k.log(name)
	if l.known.records > records { // another process has removed records, so scale our totals down
		l.known = sizes{records, l.known.of(records)}
	}
	known := l.known
	k.mu.Unlock()
	if known.mostOf(records) || records < k.fewestToFill(room)/2 {
		return known.of(records), nil
	}
	return k.count(ctx, name, records, sample)
}

// fewestToFill returns how many maximum-size records fit in the given number of bytes.
func (k *kept) fewestToFill(room int64) int64 {
	return room / int64(max(1, k.store.Backend.Limits().MaxRecordBytes))
}

// count measures a dead letter log by reading it, and returns its size in bytes. letters is the number of records in the log. Once it has
// read limit.records or limit.bytes, count stops and estimates the rest.
func (k *kept) count(ctx context.Context, name string, letters int64, limit sizes) (int64, error) {
	var s sizes
	for rec, err := range records.All(ctx, k.store.Backend, name, backend.Position{}) {
		if err != nil {
			return 0, err
		}
		if s.add(1, int64(rec.Size())); s.records >= limit.records || s.bytes >= limit.bytes {
			s = sizes{letters, s.of(letters)}
			break
		}
		if s.records >= letters {
			break
		}
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	l := k.log(name)
	l.known, l.counted = s, letters
	return s.bytes, nil
}

// errEnough stops prune at the first dead letter that may stay.
var errEnough = errors.New("the other dead letters are kept")

// prune removes a log's oldest dead letters until none exceeds the given age and the log is within its size limit. It takes the
// number and total bytes of the dead letters, and returns the updated values.
func (k *kept) prune(ctx context.Context, name string, letters, size int64, keep time.Duration) (int64, int64, error) {
	limit, gone, counted := k.limits.Load().Bytes, 0, false
	err := k.store.Sides.Carry(ctx, name, records.Options{}, func(ctx context.Context, rec *backend.Delivery) (err error) {
		young := time.Since(rec.Stored) <= keep
		if young && limit > 0 && size > limit && !counted {
			// Measure right before deleting, since another process may just have freed space.
			if size, err = k.count(ctx, name, letters-int64(gone), whole); err != nil {
				return err
			}
			counted = true
		}
		if young && (limit <= 0 || size <= limit) {
			return errEnough
		}
		n := int64(rec.Size())
		k.taken(name, n)
		_, uid, _, _ := backend.ParseSideLog(name)
		k.store.record(k.store.Tables.Current().Step(uid), rec, flow.Forgotten, time.Now())
		size, gone = size-n, gone+1
		return nil
	})
	if errors.Is(err, errEnough) {
		err = nil
	}
	k.removed(name, gone)
	return letters - int64(gone), size, err
}

// weigh pauses a step whose dead letters have reached their capacity, and resumes it once there is space again.
func (k *kept) weigh(name string, size, room int64) error {
	log, uid, _, _ := backend.ParseSideLog(name)
	fill := float64(size) / float64(room)
	k.mu.Lock()
	l := k.log(name)
	was := l.paused
	l.uncounted = 0
	l.fill, l.paused = fill, fill >= 1 || was && fill >= resumeBelow
	warn := fill >= nearlyFull && !l.warned && !l.paused
	l.warned = fill >= nearlyFull
	paused := l.paused
	k.mu.Unlock()
	about := []any{"channel", log, "subscription", k.nameOf(uid), "bytes", size, "room", room}
	switch {
	case paused && !was:
		k.store.Logger.Warn("a step is paused, as its dead letters fill their room: send them again or drop them, and it goes on", about...)
	case was && !paused:
		k.store.Logger.Info("a step goes on, as there is room for its dead letters again", about...)
	case warn:
		k.store.Logger.Warn("dead letters have nearly filled their room, and then their step is paused: send them again or drop them", about...)
	}
	var why *DeadLettersError
	if paused {
		why = &DeadLettersError{Bytes: size, Room: room}
	}
	return k.store.Engine.PauseFull(uid, why)
}

// carrier is a Backend whose logs move between brokers.
type carrier interface {
	CarryHeld(ctx context.Context, l backend.Log, group, purpose string) error
}

// carryHeld handles a step that is paused for too many dead letters while its log is moving to another backend. The step's backlog does not
// drain, which would block the move. So carryHeld copies the backlog to the new backend.
func (st *Store) carryHeld(ctx context.Context, log, uid string) error {
	b, ok := st.Backend.(carrier)
	if !ok {
		return nil
	}
	s := st.Tables.Current().Step(uid)
	if s == nil || s.Channel.LogName() != log || s.Full() == nil {
		return nil
	}
	if err := b.CarryHeld(ctx, s.Channel.Log(), uid, sidelog.Paused); err != nil {
		return fmt.Errorf("carry what waits for the paused step to where its log moves: %w", err)
	}
	return nil
}

// nameOf returns the name of a subscription, or its UID if it no longer exists.
func (k *kept) nameOf(uid string) string {
	v := k.store.Tables.Hold()
	defer v.Release()
	if s := v.Step(uid); s != nil {
		return s.FullName()
	}
	return uid
}

// Fill returns the used fraction of a subscription's dead letter capacity; 1 means full.
func (st *Store) Fill(log, uid string) float64 {
	k := &st.kept
	k.mu.Lock()
	defer k.mu.Unlock()
	if l := k.logs[backend.SideLog(log, uid, sidelog.DeadLetters)]; l != nil {
		return l.fill
	}
	return 0
}

// removed reports dead letters that were removed, to the Observer and in the log.
func (k *kept) removed(name string, n int) {
	log, uid, _, _ := backend.ParseSideLog(name)
	for range n {
		k.store.Observer.End(&flow.End{Ending: flow.Forgotten, Log: log, UID: uid})
	}
	k.mu.Lock()
	n = k.log(name).gone.add(n)
	k.mu.Unlock()
	if n > 0 {
		k.store.Logger.Warn("dead letters have expired, or were dropped beyond dead-letters.maxBytes",
			"channel", log, "subscription", uid, "events", n)
	}
}
