package engine_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/claimcheck/faultstore"
)

// Steps abort, stall, fail, are paused, or answer while still reading the request. The payload store fails, and dispatchers die.
// Each event must reach the last step or the sink, and no step may receive a complete request with wrong data (see checkedBody).
func TestRelay_LosesNoEventInAnySimulatedHistory(t *testing.T) {
	n := uint64(60)
	if RaceEnabled || testing.Short() {
		n = 16
	}
	Simulate(t, n, func(t *testing.T, seed uint64) {
		size := answerSizes[min(1, seed%4)] // the first size is large and slow, so only every fourth seed uses it
		s := &relaySimulation{relayWorld: newRelayWorld(t, size), random: rand.New(rand.NewPCG(seed, 11)), ended: map[string]int{}}
		defer s.close()
		s.run(seed)
	})
}

// Random faults must lose no event when large data is buffered on disk. Events arrive by ingress, and some steps have a proxy.
func TestSpool_LosesNoEventInAnySimulatedHistory(t *testing.T) {
	Simulate(t, PayloadSeeds(), func(t *testing.T, seed uint64) {
		s := &relaySimulation{relayWorld: newSpoolWorld(t), proxied: seed, random: rand.New(rand.NewPCG(seed, 12)), ended: map[string]int{}}
		defer s.close()
		s.Claims.Spool().SetRoom(int64(len(s.data) * (2 + s.upTo(6))))
		s.run(seed)
	})
}

type relaySimulation struct {
	*relayWorld
	proxied uint64 // a bit mask of the steps that are behind a proxy, and so cannot receive a streamed answer

	dice    sync.Mutex
	random  *rand.Rand
	healthy bool
	ended   map[string]int // deliveries to the last step or the sink, by event id
}

const relaySteps = 4

// chance reports whether a fault happens, which it does once in n times.
func (s *relaySimulation) chance(n int) bool {
	s.dice.Lock()
	defer s.dice.Unlock()
	return !s.healthy && s.random.IntN(n) == 0
}

func (s *relaySimulation) upTo(n int) int {
	s.dice.Lock()
	defer s.dice.Unlock()
	return s.random.IntN(n)
}

func (s *relaySimulation) somePause() func() {
	return pauseFor(time.Duration(s.upTo(1500)) * time.Millisecond)
}

// behave returns step i with random faults: it may stall, fail, break off, or answer while it reads.
func (s *relaySimulation) behave(i int) http.HandlerFunc {
	return func(rw http.ResponseWriter, r *http.Request) {
		h := s.inHalves(func() {
			if s.chance(3) {
				s.somePause()()
			}
			if s.chance(10) {
				breakOff()
			}
		})
		switch {
		case s.chance(15):
			h = unread([]int{400, 500, 503}[s.upTo(3)])
		case s.chance(15):
			h = ending([]int{400, 500, 503}[s.upTo(3)])
		case s.chance(15):
			h = afterReading(s.upTo(len(s.data)), breakOff, nil)
		case i == relaySteps-1:
			h = s.end
		case i > 0 && s.chance(3):
			s.piping(rw, r)
			return
		}
		if s.chance(4) {
			h = afterReading(s.upTo(len(s.data)), s.somePause(), h)
		}
		h(rw, r)
	}
}

func (s *relaySimulation) end(rw http.ResponseWriter, r *http.Request) {
	ending(http.StatusAccepted)(rw, r)
	if r.Header.Get("Ce-Type") != "t" && r.ContentLength != int64(len(s.data)) {
		s.t.Errorf("%s got the answer %s with %d bytes", r.Host, r.Header.Get("Ce-Type"), r.ContentLength)
	}
	s.dice.Lock()
	defer s.dice.Unlock()
	s.ended[r.Header.Get("Ce-Id")]++
}

func (s *relaySimulation) table(paused int) []*channel.Channel {
	return Sequence(relaySteps, channel.Always, func(i int, step *channel.Subscription) {
		step.Policy, step.Paused = egress.Policy{Retry: 2, Timeout: 5 * time.Second}, i == paused
		if s.proxied>>i&1 == 1 {
			step.Subscriber.Early = egress.EarlyNever
		}
		step.DeadLetter = &channel.Destination{Target: egress.Target{URL: "http://sink"}}
	})
}

func (s *relaySimulation) run(seed uint64) {
	for i := range relaySteps {
		s.serveAt(fmt.Sprint("s", i), s.behave(i))
	}
	s.serveAt("sink", s.end)
	s.Blobs.SetPlan(func(op faultstore.Op, _ string) error {
		if s.beginsEarly && op == faultstore.Put {
			s.somePause()()
		}
		if s.chance(20) {
			return fmt.Errorf("%s: %w", op, claimcheck.ErrUnavailable)
		}
		return nil
	})
	s.Apply(s.table(-1)...)
	const events = 6
	died := false
	for i := range events {
		if !s.beginsEarly {
			s.Publish("c0", NewEvent(fmt.Sprint(i)))
		}
		for s.beginsEarly && s.upload(fmt.Sprint(i), s.data, len(s.data)) == http.StatusServiceUnavailable {
			s.somePause()()
		}
		s.somePause()()
		switch {
		case s.chance(8):
			s.die()
			died = true
		case s.chance(4):
			s.Apply(s.table(s.upTo(2 * relaySteps))...)
		}
	}
	s.Apply(s.table(-1)...)
	s.Sleep(time.Minute)
	s.dice.Lock()
	s.healthy = true
	s.dice.Unlock()
	s.Sleep(time.Hour)

	s.dice.Lock()
	defer s.dice.Unlock()
	for i := range events {
		if s.ended[fmt.Sprint(i)] == 0 {
			s.t.Errorf("seed %d: event %d is lost (a dispatcher died: %t)", seed, i, died)
		}
	}
	if n := s.Dispatcher.Budget.Used(); n != 0 {
		s.t.Errorf("seed %d: %d bytes of the budget are in use when nothing is under way", seed, n)
	}
}

// die kills the dispatcher without a grace period, and starts another one.
func (s *relaySimulation) die() {
	_ = s.Backend.Close(context.Background())
	now, cancel := context.WithCancel(context.Background())
	cancel()
	_ = s.Dispatcher.Close(now) // the error only reports that attempts were cut off
	s.Backend = s.Store.Connect()
	s.Start(s.configure)
	s.Apply(s.table(-1)...)
}
