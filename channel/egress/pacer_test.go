package egress

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// paced returns how many events p lets through within span, while many goroutines try to send at the limit given by rate().
func paced(t *testing.T, p *pacer, rate func() float64, span time.Duration) int64 {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), span)
	defer cancel()
	var turns atomic.Int64
	var all sync.WaitGroup
	path := newQueue()
	for range 50 {
		all.Go(func() {
			for ctx.Err() == nil {
				if p.turn(ctx, path, rate()) {
					turns.Add(1)
				}
			}
		})
	}
	all.Wait()
	return turns.Load()
}

func TestARateIsKeptByAllTogether(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		rate float64
		span time.Duration
		want int64
	}{{1, time.Minute, 60}, {100, 10 * time.Second, 1000}, {0.1, time.Minute, 6}, {5000, time.Second, 5000}} {
		synctest.Test(t, func(t *testing.T) {
			if got := paced(t, newPacer(), func() float64 { return tt.rate }, tt.span); got < tt.want || got > tt.want+1 {
				t.Errorf("%v a second for %v: %d turns, want %d", tt.rate, tt.span, got, tt.want)
			}
		})
	}
}

// After a mistaken rate of one per hour is corrected, waiting events must not sit out the hour.
func TestAnotherRateIsHeardByThoseWhoWait(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		changed := time.Now().Add(10 * time.Second)
		rate := func() float64 {
			if time.Now().Before(changed) {
				return 1.0 / 3600
			}
			return 10
		}
		if got := paced(t, newPacer(), rate, 20*time.Second); got < 60 || got > 102 {
			t.Errorf("%d turns, want some 80: one, and then 10 a second", got)
		}
	})
}

func TestTurnsThatNobodyTookAreNotMadeUpFor(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := newPacer()
		ten := func() float64 { return 10 }
		paced(t, p, ten, time.Second)
		time.Sleep(time.Minute)
		if !p.idle() {
			t.Error("a pacer that nobody has asked for a minute is not idle")
		}
		if got := paced(t, p, ten, time.Second); got > 11 {
			t.Errorf("%d turns in a second after a minute without any, want 10", got)
		}
		if p.idle() {
			t.Error("a pacer is idle whose next turn is to come")
		}
	})
}

// Thousands of events waiting on one path must not starve another path.
func TestPathsGetTurnsAlternately(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const rate, span = 10, 20 * time.Second
		p, crowd, few := newPacer(), newQueue(), newQueue()
		ctx, cancel := context.WithTimeout(t.Context(), span)
		defer cancel()
		var all sync.WaitGroup
		turns := 0
		for range 1000 {
			all.Go(func() {
				for ctx.Err() == nil {
					p.turn(ctx, crowd, rate)
				}
			})
		}
		all.Go(func() {
			for ctx.Err() == nil {
				if p.turn(ctx, few, rate) {
					turns++
				}
			}
		})
		all.Wait()
		if turns < 90 {
			t.Errorf("%d of 200 turns for a path with one event at a time, want about half", turns)
		}
	})
}
