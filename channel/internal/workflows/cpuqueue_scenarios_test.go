package workflows_test

import (
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/flow"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
	"github.com/sidestep-dev/sidestep/internal/base/budget"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// halts counts the runs that have failed, and the times that a run was saved to sleep.
type halts struct {
	*World
	failed, slept atomic.Int64
}

func (h *halts) Hop(hop *channel.Hop) {
	if hop.Final && hop.Result.Err != nil {
		h.failed.Add(1)
	}
	if hop.Halt == flow.RunSleeps {
		h.slept.Add(1)
	}
}

func newHaltsWorld(t *testing.T) (*PayloadWorld, *halts) {
	h := new(halts)
	w := NewPayloadWorld(t, func(c *channel.Config) { h.World, c.Observer = c.Observer.(*World), h })
	w.Step("http://end", Accept)
	return w, h
}

// This test uses the real clock, because simulated time stands still while a run computes.
func TestCPUQueue_RunawaysInAllSlotsYieldToASmallRun(t *testing.T) {
	w, h := newHaltsWorld(t)
	defer w.Crash()
	all := []*channel.Channel{WorkflowChannel(t, "ns", "small", "a: "+CallOf("end"), "end")}
	for n := range 12 {
		all = append(all, WorkflowChannel(t, fmt.Sprint("ns", n), "busy", "a: {set: 'last(repeat(1))'}"))
	}
	w.Apply(all...)
	for _, busy := range all[1:] {
		if err := w.Dispatcher.Publish(t.Context(), busy, InputOf("1", "{}")); err != nil {
			t.Fatal(err)
		}
	}
	await.For(t, "runs that wait for their turn", func() bool { n, _ := w.Dispatcher.RunsHeldUp(); return n > 1 })
	w.Publish("small", InputOf("1", "{}"))
	if await.For(t, "the small run", func() bool { return len(w.Called("http://end")) > 0 }); h.failed.Load() > 0 {
		t.Errorf("the small run has waited for the end of %d runaways", h.failed.Load())
	}
}

func TestCPUQueue_RunsThatWaitForCPUAndMemoryAllFinish(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const runs = 16
		b := budget.New(48 << 20)
		w := NewPayloadWorld(t, func(c *channel.Config) { c.Budget, c.Tuning.ByteBudget = b, b.Total() })
		defer w.Stop()
		w.Step("http://end", Accept)
		w.Apply(WorkflowChannel(t, "ns", "w", `a: {set: '"x" * 4e7 | 1'}, b: `+CallOf("end"), "end"))
		for n := range runs {
			w.Publish("w", InputOf(fmt.Sprint(n), "{}"))
		}
		if time.Sleep(time.Minute); len(w.Called("http://end")) != runs || b.Used() != 0 {
			t.Errorf("%d of %d runs have ended, and %d bytes are held", len(w.Called("http://end")), runs, b.Used())
		}
	})
}

func TestShortSleep_ALargeRunIsNotSavedForEachShortWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const rounds = 600
		w, h := newHaltsWorld(t)
		defer func() { w.Stop() }()
		c := WorkflowChannel(t, "ns", "w", fmt.Sprintf("a: {for: {in: '[range(%d)]'}, do: [b: {wait: PT0.2S}]}, c: ", rounds)+CallOf("end"), "end")
		w.Apply(c)
		w.Publish("w", InputOf("1", "{}"))
		if time.Sleep(110 * time.Second); h.slept.Load() > 0 || len(w.Called("http://end")) > 0 {
			t.Errorf("it was saved for %d waits, and has ended %d times too early", h.slept.Load(), len(w.Called("http://end")))
		}
		w.CrashAndStart(c)
		if time.Sleep(time.Minute); len(w.Called("http://end")) != 1 {
			t.Error("it has not gone on from a checkpoint")
		}
	})
}
