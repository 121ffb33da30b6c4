package egress

import (
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestHangingAndFailingPathsTogetherHoldUpNoHealthyOne(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		good := model{workers: unlimited, each: steady(50 * time.Millisecond)}.start(1)
		var wg sync.WaitGroup
		for i := range 6 {
			sick := good.at(time.Minute, time.Hour)
			if i < 2 {
				sick.workers, sick.full = 0, crowded
			}
			wg.Go(func() {
				for range 10 {
					wg.Go(func() { sick.try() })
					time.Sleep(time.Second)
				}
			})
			time.Sleep(time.Millisecond)
		}
		for range 10 {
			if got := good.burst(10); got.took > 1500*time.Millisecond {
				t.Errorf("10 events took %v", got.took)
			}
			time.Sleep(time.Second)
		}
		wg.Wait()
		if g := good.g; g.stalled+g.beyond+len(g.busy) != 0 {
			t.Errorf("at the end %d attempts have stalled, %d lanes are beyond the limit and %d busy", g.stalled, g.beyond, len(g.busy))
		}
	})
}

func TestStalledPathsCountForALimitThatIsSet(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		server := model{workers: unlimited, each: steady(10 * time.Second)}.start(1)
		server.g.limitTo(3)
		var wg sync.WaitGroup
		for range 20 {
			wg.Go(func() { (&pathOf{server, new(lane)}).try() })
		}
		if wg.Wait(); server.most != 3 {
			t.Errorf("the server had %d at a time, want 3", server.most)
		}
	})
}

// Until a slow server first answers, all its URL paths seem to hang. The client must not react by flooding the server.
//
// Goroutine scheduling can double the number of refusals from one run to the next, so the test checks the mean.
func TestManyPathsSpareASmallSlowServer(t *testing.T) {
	t.Parallel()
	const histories = 50
	for _, full := range []outcome{late, refused, crowded} {
		var refusals int64
		for range histories {
			synctest.Test(t, func(*testing.T) {
				refusals += refusalsAtManyPaths(model{workers: 1, queue: 6, each: steady(time.Second), full: full}.start(1))
			})
		}
		if t.Logf("outcome %d: %d refusals on average", full, refusals/histories); refusals > 100*histories {
			t.Error("want at most 100 for 200 events")
		}
	}
}

// refusalsAtManyPaths sends 10 events to each of 20 paths, and returns how many attempts failed.
func refusalsAtManyPaths(server *modelled) int64 {
	var refusals atomic.Int64
	var wg sync.WaitGroup
	for range 20 {
		path := &pathOf{server, new(lane)}
		wg.Go(func() {
			for range 10 {
				for o, _ := path.try(); o != answered; o, _ = path.try() {
					refusals.Add(1)
					time.Sleep(time.Second)
				}
			}
		})
	}
	wg.Wait()
	return refusals.Load()
}
