package channel_test

import (
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/base/budget"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// halts counts the runs that have failed, and the times that a run was saved to sleep.
type halts struct {
	*world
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

func newHaltsWorld(t *testing.T) (*payloadWorld, *halts) {
	h := new(halts)
	w := newPayloadWorld(t, func(c *channel.Config) { h.world, c.Observer = c.Observer.(*world), h })
	w.step("http://end", accept)
	return w, h
}

// It runs on the real clock, as a simulated one stands still while a run computes.
func TestRunawaysInAllPlacesGiveWayToASmallRun(t *testing.T) {
	w, h := newHaltsWorld(t)
	defer w.crash()
	all := []*channel.Channel{workflowChannel(t, "ns", "small", "a: "+callOf("end"), "end")}
	for n := range 12 {
		all = append(all, workflowChannel(t, fmt.Sprint("ns", n), "busy", "a: {set: 'last(repeat(1))'}"))
	}
	w.apply(all...)
	for _, busy := range all[1:] {
		if err := w.d.Publish(t.Context(), busy, inputOf("1", "{}")); err != nil {
			t.Fatal(err)
		}
	}
	await.For(t, "runs that wait for their turn", func() bool { n, _ := w.d.RunsHeldUp(); return n > 1 })
	w.publish("small", inputOf("1", "{}"))
	if await.For(t, "the small run", func() bool { return len(w.called("http://end")) > 0 }); h.failed.Load() > 0 {
		t.Errorf("the small run has waited for the end of %d runaways", h.failed.Load())
	}
}

func TestRunsThatWaitForTheGateAndForMemoryAllEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const runs = 16
		b := budget.New(48 << 20)
		w := newPayloadWorld(t, func(c *channel.Config) { c.Budget, c.Tuning.ByteBudget = b, b.Total() })
		defer w.stop()
		w.step("http://end", accept)
		w.apply(workflowChannel(t, "ns", "w", `a: {set: '"x" * 4e7 | 1'}, b: `+callOf("end"), "end"))
		for n := range runs {
			w.publish("w", inputOf(fmt.Sprint(n), "{}"))
		}
		if time.Sleep(time.Minute); len(w.called("http://end")) != runs || b.Used() != 0 {
			t.Errorf("%d of %d runs have ended, and %d bytes are held", len(w.called("http://end")), runs, b.Used())
		}
	})
}

func TestALargeRunIsNotSavedForEachShortWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const rounds = 600
		w, h := newHaltsWorld(t)
		defer func() { w.stop() }()
		c := workflowChannel(t, "ns", "w", fmt.Sprintf("a: {for: {in: '[range(%d)]'}, do: [b: {wait: PT0.2S}]}, c: ", rounds)+callOf("end"), "end")
		w.apply(c)
		w.publish("w", inputOf("1", "{}"))
		if time.Sleep(110 * time.Second); h.slept.Load() > 0 || len(w.called("http://end")) > 0 {
			t.Errorf("it was saved for %d waits, and has ended %d times too early", h.slept.Load(), len(w.called("http://end")))
		}
		w.crashAndStart(c)
		if time.Sleep(time.Minute); len(w.called("http://end")) != 1 {
			t.Error("it has not gone on from a checkpoint")
		}
	})
}
