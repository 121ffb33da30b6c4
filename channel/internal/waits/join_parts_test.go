package waits_test

import (
	"bytes"
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
	"github.com/sidestep-dev/sidestep/channel/join"
)

// publishParts publishes n events of type "packed" for one order. Each is small enough to be stored without the payload store.
func publishParts(w *PayloadWorld, order string, n int) {
	for i := range n {
		e := OfOrder(fmt.Sprint(order, "-", i), "packed", order)
		e.Data = dataOfPart(e.ID)
		w.Publish("broker", e)
	}
	w.Sleep(time.Second)
}

func dataOfPart(id string) []byte { return append([]byte(id), RandomBytes(1, Threshold-len(id))...) }

func TestJoin_KeysWithManyPartsAreJoinedWithinTheBudget(t *testing.T) {
	const keys, parts, budget = 3, 60, 128 << 10
	for _, ending := range []string{"complete", "timed out"} {
		Bubble(t, ending, func(t *testing.T) {
			w := NewPayloadWorld(t, func(c *channel.Config) { c.Tuning.ByteBudget = budget })
			defer w.Stop()
			var got [][]byte
			w.Step("http://reply", func(r *egress.Request) egress.Result {
				if len(r.Event.Data) > budget/2 {
					t.Errorf("a joined event has %d bytes in memory, with a budget of %d", len(r.Event.Data), budget)
				}
				return Keeping(&got)(r)
			})
			w.Apply(JoiningTrigger(join.Spec{Within: time.Minute, Continue: true})...)
			for k := range keys {
				publishParts(w, fmt.Sprint(k), parts)
			}
			waits, err := w.Dispatcher.Joins(EveryStep)[0].Waits(t.Context(), channel.WaitChoice{})
			if err != nil || len(waits) != keys || waits[0].First.Event.Data != nil {
				t.Errorf("%d waits are listed, want %d without their data; error %v", len(waits), keys, err)
			}
			for k := 0; k < keys && ending == "complete"; k++ {
				w.Publish("broker", OfOrder("paid", "paid", fmt.Sprint(k)))
			}
			w.Sleep(3 * time.Minute)
			if len(got) != keys || w.Dispatcher.Budget.Used() != 0 {
				t.Fatalf("%d joined events, want %d; %d bytes of the budget are in use", len(got), keys, w.Dispatcher.Budget.Used())
			}
			for _, data := range got {
				all := PartsOf(t, data)
				if len(all) != 1+parts {
					t.Fatalf("%d parts, want %d", len(all), 1+parts)
				}
				for _, p := range all[1:] {
					if !bytes.Equal(p.Event.Base64, dataOfPart(p.Event.ID)) {
						t.Fatalf("part %s has other data than was sent", p.Event.ID)
					}
				}
			}
			w.WantObjects(0, "in the end")
		})
	}
}

func TestJoin_JoinedEventsAtAStepThatHangsStayNearTheBudget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const keys, size, budget = 40, 100 << 10, 1 << 20
		w := NewWorld(t, func(c *channel.Config) { c.Tuning.ByteBudget = budget })
		defer w.Stop()
		var inMemory atomic.Int64
		w.Step("http://reply", func(r *egress.Request) egress.Result {
			if n := inMemory.Add(int64(len(r.Event.Data))); n > budget {
				t.Errorf("joined events have %d bytes in memory, with a budget of %d", n, budget)
			}
			defer inMemory.Add(-int64(len(r.Event.Data)))
			time.Sleep(time.Second)
			return Accept(r)
		})
		w.Apply(JoiningTrigger(join.Spec{Within: time.Hour})...)
		for k := range keys {
			e := OfOrder("packed", "packed", fmt.Sprint(k))
			e.Data = bytes.Repeat([]byte("x"), size)
			w.Publish("broker", e)
		}
		time.Sleep(time.Minute)
		w.Dispatcher.Budget.Force(2 * budget) // exhaust the memory budget, so that the events below queue up and then start together
		for k := range keys {
			w.Publish("broker", OfOrder("paid", "paid", fmt.Sprint(k)))
		}
		w.Dispatcher.Budget.Release(2 * budget)
		time.Sleep(2 * time.Minute)
		if n := len(w.Called("http://reply")); n != keys {
			t.Errorf("%d joined events, want %d", n, keys)
		}
	})
}

func TestJoin_ManyPartsAreJoinedWithoutAPartWhosePayloadIsLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewPayloadWorld(t, func(c *channel.Config) { c.Tuning.ByteBudget = 256 << 10 })
		defer w.Stop()
		var got [][]byte
		w.Step("http://reply", Keeping(&got))
		w.Apply(JoiningTrigger(join.Spec{Within: time.Hour})...)
		publishParts(w, "a", 50)
		large := OfOrder("large", "packed", "a")
		large.Data, large.Payload = nil, w.Payload("ns/broker", RandomBytes(1, 100*Threshold))
		w.Publish("broker", large)
		w.Sleep(time.Second)
		if err := w.Blobs.Overwrite(context.Background(), w.Objects()[0], func(b []byte) []byte { b[7] ^= 1; return b }); err != nil {
			t.Fatal(err)
		}
		w.Publish("broker", OfOrder("paid", "paid", "a"))
		w.Sleep(time.Second)
		if len(got) != 1 {
			t.Fatalf("%d joined events", len(got))
		}
		if p := PartsOf(t, got[0]); len(p) != 52 || p[51].Outcome != "lost" || !bytes.Equal(p[50].Event.Base64, dataOfPart(p[50].Event.ID)) {
			t.Errorf("joined %.200s", got[0])
		}
	})
}

func TestJoin_TheNextJoinOfAKeyBeginsWhenTheFormerHasEnded(t *testing.T) {
	JoinTest(t, func(w *World) {
		const call = 1100 * time.Millisecond
		w.Step("http://reply", After(call, Accept))
		w.Apply(JoiningTrigger(join.Spec{Within: time.Hour})...)
		for i, typ := range []string{"paid", "packed", "paid", "packed"} {
			w.Publish("broker", OfOrder(fmt.Sprint(i), typ, "a"))
			time.Sleep(260 * time.Millisecond)
		}
		w.WantJoined(time.Minute, "a 0 1", "a 2 3")
		if calls := w.Called("http://reply"); calls[1].At.Sub(calls[0].At) != call {
			w.T.Errorf("the second call began %v after the first, which took %v", calls[1].At.Sub(calls[0].At), call)
		}
	})
}

func TestJoin_AFullKeyTakesThePartThatCompletesIt(t *testing.T) {
	JoinTest(t, func(w *World) {
		w.Apply(JoiningTrigger(join.Spec{Within: time.Hour})...)
		for i := range join.MaxPartsPerKey {
			w.Publish("broker", OfOrder(fmt.Sprint(i), "packed", "a"))
		}
		time.Sleep(time.Second)
		w.Publish("broker", OfOrder("last", "paid", "a"))
		time.Sleep(time.Second)
		w.WantLetters()
		if calls := w.Called("http://reply"); len(calls) != 1 || len(PartsOf(w.T, calls[0].Event.Data)) != join.MaxPartsPerKey+1 {
			w.T.Errorf("%d joined events, want one with all parts", len(calls))
		}
	})
}
