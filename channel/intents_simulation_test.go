package channel_test

import (
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
)

func TestIntent_NoSimulatedHistoryRepeatsACallOrLosesAnEvent(t *testing.T) {
	Simulate(t, 60, func(t *testing.T, seed uint64) {
		s, payloads := newSimulation(t, seed), NewMemoryPayloads(t)
		s.adjust = func(c *channel.Config) { c.Claims = payloads.Claims }
		for _, c := range s.table {
			c.Subscriptions[0].Policy.Delay %= 3 * time.Second // copies of an event are recognised for an hour
		}
		at := s.r.IntN(s.length)
		step := s.table[at].Subscriptions[0]
		step.Unrepeatable, step.Policy.Retry = true, int(seed/3%2)
		s.run()
		for id := range s.at[at].first {
			if calls := s.at[at].answered[id] + len(s.at[at].failed[id]); calls > 1+step.Policy.Retry {
				t.Errorf("seed %d: step %d has %d retries, and has got event %s %d times", seed, at, step.Policy.Retry, id, calls)
			}
		}
	})
}
