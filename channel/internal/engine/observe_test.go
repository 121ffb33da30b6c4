package engine

import (
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
)

type noObserver struct{ flow.Observer }

func (noObserver) Hop(*flow.Hop) {}

func TestWithoutATracerAHopAllocatesNothing(t *testing.T) {
	eng := &Engine{Config: Config{Observer: noObserver{}}}
	e := &event.Event{SpecVersion: "1.0", ID: "1", Source: "s", Type: "t"}
	task := new(task)
	if n := testing.AllocsPerRun(100, func() {
		h := &task.hops.hop
		*h = flow.Hop{Leg: flow.ToStep, Event: e, Start: time.Now()}
		span := eng.BeginHop(h)
		if h.Event != e || span != nil {
			t.Fatal("something was traced")
		}
		eng.EndHop(h, span)
	}); n != 0 {
		t.Errorf("%v allocations", n)
	}
}
