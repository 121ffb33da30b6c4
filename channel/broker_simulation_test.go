package channel_test

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/filter"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
)

// Triggers with random filters answer with events of other types, while steps fail, the backend fails and processes die. In the
// end, each Trigger must have received every matching event and answer, or have a dead letter for it.
func TestBroker_NoTriggerMissesAnEventInAnySimulatedHistory(t *testing.T) {
	n := uint64(seeds / 2)
	if RaceEnabled || testing.Short() {
		n = seedsShort / 2
	}
	Simulate(t, n, func(t *testing.T, seed uint64) { newBrokerSimulation(t, seed).run() })
}

// generations limits the length of a chain of answers. A Trigger answers an event of generation n with one of generation n+1.
const generations = 4

type brokerSimulation struct {
	*simulation
	wants [][]string // the event types that each Trigger matches
	// got counts deliveries, and dead counts dead letters. Both are keyed by Trigger number and event id.
	got, dead map[string]int
}

func newBrokerSimulation(t *testing.T, seed uint64) *brokerSimulation {
	s := &brokerSimulation{simulation: newSimulation(t, seed), got: map[string]int{}, dead: map[string]int{}}
	s.length = 2 + s.r.IntN(5) // the number of channels: c0 is the Broker, and the others are its Triggers
	s.colocate()
	modes := []channel.ShortCircuit{channel.Colocated, channel.Always, channel.Always, channel.Never}
	s.table = Sequence(s.length, modes[s.r.IntN(len(modes))], nil)
	s.table[0].Broker = true
	s.table[0].Subscriptions[0].Subscriber, s.table[0].Subscriptions[0].Reply = nil, nil
	s.wants = make([][]string, s.length)
	apart := s.r.Perm(2 * generations) // a different event type for each Trigger; used only with even seeds
	for i := 1; i < s.length; i++ {
		spec := s.want(i)
		if seed%2 == 0 {
			s.wants[i] = []string{typeOf(apart[i])}
			spec = filter.Spec{Exact: map[string]string{"type": s.wants[i][0]}}
		}
		f, err := filter.New(spec)
		if err != nil {
			t.Fatal(err)
		}
		c := s.table[i]
		c.Trigger, c.Ordered = &channel.Trigger{Broker: "ns/c0", Filter: f}, s.r.IntN(4) == 0
		sub := c.Subscriptions[0]
		s.randomize(i, sub)
		sub.DeadLetter, sub.Reply, sub.Unrepeatable = nil, &channel.Destination{Channel: "ns/c0"}, s.r.IntN(6) == 0
		s.Step(fmt.Sprintf("http://s%d", i), s.trigger(i, rand.New(rand.NewPCG(seed, uint64(100+i)))))
	}
	return s
}

// typeOf returns event type number n, where n is below 2*generations.
func typeOf(n int) string { return fmt.Sprint([]string{"a", "b"}[n%2], n/2) }

// want picks random event types for Trigger i, and returns the filter that matches them.
func (s *brokerSimulation) want(i int) filter.Spec {
	var any []filter.Spec
	for n := range 2 * generations {
		if s.r.IntN(3) == 0 {
			s.wants[i] = append(s.wants[i], typeOf(n))
			any = append(any, filter.Spec{Exact: map[string]string{"type": typeOf(n)}})
		}
	}
	if len(any) == 0 {
		return filter.Spec{Exact: map[string]string{"type": "none"}}
	}
	return filter.Spec{Any: any}
}

// answerOf returns the id and type of Trigger i's answer to an event. The digit in the type, as in "a0", goes up by one.
func answerOf(i int, id, eventType string) (string, string) {
	generation := int(eventType[1]-'0') + 1
	return fmt.Sprint(id, ">", i), fmt.Sprint([]string{"a", "b"}[(i+len(id))%2], generation)
}

func (s *brokerSimulation) trigger(i int, r *rand.Rand) func(*egress.Request) egress.Result {
	return func(q *egress.Request) egress.Result {
		s.pause(r, 400)
		switch {
		case s.flip(r, 3):
			time.Sleep(4 * time.Second)
			return egress.Result{Err: fmt.Errorf("timeout")}
		case s.flip(r, 12):
			return Status([]int{500, 503, 429, 404, 400}[len(q.Event.ID)%5], "no")(q)
		}
		e := *q.Event
		e.ID, e.Type = answerOf(i, e.ID, e.Type)
		s.mu.Lock()
		defer s.mu.Unlock()
		s.got[fmt.Sprint(i, " ", q.Event.ID)]++
		return egress.Result{Status: 200, Reply: &e}
	}
}

func (s *brokerSimulation) run() {
	s.T.Helper()
	s.connectFirst()
	s.Start(s.configure)
	s.Apply(s.table...)
	inner := s.next()
	for round := range 2 + s.r.IntN(3) {
		s.post(round)
		time.Sleep(time.Duration(s.r.IntN(6000)) * time.Millisecond)
		if s.faults == NoFaults {
			continue
		}
		if s.r.IntN(3) == 0 {
			inner.Cut()
			time.Sleep(time.Duration(s.r.IntN(6000)) * time.Millisecond)
			inner.Mend()
		}
		if s.r.IntN(3) > 0 {
			inner.Kill()
		}
		inner = s.next()
	}
	s.simulation.mu.Lock()
	s.healthy = true
	s.simulation.mu.Unlock()
	s.settle()
	for i := 1; i < s.length; i++ {
		for _, l := range s.Letters(channel.DeadLetterQuery{Channel: fmt.Sprintf("ns/c%d", i), Limit: 1 << 20}) {
			s.dead[fmt.Sprint(i, " ", l.ID)]++
		}
	}
	s.Stop()
	for _, e := range s.accepted {
		s.reached(e.ID, e.Type)
	}
	if s.faults == NoFaults {
		for key, n := range s.got {
			if n != 1 {
				s.T.Errorf("seed %d: Trigger and event %s: %d answers, though nothing failed but steps", s.seed, key, n)
			}
		}
	}
}

func (s *brokerSimulation) post(round int) {
	for i := range 5 + s.r.IntN(15) {
		e := Typed(fmt.Sprintf("%d-%d", round, i), fmt.Sprint([]string{"a", "b"}[s.r.IntN(2)], 0))
		v := s.Dispatcher.Hold()
		err := s.Dispatcher.Publish(s.T.Context(), v.ByName("ns", "c0"), e)
		v.Release()
		if err == nil {
			s.accepted = append(s.accepted, e)
		}
		time.Sleep(time.Duration(s.r.IntN(100)) * time.Millisecond)
	}
}

// reached checks that an event has reached all matching Triggers, and does the same for their answers.
func (s *brokerSimulation) reached(id, eventType string) {
	for i, types := range s.wants {
		if !strings.Contains(" "+strings.Join(types, " ")+" ", " "+eventType+" ") {
			continue
		}
		key := fmt.Sprint(i, " ", id)
		switch {
		case s.dead[key] > 0: // a dead letter is enough; do not follow the answer, which a crash may have lost
		case s.got[key] > 0:
			s.reached(answerOf(i, id, eventType))
		default:
			s.T.Errorf("seed %d: Trigger %d wants event %s of type %s, and has neither got it nor a dead letter",
				s.seed, i, id, eventType)
		}
	}
}
