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

// Kept dead letters fill their room in time. The consequence depends on whether a limit is set:
//
//	no limit               --> each step has a share of the store. A step whose share is full is paused, and
//	                           goes on by itself as soon as there is room again: nothing is removed.
//	DeadLetterLimits.Bytes --> the oldest dead letters are removed.
//
// Dead letters that are too old are removed in any case.
const (
	// lookEvery is how often the age of a log's dead letters is checked; lookSoon is how often they are
	// checked while they grow, or while their step is paused.
	lookEvery = time.Hour
	lookSoon  = 10 * time.Second
	// limitStep: dead letters are checked once they have grown by 1/limitStep of their limit.
	limitStep = 8

	// All dead letters together may take 1/lettersPart of the store. At least leastSharers steps share it,
	// and a step's share is never below DefaultDeadLetterBytes.
	lettersPart  = 2
	leastSharers = 4
	// unknownRoom is a step's share of a store whose size is unknown.
	unknownRoom = 1 << 30

	// nearlyFull is how full a share is when a warning is logged. A paused step goes on below roomAgain.
	nearlyFull = 0.8
	roomAgain  = 0.9
)

// A sample is read to estimate the size of a log that other processes have filled. The whole log is read before a
// dead letter is removed for its size, or a step is paused.
var (
	sample = sizes{records: 100_000, bytes: 64 << 20}
	whole  = sizes{records: math.MaxInt64, bytes: math.MaxInt64}
)

// DeadLettersError says that a step is paused because its dead letters fill their room. Bytes is 0 while they are
// being counted after a start.
type DeadLettersError struct{ Bytes, Room int64 }

func (e *DeadLettersError) Error() string {
	if e.Bytes == 0 {
		return "paused until its dead letters are counted"
	}
	return fmt.Sprintf("paused: redrive or drop dead letters, which fill their %d MiB", e.Room>>20)
}

// sizes counts the records of a log that this process has stored or read, and their bytes. The size of the
// whole log is estimated from them, as no backend tells how many bytes it keeps of one log.
type sizes struct{ records, bytes int64 }

func (s *sizes) add(records, bytes int64) {
	if s.records, s.bytes = s.records+records, max(0, s.bytes+bytes); s.records <= 0 {
		*s = sizes{}
	}
}

// of estimates the size of a number of records.
func (s *sizes) of(records int64) int64 {
	if s.records == 0 {
		return 0
	}
	return int64(float64(records) * float64(s.bytes) / float64(s.records))
}

// mostOf reports whether at least nine tenths of a log's records are counted.
func (s *sizes) mostOf(records int64) bool { return s.records >= records-records/10 }

// stored counts a dead letter that was stored.
func (k *kept) stored(name string, bytes int64) {
	k.mu.Lock()
	defer k.mu.Unlock()
	l := k.log(name)
	first := l.grown == 0
	l.grown += bytes
	l.known.add(1, bytes)
	if first || l.grown > k.step() {
		k.look()
	}
}

// taken counts a dead letter that is no longer kept. If its step is paused, the room is checked again within
// a second.
func (k *kept) taken(name string, bytes int64) {
	k.mu.Lock()
	defer k.mu.Unlock()
	l := k.log(name)
	l.known.add(-1, -bytes)
	if l.paused && time.Since(l.looked) > time.Second {
		l.looked = time.Time{}
		k.look()
	}
}

// look wakes run.
func (k *kept) look() {
	select {
	case k.wake <- struct{}{}:
	default:
	}
}

// step returns by how many bytes a log's dead letters grow before they are checked.
func (k *kept) step() int64 {
	if limit := k.limits.Load().Bytes; limit > 0 {
		return limit / limitStep
	}
	return DefaultDeadLetterBytes / limitStep
}

// run checks dead letters that have grown or may be too old, until Fetching ends.
func (k *kept) run() {
	ctx := k.store.Fetching
	for {
		names, next := k.due()
		for _, name := range names {
			err := k.lookAt(ctx, name)
			if err != nil && ctx.Err() == nil && !errors.Is(err, records.ErrHeld) {
				k.store.Logger.Warn("cannot look after the room for dead letters; trying again later", "log", name, "error", err)
			}
			k.looked(name, err == nil)
		}
		if len(names) > 0 {
			next = 0 // the checks may change when the next one is due
		}
		select {
		case <-ctx.Done():
			return
		case <-k.wake:
		case <-time.After(next):
		}
	}
}

// looked notes when a log was checked. A failed check is soon repeated.
func (k *kept) looked(name string, well bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	l := k.log(name)
	if l.looked = time.Now(); !well {
		l.grown = max(l.grown, 1)
	}
}

// due returns the logs to check now, and how long to wait before the next call.
func (k *kept) due() (names []string, next time.Duration) {
	k.mu.Lock()
	defer k.mu.Unlock()
	limited := k.limits.Load().Bytes > 0
	next = lookEvery / 4
	for name, l := range k.logs {
		every := lookEvery
		switch {
		case l.uncounted > 0 && l.grown > 0: // the count has failed
			every = lookSoon
		case l.uncounted > 0 && k.hasStep(name):
			every = 0
		case l.uncounted > 0:
			next = time.Second // the step may come into the table
		case l.paused || l.grown > 0 && !limited:
			every = lookSoon
		}
		if since := time.Since(l.looked); since < every && l.grown <= k.step() {
			next = min(next, every-since)
			continue
		}
		l.grown, l.looked = 0, time.Now()
		names = append(names, name)
	}
	// Steps wait for their count: short logs first.
	slices.SortFunc(names, func(a, b string) int { return cmp.Compare(k.logs[a].uncounted, k.logs[b].uncounted) })
	return names, max(next, time.Second)
}

// lookAt removes dead letters of a log that are too old, or beyond the limit that was set. Without a limit it
// pauses the step when its share is full.
func (k *kept) lookAt(ctx context.Context, name string) error {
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
		size, room = 0, 1 // never pause the step: the oldest were removed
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

// wouldPause reports whether an estimated size would pause a log's step, or keep it paused although the log has
// changed since it was read.
func (k *kept) wouldPause(name string, records, size, room int64) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	l := k.log(name)
	if l.paused {
		return records != l.counted && float64(size) >= roomAgain*float64(room)
	}
	return size >= room
}

// share returns how many bytes of dead letters a step of a channel may keep where no limit is set.
func (k *kept) share(ctx context.Context, log string) (int64, error) {
	store := int64(0)
	if s, ok := k.store.Backend.(backend.StoreSizer); ok {
		var err error
		if store, err = s.StoreSize(ctx, log); err != nil {
			return 0, err
		}
	}
	if store <= 0 {
		return unknownRoom, nil
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	sharers := int64(0)
	for _, l := range k.logs {
		if l.known.records > 0 {
			sharers++
		}
	}
	return max(DefaultDeadLetterBytes, store/lettersPart/max(leastSharers, sharers)), nil
}

// size returns how many bytes the dead letters of a log have. It reads them only if this process has counted
// too few of them, and they could fill their room.
func (k *kept) size(ctx context.Context, name string, records, room int64) (int64, error) {
	k.mu.Lock()
	l := k.log(name)
	if l.known.records > records { // others have removed some
		l.known = sizes{records, l.known.of(records)}
	}
	known := l.known
	k.mu.Unlock()
	if known.mostOf(records) || records < k.fewestToFill(room)/2 {
		return known.of(records), nil
	}
	return k.count(ctx, name, records, sample)
}

// fewestToFill returns how many records of the largest size fit in a room.
func (k *kept) fewestToFill(room int64) int64 {
	return room / int64(max(1, k.store.Backend.Limits().MaxRecordBytes))
}

// count reads a log that has so many dead letters, and returns their size. It reads up to most, and estimates
// the rest.
func (k *kept) count(ctx context.Context, name string, letters int64, most sizes) (int64, error) {
	var s sizes
	for rec, err := range records.All(ctx, k.store.Backend, name, backend.Position{}) {
		if err != nil {
			return 0, err
		}
		if s.add(1, int64(rec.Size())); s.records >= most.records || s.bytes >= most.bytes {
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

// errEnough ends the removal of dead letters.
var errEnough = errors.New("the other dead letters are kept")

// prune removes the oldest dead letters of a log until none is older than keep and the log is
// within its limit. It takes the number and size of the log's dead letters, and returns the
// remaining number and size.
func (k *kept) prune(ctx context.Context, name string, letters, size int64, keep time.Duration) (int64, int64, error) {
	limit, gone, counted := k.limits.Load().Bytes, 0, false
	err := k.store.Sides.Carry(ctx, name, records.Options{}, func(ctx context.Context, rec *backend.Delivery) (err error) {
		young := time.Since(rec.Stored) <= keep
		if young && limit > 0 && size > limit && !counted {
			// As late as possible: another process may just have removed some.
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

// weigh pauses the step of a log whose dead letters fill their room, and resumes it when there is room again.
func (k *kept) weigh(name string, size, room int64) error {
	log, uid, _, _ := backend.ParseSideLog(name)
	fill := float64(size) / float64(room)
	k.mu.Lock()
	l := k.log(name)
	was := l.paused
	l.uncounted = 0
	l.fill, l.paused = fill, fill >= 1 || was && fill >= roomAgain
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

// carryHeld carries the events that wait for a step to where its log moves, if the step is paused for its
// dead letters. Otherwise the move would wait until the step goes on.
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

// nameOf returns the name of a subscription, or its UID if it has left the table.
func (k *kept) nameOf(uid string) string {
	v := k.store.Tables.Hold()
	defer v.Release()
	if s := v.Step(uid); s != nil {
		return s.FullName()
	}
	return uid
}

// Fill returns how full the room for a subscription's dead letters is; 1 is full.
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
