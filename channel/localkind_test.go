package channel_test

import (
	"math/rand/v2"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/flow"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
)

// This file is a complete example of adding a kind of step. The kind exists only in tests.

// local is a kind of step that calls one of the World's functions directly.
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
