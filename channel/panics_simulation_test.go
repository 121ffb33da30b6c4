package channel_test

import (
	"context"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/faultbackend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
	"github.com/sidestep-dev/sidestep/internal/base/budget"
	"github.com/sidestep-dev/sidestep/internal/base/panics"
)

// This simulation adds panics in the sender, the pods, the observer and the backend to all other faults.
func TestPanics_AffectOnlyTheirOwnEventsInAnySimulatedHistory(t *testing.T) {
	before := panics.Count()
	t.Cleanup(func() {
		if panics.Count() == before {
			t.Error("nothing has panicked")
		}
	})
	Simulate(t, PayloadSeeds(), func(t *testing.T, seed uint64) {
		s := newSimulation(t, seed)
		b := &buggy{s: s, r: rand.New(rand.NewPCG(seed, 11))}
		s.faults = AllFaults
		s.between = func(inner backend.Backend) backend.Backend { return faultbackend.New(inner, b.plan) }
		var budgets []*budget.Budget
		s.adjust = func(c *channel.Config) {
			c.Sender, c.Observer, c.Pods, c.Budget = b, b, b, budget.New(channel.DefaultBudget)
			budgets = append(budgets, c.Budget)
		}
		s.run()
		for _, memory := range budgets {
			if memory.Used() != 0 {
				t.Errorf("seed %d: a process has ended with %d bytes of its budget in use", seed, memory.Used())
			}
		}
	})
}

// buggy wraps the engine's dependencies, and panics at random.
type buggy struct {
	s *simulation
	r *rand.Rand
	// hit records what has panicked: an event's id, or an operation such as "a write".
	hit sync.Map
}

func (b *buggy) maybe(about string) {
	if b.s.flip(b.r, 2) {
		b.hit.Store(about, true)
		panic(panics.Injected{})
	}
}

func (b *buggy) plan(c faultbackend.Call) faultbackend.Fault {
	switch {
	// Inject panics into writes only if the seed is even. Such a panic names no event, so the test cannot check which events were
	// affected. Spare ns/c0, because the test itself writes there.
	case c.Op == faultbackend.Publish && c.Log != "ns/c0" && b.s.seed%2 == 0:
		b.maybe("a write")
	case c.Op == faultbackend.Ack, c.Op == faultbackend.Subscribe, c.Op == faultbackend.Receive:
		b.maybe("a read")
	}
	return faultbackend.Fault{}
}

func (b *buggy) Send(ctx context.Context, r *egress.Request, f egress.Format, timeout time.Duration) egress.Result {
	b.maybe(r.Event.ID)
	return b.s.Send(ctx, r, f, timeout)
}

func (b *buggy) Run(ctx context.Context, r *channel.PodRun) channel.PodResult {
	b.maybe(r.Event.ID)
	return b.s.Pods.Run(ctx, r)
}

func (b *buggy) Hop(h *channel.Hop) {
	b.maybe(h.Event.ID)
}

func (b *buggy) End(e *channel.End) {
	if e.Cause == "internal-error" && !b.wasHit(e.Event) {
		b.s.T.Errorf("seed %d: event %s is a dead letter for the panic of another", b.s.seed, e.Event.ID)
	}
	b.maybe("an end")
}

func (b *buggy) wasHit(e *event.Event) bool {
	_, hit := b.hit.Load(e.ID)
	_, written := b.hit.Load("a write")
	return hit || written
}
