package budget

import (
	"context"
	"errors"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

func TestCallersThatHoldTheWholeBudgetGrowOneAfterTheOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const callers, held, more = 10, 20, 1000
		b := New(100)
		b.Force(callers * held)
		var all sync.WaitGroup
		for range callers {
			all.Go(func() {
				if err := b.Grow(t.Context(), held, more); err != nil {
					t.Error(err)
				}
				if used := b.Used(); used > callers*held+more {
					t.Errorf("%d bytes are in use: two callers have grown", used)
				}
				time.Sleep(time.Second)
				b.Release(held + more)
			})
		}
		all.Wait()
	})
}

func TestGrowTakesNothingOnceItsContextHasEnded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := New(100)
		b.Force(200)
		// Repeat, to check that Grow forgets calls that timed out. If it still counted them as waiting, a later call would succeed.
		for range 3 {
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			if err := b.Grow(ctx, 60, 5); !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("Grow returned %v", err)
			}
			cancel()
		}
		if b.Release(200); b.Used() != 0 {
			t.Errorf("%d bytes are in use", b.Used())
		}
	})
}
