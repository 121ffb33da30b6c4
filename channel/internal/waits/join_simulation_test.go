package waits_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/faultbackend"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/channel/backend/swapbackend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
	"github.com/sidestep-dev/sidestep/channel/join"
)

// Two dispatchers run a join, in a Parallel or a Trigger, whose parts arrive twice, late or never. Meanwhile dispatchers are
// killed, the backend fails and duplicates records, and logs move between two backends.
//
//   - Each key produces one joined event, with all parts that arrived in time. Only a kill, a fault or a move may cause that
//     event to be redelivered, with the same id.
//   - A part that arrives too late ends up in a dead letter (Parallel) or in a joined event of its own (Trigger).
//   - Nothing is left in any log.
func TestJoin_EachJoinFiresOnceInAnySimulatedHistory(t *testing.T) {
	n := uint64(120)
	if RaceEnabled || testing.Short() {
		n = 6
	}
	Simulate(t, n, func(t *testing.T, seed uint64) {
		s := &joinSimulation{
			World: &World{T: t, Steps: map[string]func(*egress.Request) egress.Result{}},
			seed:  seed, r: rand.New(rand.NewPCG(seed, 7)), faults: Faults(seed % 3), trigger: seed%2 == 1,
			stores: [2]*membackend.Store{membackend.NewStore(membackend.Options{}), membackend.NewStore(membackend.Options{})},
			places: map[string]swapbackend.Place{},
		}
		s.run()
	})
}

const (
	simulatedWithin = 10 * time.Minute
	simulatedLate   = 12 * time.Minute
)

// Each simulated join has two parts. The first letter of the join's key says what happens to the second part.
const (
	comes   = 'c'
	slow    = 's' // arrives after some minutes
	tooLate = 'l'
	refused = 'r' // in a Parallel, the branch fails permanently; with a Trigger, the event is never sent
)

type joinSimulation struct {
	*World
	seed    uint64
	r       *rand.Rand
	faults  Faults
	trigger bool
	table   []*channel.Channel
	stores  [2]*membackend.Store
	// reposted holds the ids of events that were posted again after an error. A Parallel may have accepted them twice.
	reposted sync.Map

	changing  sync.Mutex // guards the fields below
	places    map[string]swapbackend.Place
	processes [2]*joinProcess
	starts    uint64
}

type joinProcess struct {
	d     *channel.Dispatcher
	all   *swapbackend.Backend
	inner [2]*membackend.Backend
}

func (s *joinSimulation) must(err error) {
	s.T.Helper()
	if err != nil {
		s.T.Fatalf("seed %d: %v", s.seed, err)
	}
}

// replace kills process i, if it exists, and starts another. The very first process has no faults, as it creates the logs.
func (s *joinSimulation) replace(i int) {
	if old := s.process(i); old != nil {
		old.inner[0].Kill()
		old.inner[1].Kill()
		old.stop()
	}
	s.changing.Lock()
	defer s.changing.Unlock()
	s.starts++
	p := &joinProcess{all: swapbackend.New(swapbackend.Config{Home: func(string) string { return "a" }})}
	for k, name := range []string{"a", "b"} {
		p.inner[k] = s.stores[k].Connect()
		var b backend.Backend = p.inner[k]
		if s.faults == AllFaults && s.starts > 1 {
			chance := func(op faultbackend.Op, f faultbackend.Fault) faultbackend.Chance {
				return faultbackend.Chance{Op: op, Probability: 0.05, Fault: f}
			}
			b = faultbackend.New(b, faultbackend.Random(s.seed+1000*s.starts,
				chance(faultbackend.Publish, faultbackend.Fault{Do: faultbackend.Fail}),
				chance(faultbackend.Publish, faultbackend.Fault{Do: faultbackend.LoseConfirmation}),
				chance(faultbackend.Publish, faultbackend.Fault{Delay: 2 * time.Second}),
				chance(faultbackend.Publish, faultbackend.Fault{Do: faultbackend.Duplicate}),
				chance(faultbackend.Receive, faultbackend.Fault{Do: faultbackend.Duplicate}),
				chance(faultbackend.Subscribe, faultbackend.Fault{Do: faultbackend.Fail}),
			))
		}
		s.must(p.all.Add(name, b))
	}
	for _, c := range s.table {
		if _, known := s.places[c.LogName()]; !known {
			s.places[c.LogName()] = swapbackend.Place{Home: "a"}
		}
		s.must(p.all.Set(c.LogName(), s.places[c.LogName()]))
	}
	s.Backend = p.all
	s.Start(func(c *channel.Config) { c.Window = []int{0, 8}[s.seed/6%2] })
	if p.d = s.Dispatcher; s.starts == 1 {
		s.Apply(s.table...)
	} else {
		_, err := p.d.Apply(&channel.Table{Channels: s.table})
		s.must(err)
	}
	s.processes[i] = p
}

func (p *joinProcess) stop() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Millisecond)
	defer cancel()
	_ = p.d.Close(ctx) // a timeout only returns the records in flight to the broker
	_ = p.all.Close(context.Background())
}

func (s *joinSimulation) process(i int) *joinProcess {
	s.changing.Lock()
	defer s.changing.Unlock()
	return s.processes[i]
}

// move moves all logs to a backend. Every process learns of each stage of the move before the next stage.
func (s *joinSimulation) move(to string) {
	for _, c := range s.table {
		var groups []string
		for _, sub := range c.Subscriptions {
			groups = append(groups, sub.UID)
		}
		for began := time.Now(); ; time.Sleep(200 * time.Millisecond) {
			if time.Since(began) > 2*time.Minute {
				s.T.Errorf("seed %d: log %s is still at %+v", s.seed, c.LogName(), s.process(0).all.Place(c.LogName()))
				return
			}
			if !s.process(0).all.Joined(c.LogName()) || !s.process(1).all.Joined(c.LogName()) {
				continue
			}
			next, err := s.process(0).all.Step(s.T.Context(), c.Log(), groups, to)
			if err != nil {
				continue
			}
			s.changing.Lock()
			s.places[c.LogName()] = next
			for _, p := range s.processes {
				_ = p.all.Set(c.LogName(), next) // the process may have been killed
			}
			s.changing.Unlock()
			if next.Home == to && !next.Moving() {
				break
			}
		}
	}
}

// post publishes until the event is accepted.
func (s *joinSimulation) post(name string, e *event.Event) {
	for i := len(e.ID); ; i++ {
		d := s.process(i % 2).d
		v := d.Hold()
		err := d.Publish(context.Background(), v.ByName("ns", name), e)
		if v.Release(); err == nil {
			return
		}
		s.reposted.Store(e.ID, true)
		time.Sleep(time.Second)
	}
}

func (s *joinSimulation) setUp() {
	spec := join.Spec{Within: simulatedWithin, Continue: true}
	s.Step("http://reply", After(20*time.Millisecond, Accept))
	if s.trigger {
		s.table = JoiningTrigger(spec)
		return
	}
	s.table = Joining(2, &spec)
	s.table[2].ShortCircuit = []channel.ShortCircuit{channel.Always, channel.Never}[s.r.IntN(2)]
	s.table[2].Subscriptions[0].Policy = egress.Policy{Retry: 100, Backoff: egress.Linear, Delay: 5 * time.Second}
	s.Step("http://b0", After(30*time.Millisecond, AnswerAs("b0")))
	s.Step("http://b1", func(r *egress.Request) egress.Result {
		time.Sleep(time.Duration(len(r.Event.ID)%3*30) * time.Millisecond)
		posted, _ := time.Parse(time.RFC3339, r.Event.Get("time")) // send sets this attribute
		switch fate, age := r.Event.ID[0], time.Since(posted); {
		case fate == refused:
			return Status(400, "no")(r)
		case fate == slow && age < 2*time.Minute, fate == tooLate && age < simulatedLate:
			return Status(503, "not yet")(r)
		}
		return AnswerAs("b1")(r)
	})
}

func (s *joinSimulation) send(key string, twice bool) {
	if !s.trigger {
		s.post("p", NewEvent(key).With(event.Attribute{Name: "time", Value: time.Now().Format(time.RFC3339)}))
		return
	}
	for _, typ := range []string{"paid", "packed"} {
		for range map[bool]int{false: 1, true: 2}[twice] {
			s.post("broker", OfOrder(typ+":"+key, typ, key))
		}
		if key[0] == refused || typ == "packed" {
			return
		}
		time.Sleep(map[byte]time.Duration{slow: 2 * time.Minute, tooLate: simulatedLate}[key[0]])
	}
}

func (s *joinSimulation) run() {
	s.setUp()
	s.replace(0)
	s.replace(1)
	var all sync.WaitGroup
	var keys []string
	for i := range 20 + s.r.IntN(20) {
		key := fmt.Sprintf("%c%s%d", []byte{comes, comes, comes, slow, tooLate, refused}[s.r.IntN(6)], strings.Repeat("-", s.r.IntN(3)), i)
		keys = append(keys, key)
		pause, twice := time.Duration(s.r.IntN(60))*time.Second, s.r.IntN(3) == 0
		all.Go(func() {
			time.Sleep(pause)
			s.send(key, twice)
		})
	}
	if s.seed%5 < 2 {
		pauses := []int{s.r.IntN(60), s.r.IntN(120)}
		all.Go(func() {
			for i, to := range []string{"b", "a"} {
				time.Sleep(time.Duration(pauses[i]) * time.Second)
				s.move(to)
			}
		})
	}
	for i := 0; s.faults != NoFaults && i < 12; i++ {
		// Kill a process just after a whole second. Events are posted at whole seconds, so this often catches one in flight.
		time.Sleep(time.Until(time.Now().Truncate(time.Second).Add(time.Duration(1+s.r.IntN(2+i*i/2))*time.Second + time.Duration(s.r.IntN(90))*time.Millisecond)))
		s.replace(s.r.IntN(2))
	}
	all.Wait()
	time.Sleep(simulatedLate + simulatedWithin + 3*join.Linger)
	s.check(keys)
	s.process(0).stop()
	s.process(1).stop()
}

func (s *joinSimulation) check(keys []string) {
	got, ids := map[string][]string{}, map[string]bool{}
	note := func(e *event.Event, prefix string) {
		if ids[e.ID] && s.faults == NoFaults && s.seed%5 >= 2 {
			s.T.Errorf("seed %d: %s came twice in calm weather", s.seed, Summary(s.T, e))
		}
		if key := e.Get("subject"); !ids[e.ID] {
			got[key], ids[e.ID] = append(got[key], prefix+Summary(s.T, e)), true
		}
	}
	for _, c := range s.Called("http://reply") {
		note(c.Event, "")
	}
	letters, err := s.Dispatcher.Letters(s.T.Context(), channel.LetterChoice{})
	s.must(err)
	for i := range letters {
		if e := letters[i].Event; e.Type == join.Type {
			note(e, "dead: ")
		}
	}
	for _, key := range keys {
		want := map[byte][]string{
			comes: {"K b0:K b1:K"}, slow: {"K b0:K b1:K"}, refused: {"K b0:K b1=failed"},
			tooLate: {"K b0:K b1=missing", "dead: K b0=missing b1:K"},
		}[key[0]]
		if s.trigger {
			want = map[byte][]string{
				comes: {"K paid:K packed:K"}, slow: {"K paid:K packed:K"}, refused: {"K paid:K packed=missing"},
				tooLate: {"K paid:K packed=missing", "K paid=missing packed:K"},
			}[key[0]]
		}
		for i := range want {
			want[i] = strings.ReplaceAll(want[i], "K", key)
		}
		if _, twice := s.reposted.Load(key); twice {
			got[key], want = slices.Compact(slices.Sorted(slices.Values(got[key]))), slices.Sorted(slices.Values(want))
		}
		if !slices.Equal(got[key], want) {
			s.T.Errorf("seed %d: got %q, want %q", s.seed, got[key], want)
		}
	}
	for _, c := range s.table {
		for _, sub := range c.Subscriptions {
			if left := s.Lag(c.Name, sub.UID); left != 0 {
				s.T.Errorf("seed %d: %d records are left for %s", s.seed, left, sub.UID)
			}
		}
	}
}
