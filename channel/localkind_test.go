package channel_test

import (
	"math/rand/v2"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/flow"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
)

// This file is all that a new kind of step takes. The kind exists only in tests.

// local is the kind of a step that is a function of the world.
const local flow.Kind = "local"

func addLocalKind(w *World, hooks *engine.Hooks) {
	hooks.Kinds[local] = func(t engine.Task, s *flow.Step) engine.Outcome { return runLocal(w, t, s) }
}

// runLocal answers by itself, fails, or has the event wait first.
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
