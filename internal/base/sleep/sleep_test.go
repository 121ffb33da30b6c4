package sleep_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

func TestForWaitsUnlessItsContextEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		start := time.Now()
		for _, tt := range []struct {
			wait, passed time.Duration
			whole        bool
		}{
			{0, 0, true},
			{40 * time.Second, 40 * time.Second, true},
			{40 * time.Second, time.Minute, false},
			{0, time.Minute, false},
		} {
			if got := sleep.For(ctx, tt.wait); got != tt.whole || time.Since(start) != tt.passed {
				t.Errorf("For(%v) is %v after %v in all, want %v after %v", tt.wait, got, time.Since(start), tt.whole, tt.passed)
			}
		}
	})
}
