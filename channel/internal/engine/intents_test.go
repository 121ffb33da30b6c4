package engine_test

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
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/claimcheck/faultstore"
)

// forEachUnrepeatable runs the test once for each way to declare a call unrepeatable. Channel c0 calls http://s0, with the given
// number of retries.
func forEachUnrepeatable(t *testing.T, retry int, test func(*testing.T, *channel.Channel)) {
	for _, kind := range []string{"a step", "a PerKey step", "a task", "a task without a call log", "a target"} {
		Bubble(t, kind, func(t *testing.T) {
			metadata := fmt.Sprintf("sidestep.dev/repeatable: '%t'", kind == "a target")
			if retry > 0 {
				metadata += fmt.Sprintf(", sidestep.dev/retry: {retry: %d}", retry)
			}
			c := WorkflowChannel(t, "ns", "c0", "a: "+WithFields("metadata: {"+metadata+"}", CallOf("s0")), "s0")
			c.Subscriptions[0].Policy.Retry = 5
			switch kind {
			case "a step", "a PerKey step":
				c = Sequence(1, channel.Always, func(_ int, s *channel.Subscription) { s.Unrepeatable, s.Policy.Retry = true, retry })[0]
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

func wantCharges(w *PayloadWorld, t *testing.T, calls, unknown int) {
	t.Helper()
	w.Sleep(5 * time.Minute)
	letters := w.AllLetters()
	if got := len(w.Called("http://s0")); got != calls || len(letters) != unknown || unknown > 0 && !strings.Contains(letters[0].Reason, "outcome unknown") {
		t.Fatalf("got %d calls and the dead letters %+v, want %d calls and %d unknown outcomes", got, letters, calls, unknown)
	}
}

func intentsOf(w *PayloadWorld) (n int) {
	for o := range w.Blobs.List(context.Background(), "") {
		if claimcheck.IsOnceNote(o.Name) {
			n++
		}
	}
	return n
}

func TestIntent_ACutOffCallIsRepeatedOnlyByARetryOrARedrive(t *testing.T) {
	for retry := range 2 {
		forEachUnrepeatable(t, retry, func(t *testing.T, c *channel.Channel) {
			w := NewPayloadWorld(t)
			defer w.Stop()
			w.Step("http://s0", After(time.Minute, HangsUp))
			w.Apply(c)
			w.Publish("c0", InputOf("1", "{}"))
			for range retry + 1 {
				w.Sleep(30 * time.Second)
				w.CrashAndStart(c)
			}
			wantCharges(w, t, retry+1, 1)
			w.Step("http://s0", Accept)
			w.RedriveAll()
			wantCharges(w, t, retry+2, 0)
		})
	}
}

func TestIntent_ALostAckMakesNoCallAndNoDeadLetter(t *testing.T) {
	forEachUnrepeatable(t, 0, func(t *testing.T, c *channel.Channel) {
		w := NewPayloadWorld(t, func(c *channel.Config) {
			lose := faultbackend.Chance{Op: faultbackend.Ack, Probability: 1, Fault: faultbackend.Fault{Do: faultbackend.Drop}}
			c.Backend = faultbackend.New(c.Backend, faultbackend.Random(0, lose))
		})
		defer w.Stop()
		w.Step("http://s0", Accept)
		w.Apply(c)
		w.Publish("c0", InputOf("1", "{}"))
		w.Sleep(time.Second)
		w.CrashAndStart(c)
		if wantCharges(w, t, 1, 0); w.Lag("c0", c.Subscriptions[0].UID) != 0 {
			t.Error("the record is not settled")
		}
	})
}

func TestIntent_ADuplicateWaitsForTheCallInFlight(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		w.Step("http://s0", After(20*time.Second, Accept))
		w.Apply(Sequence(1, channel.Always, func(_ int, s *channel.Subscription) { s.Unrepeatable = true })...)
		for range 2 {
			w.Publish("c0", flow.NewRun(NewEvent("1"), "entry").On(NewEvent("1")))
		}
		wantCharges(w, t, 1, 0)
	})
}

func TestIntent_ACallWaitsForThePayloadStoreAndForABusyServer(t *testing.T) {
	forEachUnrepeatable(t, 0, func(t *testing.T, c *channel.Channel) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		var calls atomic.Int64
		w.Step("http://s0", func(q *egress.Request) egress.Result {
			if calls.Add(1) == 1 {
				return egress.Result{Status: 429, Err: egress.ErrStatus, Busy: true}
			}
			return Accept(q)
		})
		w.Apply(c)
		w.Blobs.Down(claimcheck.ErrUnavailable)
		w.Publish("c0", InputOf("1", "{}"))
		wantCharges(w, t, 0, 0)
		w.Blobs.SetPlan(func(op faultstore.Op, _ string) error {
			if op == faultstore.Delete { // fail all deletes, so that the refused attempt's intent stays in the store
				return claimcheck.ErrUnavailable
			}
			return nil
		})
		wantCharges(w, t, 2, 0)
		w.Blobs.SetPlan(nil)
		before := intentsOf(w)
		if w.Sleep(time.Hour); before != 1 || intentsOf(w) != 0 {
			t.Errorf("there were %d intents, and an hour later %d, want 1 and 0", before, intentsOf(w))
		}
	})
}

func TestIntent_ExpiresIfItsProcessHasEnded(t *testing.T) {
	forEachUnrepeatable(t, 0, func(t *testing.T, c *channel.Channel) {
		w := NewPayloadWorld(t)
		w.Step("http://s0", Accept)
		w.Apply(c)
		w.Publish("c0", InputOf("1", "{}"))
		w.Sleep(time.Second)
		w.Stop()
		for _, want := range []int{1, 0} {
			w.Sleep(16 * 24 * time.Hour)
			if w.Sweep(c); intentsOf(w) != want {
				t.Errorf("got %d intents, want %d", intentsOf(w), want)
			}
		}
	})
}
