package channel_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/flow"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
)

// Every second step is of a kind that only a hook adds to the engine.
func TestANewKindOfStepKeepsAllPromisesInAnySimulatedHistory(t *testing.T) {
	Simulate(t, PayloadSeeds(), func(t *testing.T, seed uint64) {
		s := newSimulation(t, seed)
		s.New = channel.NewWith(func(hooks *engine.Hooks) { addLocalKind(s.World, hooks) })
		for i, c := range s.table {
			if sub := c.Subscriptions[0]; (i+int(seed/3))%2 == 0 {
				c.URL = fmt.Sprint("http://s", i) // dead letters name this URL as their destination
				sub.Builtin, sub.Step, sub.Subscriber = local, c.URL, nil
			}
		}
		s.run()
	})
}

func TestANewKindOfStepTakesNoShortCut(t *testing.T) {
	c := Sequence(1, channel.Always, func(_ int, s *channel.Subscription) { s.Builtin, s.Subscriber = local, nil })
	v, err := flow.NewView(1, &channel.Table{Channels: c}, nil)
	if err != nil {
		t.Fatal(err)
	}
	s := v.Step("u0")
	for a := range flow.RunUnrecorded + 1 {
		if s.Can(a) {
			t.Errorf("it has the ability %d", a)
		}
	}
	if s.PassesOn() || s.Chain != nil {
		t.Errorf("it passes events on: %t; its chain is %v", s.PassesOn(), s.Chain)
	}
}

func TestATableWithAnUnknownKindOfStepIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewWorld(t)
		defer w.Stop()
		c := Sequence(1, channel.Always, func(_ int, s *channel.Subscription) { s.Builtin, s.Subscriber = "newer", nil })
		if _, err := w.Dispatcher.Apply(&channel.Table{Channels: c}); err == nil || !strings.Contains(err.Error(), `ns/seq-0 has a step of the kind "newer"`) {
			t.Errorf("got %v", err)
		}
	})
}
