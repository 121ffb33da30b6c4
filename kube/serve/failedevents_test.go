package serve

import (
	"strings"
	"testing"

	"k8s.io/client-go/tools/events"

	"github.com/sidestep-dev/sidestep/internal/dispatcher/telemetry"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
)

func TestWhatFailedForGoodIsToldOnTheObjectThatPeopleKnow(t *testing.T) {
	t.Parallel()
	of := func(name string, spec v1alpha1.SidestepChannelSpec) *v1alpha1.SidestepChannel {
		c := &v1alpha1.SidestepChannel{Spec: spec}
		c.Namespace, c.Name = "shop", name
		return c
	}
	channels := map[string]*v1alpha1.SidestepChannel{
		"shop/orders":            of("orders", v1alpha1.SidestepChannelSpec{}),
		"shop/default-kn-broker": of("default-kn-broker", v1alpha1.SidestepChannelSpec{Broker: &v1alpha1.BrokerOfChannel{Name: "default", UID: "1"}}),
		"shop/pay-kn-trigger":    of("pay-kn-trigger", v1alpha1.SidestepChannelSpec{Trigger: &v1alpha1.TriggerOfChannel{Broker: "shop/default-kn-broker"}}),
	}
	for _, tt := range []struct {
		channel, about string
		kept           bool
		want           string
	}{
		{"shop/orders", "SidestepChannel shop/orders", true, "Warning DeadLettersKept 3 events failed for good, as step pay of x answers 500: kept"},
		{"shop/orders", "SidestepChannel shop/orders", false, "Warning EventsDropped 3 events failed for good, as step pay of x answers 500: dropped"},
		{"shop/pay-kn-trigger", "Broker shop/default", true, "Warning DeadLettersKept 3 events"},
		{"shop/gone", "", true, ""},
	} {
		told := events.NewFakeRecorder(1)
		s := &failureRecorder{events: told, channel: func(key string) *v1alpha1.SidestepChannel { return channels[key] }}
		if o := s.about(tt.channel); (o == nil) != (tt.about == "") || o != nil && o.Kind+" "+o.Namespace+"/"+o.Name != tt.about {
			t.Errorf("%s: told on %+v, want %q", tt.channel, o, tt.about)
		}
		s.lost(telemetry.Lost{Channel: tt.channel, Subscription: "shop/s", Why: "step pay of x answers 500", Events: 3, Kept: tt.kept})
		got := ""
		select {
		case got = <-told.Events:
		default:
		}
		if !strings.HasPrefix(got, tt.want) || tt.want == "" && got != "" {
			t.Errorf("%s: told is %q, want %q", tt.channel, got, tt.want)
		}
	}
	told := events.NewFakeRecorder(1)
	s := &failureRecorder{events: told, channel: func(key string) *v1alpha1.SidestepChannel { return channels[key] }}
	s.circle("shop/gone", []string{"shop/a"})
	s.circle("shop/default-kn-broker", []string{"shop/a", "shop/b"})
	if got := <-told.Events; !strings.HasPrefix(got, "Warning TriggersInACircle") || !strings.Contains(got, "shop/a, shop/b") {
		t.Errorf("told is %q", got)
	}
}
