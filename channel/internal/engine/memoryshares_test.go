package engine

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/internal/base/budget"
)

const mib = 1 << 20

func holderOf(s *MemoryShares, namespace, step string) *MemoryHolder {
	return &MemoryHolder{Shares: s, Namespace: namespace, Step: step, Beside: new(atomic.Int64)}
}

// growBy grows h by n bytes. If announced is false, it reports the size only afterwards, as a computing workflow run does.
func growBy(ctx context.Context, h *MemoryHolder, n int64, announced bool) error {
	if announced {
		return h.Grow(ctx, n)
	}
	for !h.MayGrow() {
		if err := h.Grow(ctx, 0); err != nil {
			return err
		}
	}
	h.Grown(n)
	return nil
}

// fill starts holders for a step, one at a time. Each takes 2 MiB and keeps it until the test ends.
func fill(t *testing.T, s *MemoryShares, namespace, step string, beside int64, announced bool) {
	for range 200 {
		go func() {
			h := holderOf(s, namespace, step)
			if h.Beside.Store(beside); growBy(t.Context(), h, 2*mib, announced) == nil {
				<-t.Context().Done()
				h.Grown(-2 * mib)
			}
		}()
		synctest.Wait()
	}
}

func TestAStepLeavesRoomForItsNeighboursAndANamespaceForOthers(t *testing.T) {
	for _, announced := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			s := NewMemoryShares(budget.New(256 * mib))
			for _, c := range []struct {
				namespace, step string
				want            int64
			}{{"a", "1", 128}, {"a", "2", 64}, {"a", "3", 0}, {"b", "1", 32}} {
				fill(t, s, c.namespace, c.step, 0, announced)
				if got := s.heldBy(c.namespace, c.step) / mib; got < c.want-2 || got > c.want+2 {
					t.Errorf("announced %v: step %s of %s holds %d MiB, want %d", announced, c.step, c.namespace, got, c.want)
				}
			}
		})
	}
}

func TestWhatAStepHoldsOtherwiseCountsTowardsItsShare(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := budget.New(256 * mib)
		b.Force(60 * mib)
		s := NewMemoryShares(b)
		if fill(t, s, "a", "1", 60*mib, true); b.Used() != 128*mib {
			t.Errorf("%d MiB are in use", b.Used()/mib)
		}
	})
}

func TestAWaiterGoesOnWhenOthersGiveBytesBackToTheBudget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := budget.New(100 * mib)
		s := NewMemoryShares(b)
		holderOf(s, "a", "1").Grown(10 * mib)
		b.Force(90 * mib)
		h := holderOf(s, "a", "1")
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if err := h.Grow(ctx, mib); !errors.Is(err, context.DeadlineExceeded) || b.Used() != 100*mib || s.Waiting() != 0 {
			t.Errorf("Grow returned %v, with %d bytes in use", err, b.Used())
		}
		time.AfterFunc(time.Minute, func() { b.Release(90 * mib) })
		if err := h.Grow(t.Context(), mib); err != nil {
			t.Error(err)
		}
	})
}

func TestHoldersThatGrowAgainAndAgainAllEndAndStayNearTheBudget(t *testing.T) {
	for seed := range uint64(12) {
		synctest.Test(t, func(t *testing.T) {
			const rounds, maxGrowth = 4, 5 * mib
			b := budget.New([]int64{1, 16, 256}[seed%3] * mib)
			s := NewMemoryShares(b)
			var computing sync.Mutex // lets only one holder at a time grow by an unknown amount; in production the CPU limit bounds this
			var all sync.WaitGroup
			for n := range uint64(100) {
				all.Go(func() {
					random := rand.New(rand.NewPCG(seed, n))
					h, held := holderOf(s, fmt.Sprint(n%(1+seed/3)), fmt.Sprint(n%2)), int64(0)
					for range rounds {
						more := 1 + random.Int64N(maxGrowth)
						announced := random.IntN(2) == 0
						for grown := announced && h.Grow(t.Context(), more) == nil; !grown; {
							computing.Lock()
							if grown = h.MayGrow(); grown {
								h.Grown(more)
							}
							if computing.Unlock(); !grown {
								_ = h.Grow(t.Context(), 0)
							}
						}
						if held += more; b.Used() > b.Total()+guaranteedShare+2*rounds*maxGrowth {
							t.Errorf("seed %d: %d of %d MiB are in use", seed, b.Used()/mib, b.Total()/mib)
						}
						time.Sleep(time.Duration(random.IntN(100)) * time.Millisecond)
					}
					h.Grown(-held)
				})
			}
			if all.Wait(); b.Used() != 0 || len(s.byName) != 0 || s.all.waiting != 0 {
				t.Errorf("seed %d: %d bytes and %d shares are left", seed, b.Used(), len(s.byName))
			}
		})
	}
}

func TestOneHolderBeyondTheBudgetLeavesRoomForSmallOnes(t *testing.T) {
	t.Parallel()
	b := budget.New(256 * mib)
	s := NewMemoryShares(b)
	large, neighbour, small := holderOf(s, "a", "1"), holderOf(s, "a", "2"), holderOf(s, "b", "1")
	if large.Grown(300 * mib); !b.TryAcquire(mib) || !small.MayGrow() || neighbour.MayGrow() {
		t.Errorf("%d MiB are free; another namespace may grow: %t, the same one: %t", b.Free()/mib, small.MayGrow(), neighbour.MayGrow())
	}
	if large.Grown(100 * mib); !small.MayGrow() {
		t.Error("one namespace has stopped another, which holds nothing")
	}
	if large.Grown(-400 * mib); b.Used() != mib {
		t.Errorf("%d bytes are used, want only those that were acquired", b.Used())
	}
}

func TestNamespacesThatGrowBesideAHugeRunTakeAQuarterOfTheBudget(t *testing.T) {
	t.Parallel()
	s := NewMemoryShares(budget.New(256 * mib))
	holderOf(s, "huge", "1").Grown(400 * mib)
	for range 2 { // the second round shows that the first has given everything back
		var grown []*MemoryHolder
		for n := range 100 {
			if h := holderOf(s, fmt.Sprint(n), "1"); h.MayGrow() {
				h.Grown(10 * mib)
				grown = append(grown, h)
			}
		}
		if len(grown) != 7 {
			t.Errorf("%d namespaces have taken 10 MiB each, want them to stop once they exceed 64 MiB", len(grown))
		}
		for _, h := range grown {
			h.Grown(-10 * mib)
		}
	}
}

func TestALargeWaiterHoldsUpOnlyItsOwnStep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := NewMemoryShares(budget.New(256 * mib))
		holderOf(s, "c", "1").Grown(100 * mib)
		go func() { _ = holderOf(s, "a", "1").Grow(t.Context(), 200*mib) }()
		synctest.Wait()
		for _, c := range [][2]string{{"a", "1"}, {"a", "2"}, {"b", "1"}} {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			if err := holderOf(s, c[0], c[1]).Grow(ctx, 5*mib); (err != nil) != (c == [2]string{"a", "1"}) {
				t.Errorf("%v has got %v", c, err)
			}
			cancel()
		}
	})
}
