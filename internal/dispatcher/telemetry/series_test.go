package telemetry

import (
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
)

func TestAHopIsNotCountedInTheSeriesOfTheHopBefore(t *testing.T) {
	m := New(prometheus.NewRegistry(), nil)
	first := channel.Hop{
		Channel: &channel.Channel{Name: "c"}, Subscription: &channel.Subscription{Name: "s"},
		Event: &event.Event{Type: "a"}, Result: &egress.Result{Status: 200},
	}
	want := m.seriesOf(&first)
	for name, change := range map[string]func(*channel.Hop){
		"type":   func(h *channel.Hop) { h.Event = &event.Event{Type: "b"} },
		"status": func(h *channel.Hop) { h.Result = &egress.Result{Status: 500} },
		"travel": func(h *channel.Hop) { h.Travel++ },
		"scheme": func(h *channel.Hop) { h.Dest = "https://step" },
	} {
		other := first
		if change(&other); m.seriesOf(&other) == want || m.seriesOf(&first) != want {
			t.Errorf("hops with another %s share a series", name)
		}
	}
}
