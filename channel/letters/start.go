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

// The pause of a step whose dead letters fill their room is not stored. A process that starts finds it anew, before
// it calls any step, since a chain can reach the step from any log:
//
//	all steps wait      while the broker tells how many dead letters each has
//	one step is paused  while its dead letters are read for their size, if there are enough to fill its room
const (
	// startLimit is how long all steps wait for that, as one broker of several may be away.
	startLimit = 5 * time.Second
	// lagsAtOnce bounds the questions to the backend that are under way.
	lagsAtOnce = 32
)

// AwaitStart returns when the steps are paused whose room may be full, or when ctx ends. Only the first calls wait.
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

// start pauses the steps whose room may be full. It goes on until every broker has answered.
func (k *kept) start() {
	ctx := k.store.Fetching
	first, cancel := context.WithTimeout(ctx, startLimit)
	asked := make(map[string]bool)
	err := k.pauseUncounted(first, asked)
	cancel()
	close(k.started)
	for pauses := (sleep.Backoff{First: time.Second, Max: lookSoon}); err != nil && pauses.Wait(ctx); {
		err = k.pauseUncounted(ctx, asked)
	}
}

// pauseUncounted calls pauseIfMany for each log of dead letters that is not in asked, and adds it there.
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

// pauseIfMany pauses the step of a log that has enough dead letters to fill their room, until run has their size.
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
	k.look()
	return nil
}

// hasStep reports whether the table has the step of a side log. Only then is it known how long its dead letters
// are kept.
func (k *kept) hasStep(name string) bool {
	_, uid, _, _ := backend.ParseSideLog(name)
	return k.store.Tables.Current().Step(uid) != nil
}
