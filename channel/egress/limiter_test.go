package egress

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// model describes a simulated server: its workers, its queue length, and its behavior when the queue is full.
type model struct {
	workers, queue int
	each           func(*rand.Rand) time.Duration
	full           outcome       // outcome when the queue is full: refused, crowded, or late for a dropped SYN
	timeout        time.Duration // per attempt; 0 means an hour
}

// modelled is a running simulated server with a limiter in front of it.
type modelled struct {
	model
	g       *limiter
	lane    *lane
	mu      sync.Mutex
	rng     *rand.Rand
	working chan struct{}
	inside  int
	most    int
}

func steady(d time.Duration) func(*rand.Rand) time.Duration {
	return func(*rand.Rand) time.Duration { return d }
}

func between(a, b time.Duration) func(*rand.Rand) time.Duration {
	return func(r *rand.Rand) time.Duration { return a + time.Duration(r.Int64N(int64(b-a))) }
}

func (m model) start(seed uint64) *modelled {
	if m.timeout == 0 {
		m.timeout = time.Hour
	}
	return &modelled{
		model: m, g: newLimiter(1024), lane: new(lane), rng: rand.New(rand.NewPCG(seed, 1)), working: make(chan struct{}, m.workers),
	}
}

// takeSlot occupies a slot at the server, if one is free.
func (m *modelled) takeSlot() (took time.Duration, ok bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.inside == m.workers+m.queue {
		return 0, false
	}
	m.inside++
	m.most = max(m.most, m.inside)
	return m.each(m.rng), true
}

// connect is like takeSlot, but simulates dropped SYNs as on Linux: they are resent after 1 s and 3 s, and the dial fails after 5 s.
func (m *modelled) connect() (took time.Duration, ok bool) {
	if took, ok = m.takeSlot(); ok || m.full != late {
		return took, ok
	}
	defer m.g.dialing()()
	for _, pause := range []time.Duration{time.Second, 2 * time.Second} {
		time.Sleep(pause)
		if took, ok = m.takeSlot(); ok {
			return took, true
		}
	}
	time.Sleep(2 * time.Second)
	return 0, false
}

// try makes one attempt as Client.Send does.
func (m *modelled) try() (o outcome, busy bool) {
	if _, err := m.g.acquire(context.Background(), m.lane, false); err != nil {
		return unclear, false
	}
	began := time.Now()
	o = m.serve(began.Add(m.timeout))
	return o, m.g.release(m.lane, began, o)
}

func (m *modelled) serve(deadline time.Time) outcome {
	took, ok := m.connect()
	switch {
	case !ok && m.full == late:
		return refused
	case !ok:
		return m.full
	}
	defer func() {
		m.mu.Lock()
		m.inside--
		m.mu.Unlock()
	}()
	select {
	case m.working <- struct{}{}:
		defer func() { <-m.working }()
	case <-time.After(time.Until(deadline)):
		return late
	}
	if left := time.Until(deadline); left < took {
		time.Sleep(left)
		return late
	}
	time.Sleep(took)
	return answered
}

// tally summarizes the results of a burst.
type tally struct {
	took          time.Duration
	busy, counted int64 // failed attempts, and how many of them count against the retry limit
}

// burst sends events at a subscription's maximum concurrency until the step has processed them all.
func (m *modelled) burst(events int) tally {
	var busy, counted atomic.Int64
	start, window := time.Now(), make(chan struct{}, 256)
	var wg sync.WaitGroup
	for range events {
		window <- struct{}{}
		wg.Go(func() {
			defer func() { <-window }()
			for n := 1; ; n++ {
				o, b := m.try()
				if o == answered {
					return
				}
				if b {
					busy.Add(1)
				} else {
					counted.Add(1)
				}
				time.Sleep((&Policy{Delay: 100 * time.Millisecond}).Pause(min(n, 4), 0))
			}
		})
	}
	wg.Wait()
	return tally{time.Since(start), busy.Load(), counted.Load()}
}

func TestABurstIsServedAsFastAsTheServerCan(t *testing.T) {
	t.Parallel()
	const many = 1 << 20
	tests := []struct {
		name          string
		server        model
		events        int
		within        time.Duration // limit on the burst's duration; the server alone needs 9, 5, 150, 10, 10, 256, 4, 41 and 10 s
		busy, counted int64         // maximum failed attempts (see tally); the exact numbers depend on scheduling
	}{
		{"one at a time, room for six", model{workers: 1, queue: 6, each: steady(30 * time.Millisecond), full: late}, 300, 12 * time.Second, 10, 0},
		{"one at a time, quick", model{workers: 1, queue: 6, each: steady(time.Millisecond), full: late}, 5000, 13 * time.Second, 150, 0},
		{"one at a time, slow", model{workers: 1, queue: 6, each: steady(3 * time.Second), full: late}, 50, 200 * time.Second, 30, 0},
		{"refuses the eleventh", model{workers: 10, each: steady(50 * time.Millisecond), full: refused}, 2000, 13 * time.Second, 100, 0},
		{"answers 503 to the 21st", model{workers: 20, each: between(10*time.Millisecond, 90*time.Millisecond), full: crowded}, 4000, 14 * time.Second, 60, 0},
		{"one at a time, all wait within a timeout", model{workers: 1, queue: many, each: steady(time.Second), timeout: 30 * time.Second}, 256, 260 * time.Second, 0, 0},
		{"many at a time", model{workers: many, each: steady(100 * time.Millisecond)}, 10_000, 5500 * time.Millisecond, 0, 0},
		{"many at a time, each as it likes", model{workers: many, each: between(100*time.Millisecond, 2*time.Second)}, 10_000, 62 * time.Second, 0, 0},
		{"many at a time, slow", model{workers: many, each: steady(10 * time.Second)}, 256, 20 * time.Second, 0, 0},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			for seed := range uint64(3) {
				synctest.Test(t, func(t *testing.T) {
					m := tt.server.start(seed)
					got := m.burst(tt.events)
					t.Logf("seed %d: %v, %d refusals that do not count, %d that do, at most %d at the server, limit %.1f",
						seed, got.took, got.busy, got.counted, m.most, m.g.limit)
					if got.took > tt.within || got.busy > tt.busy || got.counted > tt.counted {
						t.Errorf("want at most %v, %d refusals, and %d that use up attempts", tt.within, tt.busy, tt.counted)
					}
				})
			}
		})
	}
}

// Soon after a step goes down, its refusals must count against the events' retries instead of being excused as overload. Queued
// attempts must still get a concurrency slot.
func TestAServerThatIsGoneIsNotBusy(t *testing.T) {
	t.Parallel()
	for _, full := range []outcome{refused, crowded} {
		synctest.Test(t, func(t *testing.T) {
			m := model{workers: 1, each: steady(time.Millisecond), full: full}.start(1)
			if o, busy := m.try(); o != answered || busy {
				t.Fatalf("outcome %d, busy %t", o, busy)
			}
			m.workers = 0
			for time.Sleep(time.Second); ; time.Sleep(time.Second) {
				if _, busy := m.try(); !busy {
					break
				}
				if time.Since(m.g.answered) > busyNotGone {
					t.Fatalf("still busy %v after the last answer", time.Since(m.g.answered))
				}
			}
			if d := time.Since(m.g.answered); d < busyNotGone {
				t.Errorf("the server was given up %v after its last answer, want %v", d, busyNotGone)
			}
		})
		synctest.Test(t, func(t *testing.T) {
			m := model{workers: 0, each: steady(time.Millisecond), full: full}.start(1)
			if _, busy := m.try(); busy {
				t.Error("a server that has never answered is taken for busy")
			}
		})
	}
}

// If a step accepts connections but never answers, its events time out nearly as soon as they would without a limiter.
func TestAServerThatNeverAnswersHoldsUpNobody(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const timeout = 30 * time.Second
		m := model{workers: 1 << 20, each: steady(time.Hour), timeout: timeout}.start(1)
		start := time.Now()
		var wg sync.WaitGroup
		for range 256 {
			wg.Go(func() {
				if o, busy := m.try(); o != late || busy {
					t.Errorf("outcome %d, busy %t", o, busy)
				}
			})
		}
		wg.Wait()
		if took := time.Since(start); took > timeout+10*time.Second {
			t.Errorf("256 attempts with a timeout of %v took %v", timeout, took)
		}
	})
}

// A hang-up may have been caused by the event, so it counts as overload only if other attempts were in flight.
func TestOnlyACrowdExcusesAConnectionThatWasClosed(t *testing.T) {
	t.Parallel()
	g, l := newLimiter(8), new(lane)
	enter := func() time.Time {
		if _, err := g.acquire(context.Background(), l, false); err != nil {
			t.Fatal(err)
		}
		return time.Now()
	}
	g.release(l, enter(), answered)
	if g.release(l, enter(), hungUp) {
		t.Error("busy, though nothing else was under way")
	}
	other := enter()
	if !g.release(l, enter(), hungUp) {
		t.Error("not busy, though another attempt was under way")
	}
	g.release(l, other, answered)
	if !g.release(l, enter(), refused) {
		t.Error("not busy: nothing was sent, and the server has just answered")
	}
}

// A step's concurrency limit can be changed while attempts are in flight and others wait.
func TestALimitThatIsSetIsNeverExceeded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g, l := newLimiter(1024), new(lane)
		var active, most atomic.Int64
		var wg sync.WaitGroup
		for range 200 {
			wg.Go(func() {
				if _, err := g.acquire(t.Context(), l, false); err != nil {
					t.Error(err)
					return
				}
				began := time.Now()
				if n := active.Add(1); n > most.Load() {
					most.Store(n)
				}
				time.Sleep(time.Second)
				active.Add(-1)
				g.release(l, began, answered)
			})
		}
		for _, limit := range []int{2, 5, 1} {
			g.limitTo(limit)
			time.Sleep(1500 * time.Millisecond) // let the attempts admitted under the old limit finish
			most.Store(0)
			time.Sleep(10 * time.Second)
			if n := int(most.Load()); n > limit || n == 0 {
				t.Errorf("%d were under way at a time, want %d at most", n, limit)
			}
		}
		g.limitTo(1024)
		wg.Wait()
	})
}

// The limit stays within its bounds, and cancelled waiters leak no slots.
func TestPlacesAreGivenBack(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		g, l := newLimiter(3), new(lane)
		for range 3 {
			if _, err := g.acquire(context.Background(), l, false); err != nil {
				t.Fatal(err)
			}
		}
		reason := errors.New("enough")
		ctx, cancel := context.WithCancelCause(context.Background())
		var wg sync.WaitGroup
		for range 5 {
			wg.Go(func() {
				if waited, err := g.acquire(ctx, l, false); !errors.Is(err, reason) || waited != time.Second {
					t.Errorf("waited %v, %v", waited, err)
				}
			})
		}
		time.Sleep(time.Second)
		cancel(reason)
		wg.Wait()
		for range 3 {
			g.release(l, time.Now(), refused)
			time.Sleep(time.Second)
		}
		if g.limit != 1 || g.active != 0 || len(g.waiting) != 0 {
			t.Errorf("limit %v, %d under way, %d waiting", g.limit, g.active, len(g.waiting))
		}
		if _, err := g.acquire(ctx, l, false); err != nil {
			t.Errorf("a free place: %v", err)
		}
	})
}
