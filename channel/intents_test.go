package channel_test

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend/faultbackend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/claimcheck/faultstore"
)

// forEachUnrepeatable runs a test with each way to call http://s0 at most once, or with so many retries, from the channel c0.
func forEachUnrepeatable(t *testing.T, retry int, test func(*testing.T, *channel.Channel)) {
	for _, kind := range []string{"a step", "a PerKey step", "a task", "a task without a call log", "a target"} {
		bubble(t, kind, func(t *testing.T) {
			metadata := fmt.Sprintf("sidestep.dev/repeatable: '%t'", kind == "a target")
			if retry > 0 {
				metadata += fmt.Sprintf(", sidestep.dev/retry: {retry: %d}", retry)
			}
			c := workflowChannel(t, "ns", "c0", "a: "+withFields("metadata: {"+metadata+"}", callOf("s0")), "s0")
			c.Subscriptions[0].Policy.Retry = 5
			switch kind {
			case "a step", "a PerKey step":
				c = sequence(1, channel.Always, func(_ int, s *channel.Subscription) { s.Unrepeatable, s.Policy.Retry = true, retry })[0]
				c.Ordered = kind != "a step"
			case "a task without a call log":
				c.Durability = flow.DurableStart
			case "a target":
				c.Subscriptions[0].Workflow.Unrepeatable = []string{"s0"}
			}
			test(t, c)
		})
	}
}

func (w *payloadWorld) wantCharges(t *testing.T, calls, unknown int) {
	t.Helper()
	w.sleep(5 * time.Minute)
	letters := w.allLetters()
	if got := len(w.called("http://s0")); got != calls || len(letters) != unknown || unknown > 0 && !strings.Contains(letters[0].Reason, "outcome unknown") {
		t.Fatalf("got %d calls and the dead letters %+v, want %d calls and %d unknown outcomes", got, letters, calls, unknown)
	}
}

func (w *payloadWorld) intents() (n int) {
	for o := range w.vault.List(context.Background(), "") {
		if claimcheck.IsOnceNote(o.Name) {
			n++
		}
	}
	return n
}

func TestIntent_ACutOffCallIsRepeatedOnlyByARetryOrARedrive(t *testing.T) {
	for retry := range 2 {
		forEachUnrepeatable(t, retry, func(t *testing.T, c *channel.Channel) {
			w := newPayloadWorld(t)
			defer w.stop()
			w.step("http://s0", after(time.Minute, hangsUp))
			w.apply(c)
			w.publish("c0", inputOf("1", "{}"))
			for range retry + 1 {
				w.sleep(30 * time.Second)
				w.crashAndStart(c)
			}
			w.wantCharges(t, retry+1, 1)
			w.step("http://s0", accept)
			w.redriveAll()
			w.wantCharges(t, retry+2, 0)
		})
	}
}

func TestIntent_ALostAckMakesNoCallAndNoDeadLetter(t *testing.T) {
	forEachUnrepeatable(t, 0, func(t *testing.T, c *channel.Channel) {
		w := newPayloadWorld(t, func(c *channel.Config) {
			lose := faultbackend.Chance{Op: faultbackend.Ack, Probability: 1, Fault: faultbackend.Fault{Do: faultbackend.Drop}}
			c.Backend = faultbackend.New(c.Backend, faultbackend.Random(0, lose))
		})
		defer w.stop()
		w.step("http://s0", accept)
		w.apply(c)
		w.publish("c0", inputOf("1", "{}"))
		w.sleep(time.Second)
		w.crashAndStart(c)
		if w.wantCharges(t, 1, 0); w.lag("c0", c.Subscriptions[0].UID) != 0 {
			t.Error("the record is not settled")
		}
	})
}

func TestIntent_ACopyWaitsForTheCallOfItsTwin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newPayloadWorld(t)
		defer w.stop()
		w.step("http://s0", after(20*time.Second, accept))
		w.apply(sequence(1, channel.Always, func(_ int, s *channel.Subscription) { s.Unrepeatable = true })...)
		for range 2 {
			w.publish("c0", flow.NewRun(ev("1"), "entry").On(ev("1")))
		}
		w.wantCharges(t, 1, 0)
	})
}

func TestIntent_ACallWaitsForThePayloadStoreAndForABusyServer(t *testing.T) {
	forEachUnrepeatable(t, 0, func(t *testing.T, c *channel.Channel) {
		w := newPayloadWorld(t)
		defer w.stop()
		var calls atomic.Int64
		w.step("http://s0", func(q *egress.Request) egress.Result {
			if calls.Add(1) == 1 {
				return egress.Result{Status: 429, Err: egress.ErrStatus, Busy: true}
			}
			return accept(q)
		})
		w.apply(c)
		w.vault.Down(claimcheck.ErrUnavailable)
		w.publish("c0", inputOf("1", "{}"))
		w.wantCharges(t, 0, 0)
		w.vault.SetPlan(func(op faultstore.Op, _ string) error {
			if op == faultstore.Delete { // so the intent of the refused attempt stays
				return claimcheck.ErrUnavailable
			}
			return nil
		})
		w.wantCharges(t, 2, 0)
		w.vault.SetPlan(nil)
		before := w.intents()
		if w.sleep(time.Hour); before != 1 || w.intents() != 0 {
			t.Errorf("there were %d intents, and an hour later %d, want 1 and 0", before, w.intents())
		}
	})
}

func TestIntent_ExpiresIfItsProcessHasEnded(t *testing.T) {
	forEachUnrepeatable(t, 0, func(t *testing.T, c *channel.Channel) {
		w := newPayloadWorld(t)
		w.step("http://s0", accept)
		w.apply(c)
		w.publish("c0", inputOf("1", "{}"))
		w.sleep(time.Second)
		w.stop()
		for _, want := range []int{1, 0} {
			w.sleep(16 * 24 * time.Hour)
			if w.sweep(c); w.intents() != want {
				t.Errorf("got %d intents, want %d", w.intents(), want)
			}
		}
	})
}

func TestIntent_NoSimulatedHistoryRepeatsACallOrLosesAnEvent(t *testing.T) {
	simulate(t, 60, func(t *testing.T, seed uint64) {
		s, payloads := newSimulation(t, seed), newMemoryPayloads(t)
		s.adjust = func(c *channel.Config) { c.Claims = payloads.claims }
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
