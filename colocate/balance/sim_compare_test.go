package balance

import (
	"fmt"
	"slices"
	"testing"
	"time"
)

// meanAndP99 returns the mean and the 99th percentile of ds, in milliseconds.
func meanAndP99(ds []time.Duration) (mean, p99 float64) {
	ds = slices.Sorted(slices.Values(ds))
	for _, d := range ds {
		mean += float64(d) / float64(len(ds)) / 1e6
	}
	return mean, float64(ds[len(ds)*99/100]) / 1e6
}

// This simulates two pods that each host two steps, with background load that the dispatcher does not route. The second step
// costs ten times as much as the first. Time is simulated, so the results are the same on every machine. In the pinned cases all
// chains start in one pod, which gets twice its share.
func TestChainsAreNeverWorseOffThanWithTheBetterOfStayingAndLeaving(t *testing.T) {
	if raceEnabled {
		t.Skip("each history has one goroutine: the race detector finds nothing, slowly; make check runs it")
	}
	const (
		seeds     = 6
		tolerance = 1.12 // allows for noise in the mean and p99 of a few thousand chains
		ofIdeal   = 1.5
	)
	loads := []float64{.3, .6, .8, .9}
	if testing.Short() {
		loads = loads[2:3]
	}
	for _, base := range []experiment{
		{slots: 1},
		{slots: 4},
		{slots: 16},
		{slots: 1, pinned: true},
		{slots: 4, pinned: true},
		{slots: 4, dist: "det"},
		{slots: 4, predict: true},
		{slots: 4, predict: true, pinned: true},
		// Large payloads over 1 Gbit/s links.
		{slots: 4, payload: 1 << 20, rate: 125e6, cost: 100 * time.Millisecond},
		{slots: 4, payload: 4 << 20, rate: 125e6, cost: 300 * time.Millisecond},
		{slots: 4, payload: 16 << 20, rate: 125e6, cost: time.Second},
		{slots: 4, payload: 16 << 20, rate: 125e6, cost: time.Second, pinned: true},
	} {
		for _, load := range loads {
			e := base
			e.load, e.background, e.cost, e.oneWay, e.chains = load, .4, or(e.cost, 10*time.Millisecond), 250*time.Microsecond, 4000
			name := fmt.Sprintf("%d places, pinned %t, %s, predict %t, %d MiB, load %.0f%%",
				e.slots, e.pinned, e.dist, e.predict, e.payload>>20, 100*load)
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				var mean, p99 [compared]float64
				var idealMean, idealP99 float64
				for seed := range uint64(seeds) {
					w := e.workload(seed)
					for policy := range compared {
						times, _ := e.run(w, policy, seed)
						m, p := meanAndP99(times)
						mean[policy] += m / seeds
						p99[policy] += p / seeds
					}
					m, p := meanAndP99(e.ideal(w))
					idealMean += m / seeds
					idealP99 += p / seeds
				}
				t.Logf("mean, p99 in ms: local %.1f %.1f, the other pod %.1f %.1f, anew %.1f %.1f, ours %.1f %.1f, ideal %.1f %.1f",
					mean[alwaysLocal], p99[alwaysLocal], mean[alwaysRemote], p99[alwaysRemote], mean[perStep], p99[perStep],
					mean[balanced], p99[balanced], idealMean, idealP99)
				if best := min(mean[alwaysLocal], mean[alwaysRemote], mean[perStep]); mean[balanced] > tolerance*best {
					t.Errorf("mean of %.1f ms, the best of the others has %.1f", mean[balanced], best)
				}
				if best := min(p99[alwaysLocal], p99[alwaysRemote], p99[perStep]); p99[balanced] > tolerance*best {
					t.Errorf("p99 of %.1f ms, the best of the others has %.1f", p99[balanced], best)
				}
				if load == .8 && e.payload == 0 && p99[balanced] > ofIdeal*idealP99 {
					t.Errorf("p99 of %.1f ms, one queue for all would have %.1f", p99[balanced], idealP99)
				}
			})
		}
	}
}

// Balancing must work although a dispatcher sees the load from other dispatchers only in the pods' occasional reports.
func TestSeveralDispatchersServeManyPodsNearlyAsWellAsOneQueueWould(t *testing.T) {
	if raceEnabled {
		t.Skip("as above")
	}
	const load = .9
	for _, tt := range []struct {
		pods, dispatchers int
		ofIdeal           float64 // upper limit on mean and p99 latency, as a multiple of the latency with one shared queue
	}{
		{5, 1, 1.12},
		{5, 3, 1.17},
		{100, 1, 1.12},
		{100, 3, 1.17},
		{100, 10, 1.25},
	} {
		t.Run(fmt.Sprintf("%d pods, %d dispatchers", tt.pods, tt.dispatchers), func(t *testing.T) {
			t.Parallel()
			e := experiment{
				load: load, pods: tt.pods, fronts: tt.dispatchers, slots: 4,
				cost: 10 * time.Millisecond, oneWay: 250 * time.Microsecond, chains: 20_000,
			}
			w := e.workload(1)
			times, _ := e.run(w, balanced, 1)
			mean, p99 := meanAndP99(times)
			idealMean, idealP99 := meanAndP99(e.ideal(w))
			t.Logf("mean %.2f, p99 %.2f times that of one queue", mean/idealMean, p99/idealP99)
			if mean > tt.ofIdeal*idealMean || p99 > tt.ofIdeal*idealP99 {
				t.Errorf("want %.2f times that of one queue at most", tt.ofIdeal)
			}
		})
	}
}
