package watch

import (
	"log/slog"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	eventingduckv1 "knative.dev/eventing/pkg/apis/duck/v1"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/internal/dispatcherstatus"
)

func TestAStepBehindAProxyReadsEarlyOnlyIfItAsks(t *testing.T) {
	a := new(lastTable)
	w := &Watcher{
		Applier: a, Status: dispatcherstatus.NewHandler(a), Logger: slog.New(slog.DiscardHandler),
		Options: Options{BehindProxy: func(url string) bool { return strings.Contains(url, "proxied") }},
		known: map[string]*v1alpha1.SidestepChannel{"n/a": made("a",
			eventingduckv1.SubscriberSpec{UID: "1", SubscriberURI: parsed(t, "http://proxied.n.svc.cluster.local")},
			eventingduckv1.SubscriberSpec{UID: "2", SubscriberURI: parsed(t, "http://plain.n.svc.cluster.local")},
		)},
		services: map[string]service{}, problems: map[string]string{},
	}
	for says, want := range map[string][2]egress.Early{
		"":      {egress.EarlyInPod, egress.EarlyAlways},
		"true":  {egress.EarlyAlways, egress.EarlyAlways},
		"false": {egress.EarlyNever, egress.EarlyNever},
		"maybe": {egress.EarlyNever, egress.EarlyNever},
	} {
		s := &corev1.Service{}
		s.Annotations = map[string]string{"sidestep.dev/read-early": says}
		w.setService("n/proxied", s)
		w.setService("n/plain", s)
		if err := w.apply(); err != nil {
			t.Fatal(err)
		}
		subs := a.table.Channels[0].Subscriptions
		if got := [2]egress.Early{subs[0].Subscriber.Early, subs[1].Subscriber.Early}; got != want {
			t.Errorf("%q: got %v, want %v", says, got, want)
		}
	}
}

func TestAFunctionIsKnownByTheLabelOfItsService(t *testing.T) {
	const address = "http://resize.n.svc.cluster.local"
	s := &corev1.Service{}
	s.Labels = map[string]string{"function.knative.dev/runtime": "python"}
	cached, err := KeepServices(func(any) (any, error) { return &corev1.Service{}, nil })(s)
	if err != nil {
		t.Fatal(err)
	}
	w, o := &Watcher{services: map[string]service{}}, new(Options)
	w.setService("n/resize", cached)
	w.askServices(o)
	byRef, err := o.services.stepOf("n", &v1alpha1.Step{URL: address, Ref: &v1alpha1.ObjectRef{Name: "resize"}})
	if byURI := o.stepAt(address); err != nil || !byRef.Function || !byURI.Function {
		t.Errorf("by ref: %t, by uri: %t, error %v", byRef.Function, byURI.Function, err)
	}
}
