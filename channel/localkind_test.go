package channel_test

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/flow"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
)

// local, addLocalKind and runLocal are a complete example of adding a kind of step. The kind exists only in tests.

// local is a kind of step that is run by calling a Go function of the test, without an HTTP request.
const local flow.Kind = "local"

func addLocalKind(w *World, hooks *engine.Hooks) {
	hooks.Kinds[local] = func(t engine.Task, s *flow.Step) engine.Outcome { return runLocal(w, t, s) }
}

// runLocal makes one attempt at a local step. At random, it postpones the event instead.
func runLocal(w *World, t engine.Task, s *flow.Step) engine.Outcome {
	if o := t.BeforeAttempt(s); o.Verdict != engine.Undecided {
		return o
	}
	if rand.IntN(8) == 0 {
		return engine.WaitFor(rand.N(5 * time.Second))
	}
	w.Mu.Lock()
	step := w.Steps[s.Step]
	w.Mu.Unlock()
	at := t.At()
	attempt := t.Reporter().Begin(s, s.Step, "", "", at.Tried.Attempts+1)
	res := step(&egress.Request{Event: at.Event})
	if attempt.End(&res); res.Err != nil {
		return at.AfterAttempt(s, res)
	}
	return engine.AnsweredWith(res.Reply)
}

// This test runs the simulation with every second step of the test-only kind "local", which is added through engine.Hooks.
func TestStepKind_ANewKindKeepsAllGuaranteesInAnySimulatedHistory(t *testing.T) {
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

func TestStepKind_ANewKindTakesNoShortCut(t *testing.T) {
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

func TestStepKind_ATableWithAnUnknownKindIsRefused(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewWorld(t)
		defer w.Stop()
		c := Sequence(1, channel.Always, func(_ int, s *channel.Subscription) { s.Builtin, s.Subscriber = "newer", nil })
		if _, err := w.Dispatcher.Apply(&channel.Table{Channels: c}); err == nil || !strings.Contains(err.Error(), `ns/seq-0 has a step of the kind "newer"`) {
			t.Errorf("got %v", err)
		}
	})
}
