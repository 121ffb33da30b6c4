package limits

import (
	"fmt"
	"os"
	"runtime"
	"slices"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/join"
)

// parked is a fake Owner that collects its permits without releasing them.
type parked struct {
	gone    bool
	asked   int
	ids     []join.ID
	permits []*Permit
}

func (p *parked) Waits(Ref) bool {
	p.asked++
	return !p.gone
}

func (p *parked) Grant(r Ref, t *Permit) {
	p.ids, p.permits = append(p.ids, r.ID), append(p.permits, t)
}

func newLimiter(t *testing.T, window int) *Limiter {
	empty, err := flow.NewView(0, new(flow.Table), nil)
	if err != nil {
		t.Fatal(err)
	}
	lim := New(new(flow.Tables), window, nil)
	lim.tables.Replace(empty)
	t.Cleanup(lim.Stop)
	return lim
}

func TestKeysTakeTurnsAtACostThatDoesNotGrow(t *testing.T) {
	const calls = 100_000
	lim, p := newLimiter(t, 1), new(parked)
	for range calls {
		lim.Enqueue(Queue{Key: "large"}, p, Ref{ID: 1}, time.Now(), false)
	}
	for _, id := range []join.ID{2, 2, 3} {
		lim.Enqueue(Queue{Key: fmt.Sprint(id)}, p, Ref{ID: id}, time.Now(), false)
	}
	for i := range calls + 3 {
		p.permits[i].End()
	}
	if want := []join.ID{1, 2, 3, 1, 2, 1, 1}; !slices.Equal(p.ids[:len(want)], want) {
		t.Errorf("got the turns %v, want %v", p.ids[:len(want)], want)
	}
	if p.asked > 10*calls || len(lim.limits) > 0 {
		t.Errorf("the calls were looked at %d times, and %d limits are left", p.asked, len(lim.limits))
	}
}

func TestCallsThatAreGoneDoNotFillAPausedLine(t *testing.T) {
	lim, p := newLimiter(t, 1), &parked{gone: true}
	for range 1000 {
		lim.Enqueue(Queue{Paused: time.Now().Add(time.Hour)}, p, Ref{}, time.Now(), false)
	}
	if left := len(lim.Withdraw(p)); left > 10 {
		t.Errorf("%d are left", left)
	}
}

func TestRoom_BoundsTheKeysOfAllLimitsByNamespace(t *testing.T) {
	lim := newLimiter(t, 256)
	lim.keys.Add("noisy", maxKeys-100)
	lim.overflow.Add("noisy", maxOverflowKeys-100)
	call := func(namespace string) (sent int) {
		for i := range 7000 {
			name := Name{Namespace: namespace, Declared: fmt.Sprint(i % 7)}
			if permit := lim.Try(Queue{Name: name, Key: fmt.Sprint(i), Caller: namespace, Rule: Rule{Rate: 0.0001}}); permit != nil {
				permit.noteSent()
				permit.End()
				sent++
			}
		}
		return sent
	}
	if noisy, other := call("noisy"), call("other"); noisy != 100+100+7 || other != 7000 {
		t.Errorf("the full namespace has got %d lines, and the other %d", noisy, other)
	}
	if lim.keys.Add("noisy", 100-maxKeys); call("noisy") != 0 {
		t.Error("keys that get lines of their own are called again too soon")
	}
	lim.mu.Lock()
	defer lim.mu.Unlock()
	lim.began = lim.began.Add(-24 * time.Hour)
	for _, l := range lim.limits {
		l.serve()
	}
	if left := lim.keys.Total(); left != 0 {
		t.Errorf("%d keys still count a day later", left)
	}
}

func TestMemoryOfKeysAtFullSize(t *testing.T) {
	if os.Getenv("SIDESTEP_LIMITS") == "" {
		t.Skip("weighs memory: make test-limits")
	}
	lim := newLimiter(t, 256)
	for i := range 2 * maxKeys {
		if permit := lim.Try(Queue{Key: fmt.Sprint(i), Rule: Rule{Rate: 0.0001}}); permit != nil {
			permit.noteSent()
			permit.End()
		}
	}
	var stats runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&stats)
	if t.Logf("%d keys take %d MiB", len(lim.limits[Name{}].keys), stats.HeapAlloc>>20); stats.HeapAlloc > 150<<20 {
		t.Error("the manual says 150 MiB")
	}
}
