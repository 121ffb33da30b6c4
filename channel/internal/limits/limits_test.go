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

// parked is an Owner that keeps its tickets.
type parked struct {
	gone    bool
	asked   int
	ids     []join.ID
	tickets []*Ticket
}

func (p *parked) Waits(Ref) bool {
	p.asked++
	return !p.gone
}

func (p *parked) Grant(r Ref, t *Ticket) {
	p.ids, p.tickets = append(p.ids, r.ID), append(p.tickets, t)
}

func newRoom(t *testing.T, window int) *Room {
	empty, err := flow.NewView(0, new(flow.Table), nil)
	if err != nil {
		t.Fatal(err)
	}
	room := New(new(flow.Tables), window, nil)
	room.tables.Replace(empty)
	t.Cleanup(room.Stop)
	return room
}

func TestKeysTakeTurnsAtACostThatDoesNotGrow(t *testing.T) {
	const calls = 100_000
	room, p := newRoom(t, 1), new(parked)
	for range calls {
		room.Queue(Line{Key: "large"}, p, Ref{ID: 1}, time.Now(), false)
	}
	for _, id := range []join.ID{2, 2, 3} {
		room.Queue(Line{Key: fmt.Sprint(id)}, p, Ref{ID: id}, time.Now(), false)
	}
	for i := range calls + 3 {
		p.tickets[i].End()
	}
	if want := []join.ID{1, 2, 3, 1, 2, 1, 1}; !slices.Equal(p.ids[:len(want)], want) {
		t.Errorf("got the turns %v, want %v", p.ids[:len(want)], want)
	}
	if p.asked > 10*calls || len(room.limits) > 0 {
		t.Errorf("the calls were looked at %d times, and %d limits are left", p.asked, len(room.limits))
	}
}

func TestCallsThatAreGoneDoNotFillAPausedLine(t *testing.T) {
	room, p := newRoom(t, 1), &parked{gone: true}
	for range 1000 {
		room.Queue(Line{Paused: time.Now().Add(time.Hour)}, p, Ref{}, time.Now(), false)
	}
	if left := len(room.Withdraw(p)); left > 10 {
		t.Errorf("%d are left", left)
	}
}

func TestRoom_BoundsTheKeysOfAllLimitsByNamespace(t *testing.T) {
	room := newRoom(t, 256)
	room.keys.Add("noisy", maxKeys-100)
	room.overflow.Add("noisy", maxOverflowKeys-100)
	call := func(namespace string) (sent int) {
		for i := range 7000 {
			name := Name{Namespace: namespace, Declared: fmt.Sprint(i % 7)}
			if ticket := room.Try(Line{Name: name, Key: fmt.Sprint(i), Caller: namespace, Rule: Rule{Rate: 0.0001}}); ticket != nil {
				ticket.noteSent()
				ticket.End()
				sent++
			}
		}
		return sent
	}
	if noisy, other := call("noisy"), call("other"); noisy != 100+100+7 || other != 7000 {
		t.Errorf("the full namespace has got %d lines, and the other %d", noisy, other)
	}
	if room.keys.Add("noisy", 100-maxKeys); call("noisy") != 0 {
		t.Error("keys that get lines of their own are called again too soon")
	}
	room.mu.Lock()
	defer room.mu.Unlock()
	room.began = room.began.Add(-24 * time.Hour)
	for _, l := range room.limits {
		l.serve()
	}
	if left := room.keys.Total(); left != 0 {
		t.Errorf("%d keys still count a day later", left)
	}
}

func TestMemoryOfKeysAtFullSize(t *testing.T) {
	if os.Getenv("SIDESTEP_LIMITS") == "" {
		t.Skip("weighs memory: make test-limits")
	}
	room := newRoom(t, 256)
	for i := range 2 * maxKeys {
		if ticket := room.Try(Line{Key: fmt.Sprint(i), Rule: Rule{Rate: 0.0001}}); ticket != nil {
			ticket.noteSent()
			ticket.End()
		}
	}
	var stats runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&stats)
	if t.Logf("%d keys take %d MiB", len(room.limits[Name{}].keys), stats.HeapAlloc>>20); stats.HeapAlloc > 150<<20 {
		t.Error("the manual says 150 MiB")
	}
}
