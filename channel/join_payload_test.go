package channel_test

import (
	"bytes"
	"context"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/join"
)

func TestALargePartKeepsItsPayloadWhileItWaitsOrIsNamedAsLost(t *testing.T) {
	if raceEnabled || testing.Short() {
		t.Skip(daysOfTicks)
	}
	data := randomBytes(1, 100*threshold)
	for want, meanwhile := range map[string]func(*payloadWorld) error{
		"arrived": func(*payloadWorld) error { return nil },
		"lost": func(w *payloadWorld) error {
			return w.vault.Overwrite(context.Background(), w.objects()[0], func(b []byte) []byte { b[7] ^= 1; return b })
		},
	} {
		bubble(t, want, func(t *testing.T) {
			w := newPayloadWorld(t)
			defer w.stop()
			var got [][]byte
			w.step("http://reply", keeping(&got))
			table := joiningTrigger(join.Spec{Within: 10 * payloadTTL})
			w.apply(table...)
			paid := ofOrder("1", "paid", "a")
			paid.Data, paid.Payload = nil, w.payload("ns/broker", data)
			w.publish("broker", paid)
			w.sleep(2 * payloadTTL)
			w.sweep(table...)
			if err := meanwhile(w); err != nil {
				t.Fatal(err)
			}
			w.publish("broker", ofOrder("2", "packed", "a"))
			w.sleep(time.Minute)
			if len(got) != 1 {
				t.Fatalf("%d joined events", len(got))
			}
			if p := partsOf(t, got[0]); p[0].Outcome != want || want == "arrived" && !bytes.Equal(p[0].Event.Base64, data) || p[1].Event.ID != "2" {
				t.Errorf("joined %.200s", got[0])
			}
			w.sleep(2 * payloadTTL)
			w.sweep(table...)
			w.wantObjects(0, "in the end")
		})
	}
}

// Where an EventPolicy has to be asked, events enter their branches by requests to a dispatcher.
func TestBranchesThatAreEnteredOverHTTPAreJoined(t *testing.T) {
	joinTest(t, func(w *world) {
		table := joining(2, &join.Spec{Within: time.Hour}, 1)
		filters := table[0].Subscriptions
		filters[0].Subscriber, filters[0].Reply = &egress.Target{URL: "http://p-0"}, nil
		filters[1].Reply = &flow.Destination{Target: egress.Target{URL: "http://p-1"}}
		w.step("http://f1", answerAs("f1"))
		for _, name := range []string{"p-0", "p-1"} {
			w.step("http://"+name, func(r *egress.Request) egress.Result {
				header := (&event.Event{Attributes: r.Extra}).Get(flow.ContextHeader)
				e, err := w.d.Continue(table[0], flow.Context{}.On(r.Event), header)
				if err != nil {
					return egress.Result{Status: 400, Err: err}
				}
				w.publish(name, e)
				return accept(r)
			})
		}
		w.apply(table...)
		w.publish("p", ev("1"))
		w.wantJoined(time.Minute, "1 b0:1 b1:f1:1")
	})
}
