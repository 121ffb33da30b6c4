package sleep_test

import (
	"context"
	"math"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

func TestBackoffDoublesUpToMaxUntilReset(t *testing.T) {
	b := sleep.Backoff{First: 3, Max: 20}
	got := []time.Duration{b.Next(), b.Next(), b.Next(), b.Next(), b.Next()}
	b.Reset()
	got = append(got, b.Next(), b.Next())
	if want := []time.Duration{3, 6, 12, 20, 20, 3, 6}; !slices.Equal(got, want) {
		t.Errorf("the pauses are %v, want %v", got, want)
	}
}

func TestBackoffWaitsUnlessItsContextEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		start := time.Now()
		var ends []time.Duration
		for b := (sleep.Backoff{First: time.Second, Max: 4 * time.Second}); b.Wait(ctx); {
			ends = append(ends, time.Since(start))
		}
		want := []time.Duration{time.Second, 3 * time.Second, 7 * time.Second}
		if !slices.Equal(ends, want) || time.Since(start) != 10*time.Second {
			t.Errorf("pauses ended after %v and the last was cut after %v, want %v and 10s", ends, time.Since(start), want)
		}
	})
}

func TestDoubledStaysWithinItsBounds(t *testing.T) {
	for _, tt := range []struct {
		first       time.Duration
		n           int
		limit, want time.Duration
	}{
		{5, -1, 100, 5},
		{5, 0, 100, 5},
		{5, 4, 81, 80},
		{5, 4, 79, 79},
		{5, 0, 3, 3},
		{time.Second, 40, math.MaxInt64, math.MaxInt64},
		{time.Second, math.MaxInt, time.Minute, time.Minute},
	} {
		if got := sleep.Doubled(tt.first, tt.n, tt.limit); got != tt.want {
			t.Errorf("Doubled(%v, %d, %v) is %v, want %v", tt.first, tt.n, tt.limit, got, tt.want)
		}
	}
}
