package egress

import (
	"context"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// at returns another URL path of the simulated server m, with its own processing time per event and its own timeout.
func (m *modelled) at(each time.Duration, timeout time.Duration) *modelled {
	other := &modelled{model: m.model, g: m.g, lane: new(lane), rng: m.rng, working: m.working}
	other.each, other.timeout = steady(each), timeout
	return other
}

const unlimited = 1 << 20

// A step's events get through while another step on the same host hangs, whenever the hang starts and whatever the server's limit.
func TestAPathThatHangsLeavesOthersTheirShare(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		limit  int
		before bool // the other step received events before the hang
	}{
		"an estimated limit":                            {1024, false},
		"an estimated limit, and both were busy before": {1024, true},
		"a limit that was set":                          {8, true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				quick := model{workers: unlimited, each: steady(10 * time.Millisecond)}.start(1)
				quick.g.limitTo(tt.limit)
				hanging := quick.at(time.Hour, 10*time.Minute)
				if tt.before {
					quick.burst(50)
					fast := quick.at(10*time.Millisecond, time.Minute)
					fast.lane = hanging.lane
					fast.burst(500)
				}
				var wg sync.WaitGroup
				for range 256 {
					wg.Go(func() { hanging.try() })
				}
				time.Sleep(time.Second)
				if got := quick.burst(600); got.took > 8*time.Second || got.busy+got.counted > 0 {
					t.Errorf("600 events beside a path that hangs: %+v", got)
				}
				wg.Wait()
			})
		})
	}
}

// Busy paths get equal shares, even if one has far more waiting attempts. No path starves, even among thousands.
func TestBusyPathsHaveEqualShares(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const paths, limit = 3000, 30
		first := model{workers: unlimited, each: steady(10 * time.Millisecond)}.start(1)
		first.g.limitTo(limit)
		ctx, cancel := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		served := make([]atomic.Int64, paths)
		for i := range paths {
			m := first.at(10*time.Millisecond, time.Minute)
			callers := 2
			if i == 0 {
				callers = 250
			}
			for range callers {
				wg.Go(func() {
					for ctx.Err() == nil {
						m.try()
						served[i].Add(1)
					}
				})
			}
		}
		time.Sleep(20 * time.Second)
		cancel()
		least, most := served[0].Load(), served[0].Load()
		for i := range served {
			least, most = min(least, served[i].Load()), max(most, served[i].Load())
		}
		if least < 15 || most > 30 {
			t.Errorf("of %d paths each was served %d to %d times, want 20", paths, least, most)
		}
		wg.Wait()
	})
}

// A step that refuses all events or always times out must not slow down healthy steps on the same server.
func TestAPathThatFailsDoesNotLowerTheLimitOfOthers(t *testing.T) {
	t.Parallel()
	for name, failure := range map[string]model{
		"with 503":           {workers: 0, full: crowded},
		"by hanging up":      {workers: 0, full: hungUp},
		"by never answering": {workers: unlimited, each: steady(time.Hour), timeout: 300 * time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				good := model{workers: unlimited, each: steady(100 * time.Millisecond)}.start(1)
				failure.each = steady(300 * time.Millisecond)
				if failure.workers > 0 {
					failure.each = steady(time.Hour)
				}
				bad := failure.start(2)
				bad.g = good.g
				ctx, cancel := context.WithCancel(t.Context())
				var wg sync.WaitGroup
				for range 64 {
					wg.Go(func() {
						for ctx.Err() == nil {
							bad.try()
							time.Sleep(100 * time.Millisecond)
						}
					})
				}
				time.Sleep(time.Second)
				got := good.burst(5000)
				cancel()
				wg.Wait()
				if got.took > 20*time.Second {
					t.Errorf("5000 events beside a path that fails took %v", got.took)
				}
			})
		})
	}
}

// A step that answers 429 or 503 when busy gets fewer concurrent attempts. Other steps on the same server are not slowed.
func TestAPathThatIsBusyLimitsItself(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		good := model{workers: unlimited, each: steady(100 * time.Millisecond)}.start(1)
		busy := model{workers: 5, full: crowded, each: steady(100 * time.Millisecond)}.start(2)
		busy.g = good.g
		ctx, cancel := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		var taken, refusals atomic.Int64
		for range 64 {
			wg.Go(func() {
				for ctx.Err() == nil {
					if o, _ := busy.try(); o == answered {
						taken.Add(1)
						continue
					}
					refusals.Add(1)
					time.Sleep(100 * time.Millisecond)
				}
			})
		}
		time.Sleep(time.Second)
		got := good.burst(5000)
		time.Sleep(time.Minute - got.took)
		if got.took > 15*time.Second || taken.Load() < 2000 || refusals.Load() > taken.Load()/4 {
			t.Errorf("5000 events took %v beside a busy path, which took %d events and refused %d",
				got.took, taken.Load(), refusals.Load())
		}
		cancel()
		wg.Wait()
	})
}

// A small server is protected from overload just as well with many paths as with one.
func TestManyPathsSpareABusyServer(t *testing.T) {
	t.Parallel()
	for _, paths := range []int{1, 3, 100} {
		synctest.Test(t, func(t *testing.T) {
			first := model{workers: 20, full: crowded, each: between(10*time.Millisecond, 90*time.Millisecond)}.start(1)
			var wg sync.WaitGroup
			var busy, counted atomic.Int64
			start := time.Now()
			for range paths {
				m := &pathOf{first, new(lane)}
				for range 300 / paths {
					wg.Go(func() {
						for done := 0; done < 20; {
							o, b := m.try()
							switch {
							case o == answered:
								done++
								continue
							case b:
								busy.Add(1)
							default:
								counted.Add(1)
							}
							time.Sleep(100 * time.Millisecond)
						}
					})
				}
			}
			wg.Wait()
			if took := time.Since(start); took > 20*time.Second || busy.Load() > 600 || counted.Load() > 0 {
				t.Errorf("%d paths: 6000 events took %v, with %d refusals that do not count, and %d that do",
					paths, took, busy.Load(), counted.Load())
			}
		})
	}
}

// pathOf is one URL path of a simulated server.
type pathOf struct {
	*modelled
	lane *lane
}

func (p *pathOf) try() (outcome, bool) {
	if _, err := p.g.acquire(context.Background(), p.lane, false); err != nil {
		return unclear, false
	}
	began := time.Now()
	o := p.serve(began.Add(time.Hour))
	return o, p.g.release(p.lane, began, o)
}

// On a real server, a hanging step always leaves a slot for another step's next event.
func TestAStepThatHangsDoesNotHoldUpItsNeighbour(t *testing.T) {
	t.Parallel()
	onBoth(t, func(t *testing.T, tr transport) {
		release, arrived := make(chan struct{}), make(chan struct{}, 256)
		base := tr.serve(t, func(_ http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/hangs" {
				arrived <- struct{}{}
				<-release
			}
		})
		at := func(path string) *Target {
			return &Target{URL: strings.Replace(base.URL, "/path", path, 1), CACerts: base.CACerts}
		}
		c := newClient(t, Config{})
		var wg sync.WaitGroup
		for range 256 {
			wg.Go(func() { c.Send(t.Context(), request(at("/hangs")), Binary, time.Hour) })
		}
		for range firstLimit {
			wait(t, arrived, "the events that hang")
		}
		held := 0
		for range 600 {
			r := c.Send(t.Context(), request(at("/works")), Binary, testTimeout)
			wantDelivered(t, r)
			if r.Waited > 0 {
				held++
			}
		}
		if held > 0 {
			t.Errorf("%d of 600 events had to wait for a place", held)
		}
		close(release)
		wg.Wait()
	})
}
