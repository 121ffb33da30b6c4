package channel_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/faultbackend"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/channel/backend/swapbackend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
)

// An ordered Sequence runs on one or two dispatchers, with and without pods, while its steps and its reply fail now and then, and its
// logs are slow to deliver. Each seed adds one kind of disturbance. Every step and the reply must get each key's events in order, one
// at a time, and end on the newest event. Under each disturbance, events must also skip logs.
func TestOrderedChains_KeepEachKeysOrderInAnySimulatedHistory(t *testing.T) {
	kinds := []struct {
		name    string
		disturb func(*orderSimulation)
	}{
		{"retries", func(*orderSimulation) {}},
		{"pauses", (*orderSimulation).pause},
		{"redrives", (*orderSimulation).redrive},
		{"edits", (*orderSimulation).edit},
		{"moves", (*orderSimulation).move},
		{"kills", (*orderSimulation).kill},
		{"lost acks", (*orderSimulation).loseAcks},
		{"direct posts", (*orderSimulation).postDirectly},
	}
	for _, kind := range kinds {
		t.Run(kind.name, func(t *testing.T) {
			var direct, inPod, all atomic.Int64
			t.Cleanup(func() {
				t.Logf("of %d calls, %d were short-circuited and %d colocated", all.Load(), direct.Load(), inPod.Load())
				if os.Getenv("SIDESTEP_SEED") == "" && min(direct.Load(), inPod.Load()) <= all.Load()/50 {
					t.Error("too few events have skipped a log")
				}
			})
			n := uint64(16)
			if os.Getenv("SIDESTEP_LONG") == "1" {
				n = 300
			}
			Simulate(t, n, func(t *testing.T, seed uint64) {
				s := newOrderSimulation(t, seed)
				s.run(kind.disturb)
				travels := s.Travels()
				all.Add(int64(len(strings.Fields(travels))))
				direct.Add(int64(strings.Count(travels, "short-circuited")))
				inPod.Add(int64(strings.Count(travels, "colocated")))
			})
		})
	}
}

type orderSimulation struct {
	*World
	seed       uint64
	other      *membackend.Store // the target of moves
	processes  []*orderProcess
	table      []*channel.Channel
	letters    string
	places     map[string]swapbackend.Place
	posted     []string // the key of each event; an event's id is its index
	repeats    bool     // a process was killed
	losingAcks atomic.Bool
	rejects    atomic.Bool // step c turns events into dead letters

	mu       sync.Mutex
	r        *rand.Rand
	got      map[[2]string][]int // by step and key
	busy     map[[2]string]bool
	rejected map[int]int // for a dead letter, the first event that was posted after its redrive, or 0
}

type orderProcess struct {
	*channel.Dispatcher
	connection *membackend.Backend
	backend    *swapbackend.Backend
}

const (
	orderKeys = 4
	replyStep = "z"
)

func newOrderSimulation(t *testing.T, seed uint64) *orderSimulation {
	s := &orderSimulation{
		World: &World{T: t, Store: membackend.NewStore(membackend.Options{}), Steps: map[string]func(*egress.Request) egress.Result{}},
		seed:  seed, other: membackend.NewStore(membackend.Options{}), r: rand.New(rand.NewPCG(seed, 9)),
		places: map[string]swapbackend.Place{}, got: map[[2]string][]int{}, busy: map[[2]string]bool{}, rejected: map[int]int{},
	}
	for i := range 5 {
		s.places[fmt.Sprint("ns/c", i)] = swapbackend.Place{Home: "a", Ordered: true, Partitions: 1 + int(seed/4%2)}
	}
	if seed%2 == 1 {
		s.Pods = &Pods{World: s.World, Hold: map[string][]string{"p": {"u0", "u1", "u2", "u3"}}}
	}
	for _, letter := range "abcdx" + replyStep {
		s.Step("http://"+string(letter), func(q *egress.Request) egress.Result { return s.call(string(letter), q) })
	}
	for range 1 + seed/2%2 {
		s.processes = append(s.processes, s.start())
	}
	s.setSteps("abcd")
	return s
}

func (s *orderSimulation) random(n int) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.r.IntN(n)
}

func (s *orderSimulation) millis(most int) time.Duration {
	return time.Duration(s.random(most)) * time.Millisecond
}

func (s *orderSimulation) call(step string, q *egress.Request) egress.Result {
	at := [2]string{step, q.Event.Get("partitionkey")}
	id, err := strconv.Atoi(q.Event.ID)
	s.mu.Lock()
	if s.busy[at] && !s.repeats {
		s.T.Errorf("step and key %v: event %s came during another call", at, q.Event.ID)
	}
	if s.busy[at] = true; err == nil {
		s.got[at] = append(s.got[at], id)
	}
	s.mu.Unlock()
	time.Sleep(s.millis(60))
	s.mu.Lock()
	defer s.mu.Unlock()
	s.busy[at] = false
	if _, again := s.rejected[id]; step == "c" && s.rejects.Load() && !again {
		s.rejected[id] = 0
		return Status(400, "")(q)
	}
	if s.r.IntN(40) == 0 {
		return Status(503, "")(q)
	}
	return PassOn(0)(q)
}

func (s *orderSimulation) start() *orderProcess {
	p := &orderProcess{connection: s.Store.Connect(), backend: swapbackend.New(swapbackend.Config{Home: func(string) string { return "a" }})}
	Check(p.backend.Add("a", faultbackend.New(p.connection, s.fault)))
	Check(p.backend.Add("b", s.other.Connect()))
	for log, place := range s.places {
		Check(p.backend.Set(log, place))
	}
	s.Backend = p.backend
	s.Start()
	p.Dispatcher = s.Dispatcher
	return p
}

func (s *orderSimulation) fault(c faultbackend.Call) faultbackend.Fault {
	later := backend.MainLog(c.Log) != "ns/c0" && !strings.HasSuffix(c.Log, backend.OrderedSuffix)
	switch {
	case c.Op == faultbackend.Receive && later:
		return faultbackend.Fault{Delay: s.millis(300)}
	case c.Op == faultbackend.Publish && later && s.random(20) == 0:
		return faultbackend.Fault{Do: faultbackend.LoseConfirmation}
	case c.Op == faultbackend.Publish:
		return faultbackend.Fault{Delay: s.millis([]int{5, 5, 200}[s.seed%3])}
	case c.Op == faultbackend.Ack && later && s.losingAcks.Load():
		return faultbackend.Fault{Do: faultbackend.Drop}
	}
	return faultbackend.Fault{}
}

func (s *orderSimulation) setSteps(letters string) {
	next := Steps(letters, egress.Policy{Retry: 100, Delay: 400*time.Millisecond + s.millis(2000), Backoff: egress.Linear})
	next[len(next)-1].Subscriptions[0].Reply = ToURL(replyStep)
	for _, c := range next {
		c.Ordered, c.ShortCircuit, c.Partitions = true, channel.Always, s.places["ns/c0"].Partitions
	}
	for _, c := range s.table[min(len(next), len(s.table)):] {
		removed := *c
		removed.Draining, next = true, append(next, &removed)
	}
	s.letters = letters
	s.apply(next)
}

func (s *orderSimulation) apply(table []*channel.Channel) {
	s.table = table
	for _, p := range s.processes {
		s.Dispatcher, s.Backend = p.Dispatcher, p.backend
		s.Apply(table...)
	}
}

func (s *orderSimulation) post(n int) {
	for range n {
		time.Sleep(s.millis(300))
		key := fmt.Sprint(s.random(orderKeys))
		s.Publish("c0", Keyed(fmt.Sprint(len(s.posted)), key))
		s.posted = append(s.posted, key)
	}
}

func (s *orderSimulation) pause() {
	s.apply(Pausing(s.table, fmt.Sprint("u", s.random(4))))
	s.post(s.random(6))
	s.apply(Pausing(s.table))
}

func (s *orderSimulation) redrive() {
	s.rejects.Store(true)
	s.post(4)
	s.rejects.Store(false)
	time.Sleep(15 * time.Second)
	s.RedriveAll()
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, next := range s.rejected {
		if next == 0 {
			s.rejected[id] = len(s.posted)
		}
	}
}

func (s *orderSimulation) edit() {
	edits := []string{"xabcd", "abxcd", "bcd", "acd", "abc", "axcd", "acbd", "dabc", "dcba"}
	if s.letters != "abcd" {
		edits = []string{"abcd"}
	}
	time.Sleep(s.millis(150))
	s.setSteps(edits[s.random(len(edits))])
	s.post(6)
	s.settle()
}

func (s *orderSimulation) move() {
	c := s.table[s.random(len(s.table))]
	log, to := c.Log(), "a"
	if s.places[log.Name].Home == to {
		to = "b"
	}
	for n := 0; s.places[log.Name].Home != to || s.places[log.Name].Moving(); n++ {
		if time.Sleep(100 * time.Millisecond); n < 8 {
			s.post(1)
		} else if n > 10_000 {
			s.T.Fatalf("log %s does not move", log.Name)
		}
		next, err := s.processes[0].backend.Step(s.T.Context(), log, []string{c.Subscriptions[0].UID}, to)
		if err != nil {
			continue
		}
		s.places[log.Name] = next
		for _, p := range s.processes {
			Check(p.backend.Set(log.Name, next))
		}
	}
}

func (s *orderSimulation) kill() {
	time.Sleep(s.millis(150))
	i := s.random(len(s.processes))
	s.stop(s.processes[i])
	s.processes[i] = s.start()
	s.apply(s.table)
}

func (s *orderSimulation) stop(p *orderProcess) {
	s.mu.Lock()
	s.repeats = true
	s.mu.Unlock()
	p.connection.Kill()
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	_ = p.Close(ctx) // events are still in flight
	_ = p.backend.Close(context.Background())
}

// loseAcks drops the later steps' acks until the processes die. It drops all of them, because a backend loses no ack of a key while it
// keeps the key's later acks in that log.
func (s *orderSimulation) loseAcks() {
	s.losingAcks.Store(true)
	s.post(12)
	time.Sleep(time.Second)
	for _, p := range s.processes {
		s.stop(p)
	}
	s.losingAcks.Store(false)
	for i := range s.processes {
		s.processes[i] = s.start()
	}
	s.apply(s.table)
	s.settle()
}

func (s *orderSimulation) postDirectly() {
	v := s.Dispatcher.Hold()
	defer v.Release()
	for range 6 {
		s.post(1)
		Check(s.Dispatcher.Publish(s.T.Context(), v.ByName("ns", "c2"), Keyed("direct", s.posted[len(s.posted)-1])))
	}
}

func (s *orderSimulation) run(disturb func(*orderSimulation)) {
	defer func() {
		for _, p := range s.processes {
			s.stop(p)
		}
	}()
	for range 3 {
		s.post(12)
		disturb(s)
		s.post(6)
		s.settle()
	}
}

// settle waits until all records are acked, and checks the calls so far.
func (s *orderSimulation) settle() {
	for began := time.Now(); slices.ContainsFunc(s.table, func(c *channel.Channel) bool { return s.Lag(c.Name, c.Subscriptions[0].UID) > 0 }); {
		if time.Sleep(5 * time.Second); time.Since(began) > time.Hour {
			s.T.Fatal("events are left after an hour")
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, key := range s.posted {
		if !slices.Contains(s.got[[2]string{replyStep, key}], id) {
			s.T.Errorf("event %d of key %s is lost", id, key)
		}
	}
	for at, ids := range s.got {
		newest := -1
		for i, id := range ids {
			repeated := s.repeats && slices.Contains(ids[:i], id) && i < len(ids)-1
			if id < newest && !repeated && newest >= s.rejected[id] {
				s.T.Fatalf("steps %s, step and key %v: event %d came after %d in %v", s.letters, at, id, newest, ids)
			}
			newest = max(newest, id)
		}
	}
}
