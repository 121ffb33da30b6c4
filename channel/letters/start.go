package letters

import (
	"context"
	"errors"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// A step is paused when its dead letters fill their space. The pause is not persisted, so a starting process must find those steps again.
// At first all steps wait, because a running step could pass its answer in memory to a step that should be paused:
//
//	all steps wait      until the broker has reported how many dead letters each has
//	one step is paused  while its dead letters are measured, if there are enough that they might fill its share
const (
	// startLimit caps how long steps wait at startup for the dead letter counts. Without it, one broker that is down would block
	// them all.
	startLimit = 5 * time.Second
	// lagsAtOnce limits the concurrent Lag queries to the backend.
	lagsAtOnce = 32
)

// AwaitStart waits for the startup check that pauses the steps whose dead letter storage may be full. It returns at once if that check is
// done, and early if ctx ends.
func (st *Store) AwaitStart(ctx context.Context) {
	k := &st.kept
	k.starting.Do(func() {
		k.started = make(chan struct{})
		if !st.Sides.Possible() || k.limits.Load().Bytes > 0 {
			close(k.started)
			return
		}
		st.Running.Go(k.start)
	})
	select {
	case <-k.started:
	case <-ctx.Done():
	}
}

// start pauses the steps whose dead letter storage may be full. It retries until every broker has responded.
func (k *kept) start() {
	ctx := k.store.Fetching
	first, cancel := context.WithTimeout(ctx, startLimit)
	asked := make(map[string]bool)
	err := k.pauseUncounted(first, asked)
	cancel()
	close(k.started)
	for pauses := (sleep.Backoff{First: time.Second, Max: fastCheckInterval}); err != nil && pauses.Wait(ctx); {
		err = k.pauseUncounted(ctx, asked)
	}
}

// pauseUncounted pauses the steps whose dead letter logs may be full. It adds each checked log to the map, so that a retry can skip it.
func (k *kept) pauseUncounted(ctx context.Context, asked map[string]bool) error {
	names, err := k.store.Sides.List(ctx)
	if errors.Is(err, errors.ErrUnsupported) {
		return nil
	}
	well := make([]bool, len(names))
	var g errgroup.Group
	g.SetLimit(lagsAtOnce)
	for i, name := range names {
		if _, _, purpose, _ := backend.ParseSideLog(name); purpose == sidelog.DeadLetters && !asked[name] {
			g.Go(func() error {
				err := k.pauseIfMany(ctx, name)
				well[i] = err == nil
				return err
			})
		}
	}
	err = errors.Join(err, g.Wait())
	for i, name := range names {
		if well[i] {
			asked[name] = true
		}
	}
	return err
}

// pauseIfMany pauses a step if it has so many dead letters that they might fill its share of the storage. The pause lasts until
// the background loop has measured their size.
func (k *kept) pauseIfMany(ctx context.Context, name string) error {
	log, uid, _, _ := backend.ParseSideLog(name)
	lag, err := k.store.Backend.Lag(ctx, name, uid)
	if err != nil || lag.Records < k.fewestToFill(DefaultDeadLetterBytes) {
		return backend.IgnoreNotFound(err)
	}
	room, err := k.share(ctx, log)
	if err != nil || lag.Records < k.fewestToFill(room) {
		return err
	}
	if err := k.store.Engine.PauseFull(uid, &DeadLettersError{Room: room}); err != nil {
		return err
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.log(name).uncounted = lag.Records
	k.wakeChecker()
	return nil
}

// hasStep reports whether this process has loaded the step that owns a side log. Only then does the process know how long to keep
// the log's dead letters.
func (k *kept) hasStep(name string) bool {
	_, uid, _, _ := backend.ParseSideLog(name)
	return k.store.Tables.Current().Step(uid) != nil
}
