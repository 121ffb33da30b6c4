package channel_test

import (
	"context"
	"os"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/event"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
)

// The first step retains its delivered events for replay. Without injected faults, it must retain exactly the events that it
// received. With faults, replaying the retained events must succeed and lose none.
func TestReplay_ResendsDeliveredEventsInAnySimulatedHistory(t *testing.T) {
	n := uint64(300)
	if RaceEnabled || testing.Short() {
		n = 60
	}
	Simulate(t, n, func(t *testing.T, seed uint64) {
		s := newSimulation(t, seed)
		for _, c := range s.table {
			c.Retain = 1000 * time.Hour
		}
		s.settled = func() {
			first := channel.ReplayChoice{Of: func(_ string, s *channel.Subscription) bool { return s.UID == "u0" }}
			kept := make(map[string]int)
			first.Fits = func(e *event.Event) bool { kept[e.ID]++; return true }
			s.Delivered(first)
			first.Fits = nil
			s.mu.Lock()
			for _, e := range s.accepted {
				answered := s.at[0].answered[e.ID] > 0
				if !answered && kept[e.ID] > 0 || s.faults == NoFaults && answered && kept[e.ID] != 1 {
					t.Errorf("seed %d: event %s is kept %d times; answered: %t", seed, e.ID, kept[e.ID], answered)
				}
			}
			s.again += 1 << 20 // lift the limit on duplicates, because replayed events arrive twice
			s.mu.Unlock()
			if s.faults == NoFaults {
				return // skip the replay: without faults, the final check expects each step to run only once
			}
			if p := s.Replay(first, nil, 0); int(p.Done) != sum(kept) || p.Failed > 0 {
				t.Errorf("seed %d: %d are kept, and the replay ended with %+v", seed, sum(kept), p)
			}
			s.settle()
		}
		s.run()
	})
}

// If processes die during a redrive, each dead letter is either delivered or still stored.
func TestRedrive_LosesNoDeadLetterInAnySimulatedHistory(t *testing.T) {
	n := uint64(300)
	if RaceEnabled || testing.Short() {
		n = 60
	}
	var sent atomic.Int64
	t.Cleanup(func() {
		if sent.Load() == 0 && os.Getenv("SIDESTEP_SEED") == "" {
			t.Error("nothing was sent again in any history")
		}
	})
	Simulate(t, n, func(t *testing.T, seed uint64) {
		s := newSimulation(t, seed)
		s.faults = Faults(seed % 2) // avoid NoFaults: it checks the exact number of attempts, and a redrive adds some
		s.settled = func() {
			for range 1 + s.r.IntN(3) {
				ctx, cancel := context.WithCancel(t.Context())
				over := make(chan struct{})
				go func() {
					defer close(over)
					// An error is expected: the redrive is cancelled, or its process is killed.
					_ = s.Dispatcher.Redrive(ctx, channel.LetterChoice{}, float64(s.seed%3*50), func(p channel.LetterProgress) {
						sent.Add(p.Done)
					})
				}()
				time.Sleep(time.Duration(s.r.IntN(1000)) * time.Millisecond)
				if s.r.IntN(2) == 0 {
					cancel()
				}
				inner := s.inner
				s.next()
				inner.Kill()
				cancel()
				<-over
				s.mu.Lock()
				s.again += 1000 // allow more duplicates: an interrupted redrive may deliver dead letters twice
				s.mu.Unlock()
			}
			s.settle()
			s.Redrive(channel.LetterChoice{}, 0)
			s.settle()
			if left := s.Letters(channel.DeadLetterQuery{}); len(left) > 0 {
				t.Errorf("seed %d: %d dead letters are left, the first is %+v", seed, len(left), left[0])
			}
		}
		s.run()
	})
}
