package recording_test

import (
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
)

func TestSenderAttributes_SwitchNothingOff(t *testing.T) {
	historyTest(t, "lifecycle events", orderWorkflow("sidestep.dev/lifecycle: {uri: 'http://sink'}", "a: {wait: PT10S}"), func(w *historyWorld) {
		w.order("1")
		time.Sleep(time.Minute)
		ours := w.Called("http://sink")[0].Event
		for name, tt := range map[string]struct {
			change func(*event.Event)
			want   int
		}{
			"as it was sent":      {func(*event.Event) {}, 0},
			"without a signature": {func(e *event.Event) { e.Attributes = nil }, 2},
			"with other data":     {func(e *event.Event) { e.Data = []byte(`{"total":1}`) }, 2},
			"with another type":   {func(e *event.Event) { e.Type = "order" }, 2},
		} {
			e, before := *ours, len(w.Called("http://sink"))
			tt.change(&e)
			w.Publish("order", &e)
			if time.Sleep(time.Minute); len(w.Called("http://sink"))-before != tt.want {
				w.T.Errorf("a lifecycle event %s has led to %d more, want %d", name, len(w.Called("http://sink"))-before, tt.want)
			}
		}
	})
	const steps = `{apiVersion: flows.knative.dev/v1, kind: Sequence, metadata: {namespace: ns, name: s}, spec: {steps: [uri: "http://sink"],
  channelTemplate: {apiVersion: messaging.sidestep.dev/v1alpha1, kind: SidestepChannel, spec: {retain: 1h, history: {labels: [id]}}}}}`
	historyTest(t, "retain", steps, func(w *historyWorld) {
		w.Publish("s-kn-sequence-0", NewEvent("1").With(event.Attribute{Name: channel.ReplayAttribute, Value: "yes"}))
		for range 2 { // the real replay must not retain it again
			time.Sleep(time.Minute)
			if p := w.Replay(channel.ReplayChoice{}, nil, 0); p.Done != 1 {
				w.T.Fatalf("%d events were retained, want 1", p.Done)
			}
		}
	})
	historyTest(t, "labels", steps, func(w *historyWorld) {
		w.Publish("s-kn-sequence-0", Typed("1", flow.StoredRunType))
		if r := w.run(time.Minute); r.Labels["id"] != "1" {
			w.T.Errorf("got %+v", r.Summary)
		}
	})
}
