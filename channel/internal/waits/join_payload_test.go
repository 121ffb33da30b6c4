package waits_test

import (
	"bytes"
	"context"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
	"github.com/sidestep-dev/sidestep/channel/join"
)

func TestJoin_ALargePartKeepsItsPayloadWhileItWaitsOrIsNamedAsLost(t *testing.T) {
	if RaceEnabled || testing.Short() {
		t.Skip(DaysOfTicks)
	}
	data := RandomBytes(1, 100*Threshold)
	for want, meanwhile := range map[string]func(*PayloadWorld) error{
		"arrived": func(*PayloadWorld) error { return nil },
		"lost": func(w *PayloadWorld) error {
			return w.Blobs.Overwrite(context.Background(), w.Objects()[0], func(b []byte) []byte { b[7] ^= 1; return b })
		},
	} {
		Bubble(t, want, func(t *testing.T) {
			w := NewPayloadWorld(t)
			defer w.Stop()
			var got [][]byte
			w.Step("http://reply", Keeping(&got))
			table := JoiningTrigger(join.Spec{Within: 10 * PayloadTTL})
			w.Apply(table...)
			paid := OfOrder("1", "paid", "a")
			paid.Data, paid.Payload = nil, w.Payload("ns/broker", data)
			w.Publish("broker", paid)
			w.Sleep(2 * PayloadTTL)
			w.Sweep(table...)
			if err := meanwhile(w); err != nil {
				t.Fatal(err)
			}
			w.Publish("broker", OfOrder("2", "packed", "a"))
			w.Sleep(time.Minute)
			if len(got) != 1 {
				t.Fatalf("%d joined events", len(got))
			}
			if p := PartsOf(t, got[0]); p[0].Outcome != want || want == "arrived" && !bytes.Equal(p[0].Event.Base64, data) || p[1].Event.ID != "2" {
				t.Errorf("joined %.200s", got[0])
			}
			w.Sleep(2 * PayloadTTL)
			w.Sweep(table...)
			w.WantObjects(0, "in the end")
		})
	}
}

// If an EventPolicy must be checked, events enter their branches by HTTP requests to a dispatcher.
func TestJoin_BranchesThatAreEnteredOverHTTPAreJoined(t *testing.T) {
	JoinTest(t, func(w *World) {
		table := Joining(2, &join.Spec{Within: time.Hour}, 1)
		filters := table[0].Subscriptions
		filters[0].Subscriber, filters[0].Reply = &egress.Target{URL: "http://p-0"}, nil
		filters[1].Reply = &flow.Destination{Target: egress.Target{URL: "http://p-1"}}
		w.Step("http://f1", AnswerAs("f1"))
		for _, name := range []string{"p-0", "p-1"} {
			w.Step("http://"+name, func(r *egress.Request) egress.Result {
				header := (&event.Event{Attributes: r.Extra}).Get(flow.ContextHeader)
				e, err := w.Dispatcher.Continue(table[0], flow.Context{}.On(r.Event), header)
				if err != nil {
					return egress.Result{Status: 400, Err: err}
				}
				w.Publish(name, e)
				return Accept(r)
			})
		}
		w.Apply(table...)
		w.Publish("p", NewEvent("1"))
		w.WantJoined(time.Minute, "1 b0:1 b1:f1:1")
	})
}
