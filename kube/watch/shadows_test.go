package watch

import (
	"log/slog"
	"testing"

	corev1 "k8s.io/api/core/v1"
	eventingduckv1 "knative.dev/eventing/pkg/apis/duck/v1"

	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/internal/dispatcherstatus"
)

// An annotation on a Service names a shadow, which gets copies of its events: another Service in the namespace, or a URL.
func TestAServiceNamesTheShadowOfItsSteps(t *testing.T) {
	says := func(shadow, share string) *corev1.Service {
		s := &corev1.Service{}
		s.Annotations = map[string]string{ShadowAnnotation: shadow, ShadowShareAnnotation: share}
		return s
	}
	limited := &corev1.Service{}
	limited.Annotations = map[string]string{RateAnnotation: "5"}
	a := new(lastTable)
	leads := true
	w := &Watcher{
		Applier: a, Status: dispatcherstatus.NewHandler(a), Logger: slog.New(slog.DiscardHandler),
		known: map[string]*v1alpha1.SidestepChannel{"n/a": made("a",
			eventingduckv1.SubscriberSpec{UID: "1", SubscriberURI: parsed(t, "http://pay.n.svc.cluster.local/now")},
			eventingduckv1.SubscriberSpec{UID: "2", SubscriberURI: parsed(t, "http://other.n.svc.cluster.local")},
			eventingduckv1.SubscriberSpec{UID: "3", SubscriberURI: parsed(t, "https://pay.n.svc:8443/")},
		)},
		services: map[string]service{}, problems: map[string]string{},
		Leads: func(string) bool { return leads },
	}
	w.setService("n/slow", limited)
	for _, tt := range []struct {
		object *corev1.Service
		leads  bool
		url    string
		share  float64
		rate   float64
	}{
		{says("pay-v2", ""), true, "http://pay-v2.n.svc.cluster.local/now", 1, 0},
		{says("pay-v2", "25%"), true, "http://pay-v2.n.svc.cluster.local/now", 0.25, 0},
		{says("pay-v2", "much"), true, "http://pay-v2.n.svc.cluster.local/now", 0.01, 0}, // an invalid share falls back to 1%
		{says("https://pay.example/v2", ""), true, "https://pay.example/v2", 1, 0},
		{says("slow", ""), true, "http://slow.n.svc.cluster.local/now", 1, 5},
		{says("slow", ""), false, "", 0, 0}, // no shadow call, because another dispatcher enforces the shadow's rate limit
		{says("Pay V2", ""), true, "", 0, 0},
		{says("ftp://pay.example", ""), true, "", 0, 0},
		{says("http://a-kn-channel.n.svc.cluster.local/", ""), true, "", 0, 0}, // a channel cannot be a shadow
		{says("", "10%"), true, "", 0, 0},
	} {
		leads = tt.leads
		w.setService("n/pay", tt.object)
		if err := w.apply(); err != nil {
			t.Fatal(err)
		}
		s := a.table.Channels[0].Subscriptions
		got := s[0].Shadow
		if tt.url == "" {
			if got != nil {
				t.Errorf("%v: got %+v", tt.object.Annotations, got)
			}
		} else if got == nil || got.Target.URL != tt.url || got.Share != tt.share || got.Target.Rate != tt.rate {
			t.Errorf("%v: got %+v, want %s", tt.object.Annotations, got, tt.url)
		}
		if tt.url == "http://pay-v2.n.svc.cluster.local/now" && s[2].Shadow.Target.URL != "https://pay-v2.n.svc.cluster.local:8443/" {
			t.Errorf("%v: a step at another port has the shadow %+v", tt.object.Annotations, s[2].Shadow)
		}
		if s[1].Shadow != nil {
			t.Errorf("%v: another Service has a shadow, too", tt.object.Annotations)
		}
	}
}
