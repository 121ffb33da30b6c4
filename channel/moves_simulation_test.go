package channel_test

import (
	"context"
	"math/rand/v2"
	"runtime"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/channel/backend/swapbackend"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
)

// The guarantees that simulation_test.go checks must also hold while all logs and their side logs move between two backends. A
// second dispatcher, which is never killed, works on the same channels.
func TestLogMove_LosesNoEventInAnySimulatedHistory(t *testing.T) {
	n := uint64(600)
	if RaceEnabled || testing.Short() {
		n = 120
	}
	Simulate(t, n, func(t *testing.T, seed uint64) {
		s := newSimulation(t, seed)
		m := &simulatedMoves{s: s, other: membackend.NewStore(membackend.Options{}), places: make(map[string]swapbackend.Place)}
		s.between = func(b backend.Backend) backend.Backend {
			m.mu.Lock()
			defer m.mu.Unlock()
			m.present = m.join(b)
			return m.present
		}
		s.began = m.start
		s.settled = m.end
		s.run()
	})
}

// simulatedMoves takes the logs of a simulation from one backend to the other and back.
type simulatedMoves struct {
	s      *simulation
	other  *membackend.Store
	second *channel.Dispatcher
	moving sync.WaitGroup

	mu      sync.Mutex
	places  map[string]swapbackend.Place // which backend each log is on; passed to each new process
	present *swapbackend.Backend         // backend of the process that the simulation kills
	lasting *swapbackend.Backend         // backend of the second dispatcher
}

// join connects a new process to both backends, and tells the process where each log is. The caller must hold m.mu.
func (m *simulatedMoves) join(b backend.Backend) *swapbackend.Backend {
	all := swapbackend.New(swapbackend.Config{Home: func(string) string { return "a" }})
	for name, b := range map[string]backend.Backend{"a": b, "b": m.other.Connect()} {
		if keeper, _ := b.(backend.SideKeeper); m.s.table[0].Subscriptions[0].Part.Flow == "" { // an ordered Sequence must browse its logs
			b = &yieldingBackend{keeper}
		}
		if err := all.Add(name, b); err != nil {
			m.s.T.Error(err)
		}
	}
	for _, c := range m.s.table {
		p, moved := m.places[c.Log().Name]
		if !moved {
			p = swapbackend.Place{Home: "a", Ordered: c.Ordered}
		}
		if err := all.Set(c.Log().Name, p); err != nil {
			m.s.T.Error(err)
		}
	}
	return all
}

// yieldingBackend lets other goroutines publish between the creation of a log and the creation of its group.
type yieldingBackend struct{ backend.SideKeeper }

func (h *yieldingBackend) EnsureGroup(ctx context.Context, log string, g backend.Group) error {
	for range 50 {
		runtime.Gosched()
	}
	return h.SideKeeper.EnsureGroup(ctx, log, g)
}

// start starts the second dispatcher, and begins moving logs between the backends.
func (m *simulatedMoves) start() {
	m.mu.Lock()
	m.lasting = m.join(m.s.Store.Connect())
	m.mu.Unlock()
	c := channel.Config{Backend: m.lasting, Sender: m.s, Observer: m.s, Pods: m.s.Pods, Key: []byte("0123456789abcdef0123456789abcdef")}
	m.s.configure(&c)
	var err error
	if m.second, err = channel.New(c); err == nil {
		_, err = m.second.Apply(&channel.Table{Channels: m.s.table})
	}
	if err != nil {
		m.s.T.Fatal(err)
	}
	r := rand.New(rand.NewPCG(m.s.seed, 4))
	table := slices.Clone(m.s.table)
	m.moving.Go(func() {
		for _, to := range []string{"b", "a", "b"}[:1+r.IntN(3)] {
			time.Sleep(time.Duration(r.IntN(10_000)) * time.Millisecond)
			for _, c := range table {
				m.move(c, to)
			}
		}
	})
}

// end waits for the moves, and closes the second dispatcher.
func (m *simulatedMoves) end() {
	m.moving.Wait()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	if err := m.second.Close(ctx); err != nil {
		m.s.T.Error(err)
	}
	_ = m.lasting.Close(ctx)
}

// move moves a log to a backend. All processes learn of each stage of the move before the next stage begins.
func (m *simulatedMoves) move(c *channel.Channel, to string) {
	log, uid := c.Log(), c.Subscriptions[0].UID
	for began := time.Now(); ; time.Sleep(max(100*time.Millisecond, time.Since(began)/16)) {
		if time.Since(began) > 48*time.Hour {
			m.s.T.Errorf("seed %d: log %s is still at %+v; joined: %t, %t", m.s.seed, log.Name, m.lasting.Place(log.Name), m.lasting.Joined(log.Name), m.present.Joined(log.Name))
			return
		}
		if !m.joined(log.Name) {
			continue
		}
		if err := m.lasting.CarryHeld(m.s.T.Context(), log, uid, "retry-held"); err != nil {
			continue
		}
		next, err := m.lasting.Step(m.s.T.Context(), log, []string{uid}, to)
		if err != nil {
			continue
		}
		m.set(log.Name, next)
		if next.Home == to && !next.Moving() {
			return
		}
	}
}

func (m *simulatedMoves) joined(log string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.lasting.Joined(log) && m.present.Joined(log)
}

func (m *simulatedMoves) set(log string, p swapbackend.Place) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.places[log] = p
	for _, b := range []*swapbackend.Backend{m.lasting, m.present} {
		if err := b.Set(log, p); err != nil {
			m.s.T.Errorf("seed %d: %v", m.s.seed, err)
		}
	}
}
