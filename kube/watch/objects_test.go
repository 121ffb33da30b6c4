package watch

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	eventingduckv1 "knative.dev/eventing/pkg/apis/duck/v1"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
)

// stepWith builds a subscription to address, with object as its Position.Step. It also sets up a Kubernetes Service n/pay, whose
// annotations ask for a shadow and for payloads by reference.
func stepWith(t *testing.T, address string, object *v1alpha1.Step) (*channel.Subscription, []Problem) {
	t.Helper()
	c := made("a", eventingduckv1.SubscriberSpec{UID: "1", SubscriberURI: parsed(t, address)})
	c.Status.Positions[0].Step = object
	w := &Watcher{Logger: slog.New(slog.DiscardHandler), services: map[string]service{}}
	s := new(corev1.Service)
	s.Annotations = map[string]string{ShadowAnnotation: "pay-v2"}
	w.setService("n/pay", s)
	o := Options{ByReference: func(string) bool { return true }}
	w.askServices(&o)
	table, _, problems := Table([]*v1alpha1.SidestepChannel{c}, o)
	return table.Channels[0].Subscriptions[0], problems
}

// A Knative Service's annotations must win over those of its Kubernetes Service, because Knative Serving does not delete removed
// annotations from the Kubernetes Service.
func TestAKnativeServiceOverrulesItsService(t *testing.T) {
	const pay = "http://pay.n.svc.cluster.local"
	ref := &v1alpha1.ObjectRef{APIVersion: "serving.knative.dev/v1", Kind: "Service", Name: "pay"}
	if s, _ := stepWith(t, pay, &v1alpha1.Step{Ref: ref, URL: pay}); s.Shadow != nil || s.Subscriber.Reference {
		t.Errorf("without annotations: shadow %+v, subscriber %+v", s.Shadow, s.Subscriber)
	}
	s, _ := stepWith(t, pay, &v1alpha1.Step{Ref: ref, URL: pay, Annotations: map[string]string{ShadowAnnotation: "pay-v3", InFlightAnnotation: "2"}})
	if s.Shadow == nil || s.Shadow.Target.URL != "http://pay-v3.n.svc.cluster.local" || s.Subscriber.MaxInFlight != 2 || s.Subscriber.LimitKey != "" {
		t.Errorf("with other annotations: shadow %+v, subscriber %+v", s.Shadow, s.Subscriber)
	}
	for name, object := range map[string]*v1alpha1.Step{"not asked": nil, "no ref": {}, "an earlier subscriber": {Ref: ref, URL: "http://old.n"}} {
		if s, _ := stepWith(t, pay, object); s.Shadow == nil || !s.Subscriber.Reference {
			t.Errorf("%s: the Service is not read", name)
		}
	}
}

func TestAJobSinkHasItsOwnLimitsAndAnIDForEachLink(t *testing.T) {
	const address = "http://job-sink.knative-eventing.svc.cluster.local/n/render"
	s, problems := stepWith(t, address, &v1alpha1.Step{
		Ref: &v1alpha1.ObjectRef{APIVersion: "sinks.knative.dev/v1alpha1", Kind: "JobSink", Name: "render"}, URL: address,
		Annotations: map[string]string{LateAnnotation: "soon", RateAnnotation: "5"},
	})
	if to := s.Subscriber; s.AnswersWithin != 7*24*time.Hour || to.Rate != 5 || to.LimitKey != "n/render" || !to.IDPerLink {
		t.Errorf("answers within %v, subscriber %+v", s.AnswersWithin, to)
	}
	if len(problems) != 1 || !strings.Contains(problems[0].Err.Error(), "JobSink render: annotation sidestep.dev/answers-within") {
		t.Errorf("problems are %v", problems)
	}
}
