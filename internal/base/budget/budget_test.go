package budget

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"

	"go.uber.org/goleak"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// waitQueue enqueues waiters one at a time and records the order in which they are served. It needs a synctest bubble to detect
// that a goroutine is blocked.
type waitQueue struct {
	b      *Budget
	mu     sync.Mutex
	served []string
}

// join starts a waiter for n bytes, and returns once the waiter is blocked or has been served.
func (l *waitQueue) join(ctx context.Context, t *testing.T, namespace, name string, n int64) {
	t.Helper()
	go func() {
		if l.b.Acquire(ctx, namespace, n) != nil {
			return
		}
		l.mu.Lock()
		defer l.mu.Unlock()
		l.served = append(l.served, name)
	}()
	synctest.Wait()
}

func (l *waitQueue) want(t *testing.T, names ...string) {
	t.Helper()
	synctest.Wait()
	l.mu.Lock()
	defer l.mu.Unlock()
	if !slices.Equal(l.served, names) {
		t.Errorf("served %v, want %v", l.served, names)
	}
}

func wantUsed(t *testing.T, b *Budget, want int64) {
	t.Helper()
	if got := b.Used(); got != want {
		t.Errorf("used %d, want %d", got, want)
	}
}

func TestTryAcquireTakesWhatIsFree(t *testing.T) {
	t.Parallel()
	b := New(10)
	if !b.TryAcquire(6) || b.TryAcquire(5) || !b.TryAcquire(4) || b.TryAcquire(1) {
		t.Error("want 6 and 4 of 10, and nothing beyond")
	}
	b.Release(6)
	wantUsed(t, b, 4)
	if b.Total() != 10 {
		t.Errorf("total %d", b.Total())
	}
}

func TestTryAcquireDoesNotOvertakeThoseWhoWait(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := waitQueue{b: New(10)}
		l.b.Force(5)
		l.join(t.Context(), t, "a", "large", 6)
		if l.b.TryAcquire(1) {
			t.Error("1 byte was free, but somebody waits")
		}
		l.b.Release(5)
		l.want(t, "large")
	})
}

func TestOrderWithinANamespace(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := waitQueue{b: New(10)}
		l.b.Force(10)
		for i := range 5 {
			l.join(t.Context(), t, "a", fmt.Sprint(i), 2)
		}
		l.want(t)
		for i := range 5 {
			l.b.Release(2)
			l.want(t, []string{"0", "1", "2", "3", "4"}[:i+1]...)
		}
		wantUsed(t, l.b, 10)
	})
}

func TestLargeRequestIsNotStarvedBySmallOnes(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := waitQueue{b: New(10)}
		l.b.Force(10)
		l.join(t.Context(), t, "a", "large", 10)
		l.join(t.Context(), t, "b", "small", 1)
		l.b.Release(9)
		l.want(t) // nobody is served yet: "small" would fit, but is queued behind "large"
		l.b.Release(1)
		l.want(t, "large")
		l.b.Release(10)
		l.want(t, "large", "small")
	})
}

func TestOneNamespaceDoesNotHoldUpAnother(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		// Each waiter requests exactly one turn's bytes (quantum), so the namespaces must alternate, however long their queues are.
		l := waitQueue{b: New(quantum)}
		l.b.Force(quantum)
		for i := range 20 {
			l.join(t.Context(), t, "a", fmt.Sprint("a", i), quantum)
		}
		for i := range 3 {
			l.join(t.Context(), t, "b", fmt.Sprint("b", i), quantum)
		}
		for range 6 {
			l.b.Release(quantum)
			synctest.Wait()
		}
		var b int
		for _, name := range l.served {
			if name[0] == 'b' {
				b++
			}
		}
		if b != 3 {
			t.Errorf("served %v: want 3 of b among 6", l.served)
		}
		for range 17 {
			l.b.Release(quantum)
			synctest.Wait()
		}
	})
}

func TestSharesAreFairByBytesAndNotByCount(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const large, small = quantum, quantum / 16
		l := waitQueue{b: New(large)}
		l.b.Force(large)
		for range 10 {
			l.join(t.Context(), t, "large", "l", large)
		}
		for range 160 {
			l.join(t.Context(), t, "small", "s", small)
		}
		// Keep releasing the granted bytes until half of all requested bytes have been served.
		bytes := map[string]int64{}
		held, seen := int64(large), 0
		for bytes["l"]+bytes["s"] < 10*large {
			l.b.Release(held)
			synctest.Wait()
			held = 0
			for _, name := range l.served[seen:] {
				n := int64(large)
				if name == "s" {
					n = small
				}
				bytes[name] += n
				held += n
			}
			seen = len(l.served)
		}
		if d := bytes["l"] - bytes["s"]; d < -2*quantum || d > 2*quantum {
			t.Errorf("served %d bytes of large events and %d of small ones", bytes["l"], bytes["s"])
		}
		for l.b.Used() > 0 {
			l.b.Release(l.b.Used())
			synctest.Wait()
		}
	})
}

func TestCancelWhileWaiting(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		why := errors.New("why")
		l := waitQueue{b: New(10)}
		l.b.Force(5)
		ctx, cancel := context.WithCancelCause(t.Context())
		result := make(chan error, 1)
		go func() { result <- l.b.Acquire(ctx, "a", 10) }()
		synctest.Wait()
		l.join(t.Context(), t, "a", "behind", 5)
		l.join(t.Context(), t, "b", "beside", 1)
		l.want(t)
		cancel(why)
		if err := <-result; !errors.Is(err, why) {
			t.Errorf("got %v, want the cause", err)
		}
		// Cancelling the first waiter must wake a waiter further back in the queue, although no bytes were released.
		synctest.Wait()
		if used := l.b.Used(); used != 10 && used != 6 {
			t.Errorf("used %d: those behind were not woken", used)
		}
		l.b.Release(5)
		synctest.Wait()
		if len(l.served) != 2 {
			t.Errorf("served %v, want both", l.served)
		}
		wantUsed(t, l.b, 6)
	})
}

func TestEndedContextTakesNothing(t *testing.T) {
	t.Parallel()
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	b := New(10)
	if err := b.Acquire(ctx, "a", 1); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v", err)
	}
	wantUsed(t, b, 0)
}

func TestThoseWhoGaveUpLeaveNothingBehind(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := waitQueue{b: New(10)}
		l.b.Force(10)
		ctx, cancel := context.WithCancel(t.Context())
		l.join(t.Context(), t, "a", "first", 10)
		for range 100 {
			l.join(ctx, t, "a", "gave up", 1)
			l.join(ctx, t, "b", "gave up", 1)
		}
		cancel()
		synctest.Wait()
		for namespace, q := range l.b.queues {
			if want := map[string]int{"a": 1}[namespace]; len(q.waiters) != want {
				t.Errorf("%d wait in %s, want %d", len(q.waiters), namespace, want)
			}
		}
		l.b.Release(10)
		l.want(t, "first")
		if len(l.b.queues) != 0 || len(l.b.turns) != 0 {
			t.Errorf("%d queues and %d turns are left", len(l.b.queues), len(l.b.turns))
		}
	})
}

func TestForceGoesBeyondTheBudgetAndHoldsUpWhoComesLater(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := waitQueue{b: New(10)}
		l.b.Force(25)
		wantUsed(t, l.b, 25)
		l.join(t.Context(), t, "b", "later", 1)
		l.b.Release(15)
		l.want(t)
		l.b.Release(1)
		l.want(t, "later")
		wantUsed(t, l.b, 10)
	})
}

func TestRequestLargerThanTheBudgetIsLetThroughAlone(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := waitQueue{b: New(10)}
		l.b.Force(1)
		l.join(t.Context(), t, "a", "huge", 100)
		l.want(t)
		l.b.Release(1)
		l.want(t, "huge")
		l.join(t.Context(), t, "b", "next", 1)
		l.want(t, "huge")
		l.b.Release(100)
		l.want(t, "huge", "next")
	})
}

func TestALargerBudgetServesThoseWhoWait(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		l := waitQueue{b: New(10)}
		l.b.Force(10)
		l.join(t.Context(), t, "a", "first", 6)
		l.join(t.Context(), t, "b", "second", 6)
		l.b.SetTotal(16)
		l.want(t, "first")
		l.b.SetTotal(4)
		if l.b.TryAcquire(1) || l.b.Total() != 4 {
			t.Errorf("a byte was free of %d", l.b.Total())
		}
		l.b.Release(16)
		l.want(t, "first", "second") // a request may exceed the total if nothing else is in use
	})
}
