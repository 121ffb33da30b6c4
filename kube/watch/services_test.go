package watch

import (
	"log/slog"
	"maps"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	eventingduckv1 "knative.dev/eventing/pkg/apis/duck/v1"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/internal/dispatcherstatus"
)

// lastTable is an Applier that remembers the latest table.
type lastTable struct {
	applier
	table *channel.Table
}

func (l *lastTable) Apply(t *channel.Table) (uint64, error) {
	l.table = t
	return 1, nil
}

func TestAServiceSaysThatItsStepsMustNotBeCalledTwice(t *testing.T) {
	says := func(says string) *corev1.Service {
		s := &corev1.Service{}
		s.Namespace, s.Name, s.Annotations = "n", "pay", map[string]string{RepeatableAnnotation: says, "other": "x"}
		return s
	}
	a := new(lastTable)
	w := &Watcher{
		Applier: a, Status: dispatcherstatus.NewHandler(a), Logger: slog.New(slog.DiscardHandler), Options: Options{ClusterDomain: "Example.org"},
		known: map[string]*v1alpha1.SidestepChannel{"n/a": made("a",
			eventingduckv1.SubscriberSpec{UID: "1", SubscriberURI: parsed(t, "http://pay.n.svc.example.org/now")},
			eventingduckv1.SubscriberSpec{UID: "2", SubscriberURI: parsed(t, "http://other.n.svc.example.org")},
			eventingduckv1.SubscriberSpec{UID: "3", SubscriberURI: parsed(t, "http://PAY.n:8080")},
		)},
		services: map[string]service{}, problems: map[string]string{},
	}
	for _, tt := range []struct {
		name          string
		object        any
		news, applied bool
	}{
		{"says nothing", &corev1.Service{}, false, false},
		{"says false", says("false"), true, true},
		{"says it again", says("false"), false, true},
		{"says something like it", says("No"), false, true},
		{"says true", says("true"), true, false},
		{"says false", says("false"), true, true},
		{"is gone", nil, true, false},
	} {
		if got := w.setService("n/pay", tt.object); got != tt.news {
			t.Errorf("a Service that %s: news %t", tt.name, got)
		}
		if err := w.apply(); err != nil {
			t.Fatal(err)
		}
		s := a.table.Channels[0].Subscriptions
		if s[0].Unrepeatable != tt.applied || s[1].Unrepeatable || s[2].Unrepeatable != tt.applied {
			t.Errorf("a Service that %s: %t, %t, %t", tt.name, s[0].Unrepeatable, s[1].Unrepeatable, s[2].Unrepeatable)
		}
	}
}

func TestAServiceSaysThatItsStepsAnswerLate(t *testing.T) {
	a := new(lastTable)
	w := &Watcher{
		Applier: a, Status: dispatcherstatus.NewHandler(a), Logger: slog.New(slog.DiscardHandler),
		known: map[string]*v1alpha1.SidestepChannel{"n/a": made("a",
			eventingduckv1.SubscriberSpec{UID: "1", SubscriberURI: parsed(t, "http://approve.n.svc.cluster.local")},
			eventingduckv1.SubscriberSpec{UID: "2", SubscriberURI: parsed(t, "http://other.n.svc.cluster.local")},
		)},
		services: map[string]service{}, problems: map[string]string{},
	}
	const day = 24 * time.Hour
	for says, want := range map[string]time.Duration{"2d": 2 * day, "90m": 90 * time.Minute, "soon": 7 * day, "": 0} {
		s := &corev1.Service{}
		s.Annotations = map[string]string{LateAnnotation: says}
		cached, err := KeepServices(func(any) (any, error) { return &corev1.Service{}, nil })(s)
		if err != nil {
			t.Fatal(err)
		}
		w.setService("n/approve", cached)
		if err := w.apply(); err != nil {
			t.Fatal(err)
		}
		if subs := a.table.Channels[0].Subscriptions; subs[0].AnswersWithin != want || subs[1].AnswersWithin != 0 {
			t.Errorf("%q: the steps answer within %v and %v, want %v and 0", says, subs[0].AnswersWithin, subs[1].AnswersWithin, want)
		}
	}
}

// A step's limits come from its Service, and only one dispatcher calls a limited Service.
func TestAServiceLimitsWhatItsStepsGet(t *testing.T) {
	says := func(inFlight, rate string) *corev1.Service {
		s := &corev1.Service{}
		s.Annotations = map[string]string{InFlightAnnotation: inFlight, RateAnnotation: rate}
		return s
	}
	a := new(lastTable)
	leads := false
	w := &Watcher{
		Applier: a, Status: dispatcherstatus.NewHandler(a), Logger: slog.New(slog.DiscardHandler),
		known: map[string]*v1alpha1.SidestepChannel{"n/a": made("a",
			eventingduckv1.SubscriberSpec{UID: "1", SubscriberURI: parsed(t, "http://pay.n.svc.cluster.local")},
			eventingduckv1.SubscriberSpec{UID: "2", SubscriberURI: parsed(t, "http://other.n.svc.cluster.local")},
		)},
		services: map[string]service{}, problems: map[string]string{},
		Leads: func(service string) bool {
			if service != "n/pay" {
				t.Errorf("asked who sends events to %s", service)
			}
			return leads
		},
	}
	for _, tt := range []struct {
		object   any
		leads    bool
		inFlight int
		rate     float64
	}{
		{nil, false, 0, 0},
		{says("4", ""), true, 4, 0},
		{says("4", "30/m"), false, 4, 0.5},
		{says("", "100"), true, 0, 100},
		{says("many", "few"), true, 1, 1}, // invalid limits fall back to 1
		{says("", ""), false, 0, 0},
	} {
		leads = tt.leads
		w.setService("n/pay", tt.object)
		if err := w.apply(); err != nil {
			t.Fatal(err)
		}
		s := a.table.Channels[0].Subscriptions
		limited := tt.inFlight > 0 || tt.rate > 0
		if s[0].Subscriber.MaxInFlight != tt.inFlight || s[0].Subscriber.Rate != tt.rate || s[0].Elsewhere != (limited && !leads) {
			t.Errorf("%+v: got %+v, elsewhere %t", tt, s[0].Subscriber, s[0].Elsewhere)
		}
		if s[1].Subscriber.MaxInFlight != 0 || s[1].Subscriber.Rate != 0 || s[1].Elsewhere {
			t.Errorf("%+v: another Service has limits, too", tt)
		}
	}
}

func TestAChannelSaysWhatIsPaused(t *testing.T) {
	c := made("a",
		eventingduckv1.SubscriberSpec{UID: "1", Name: ptr("one"), SubscriberURI: parsed(t, "http://one")},
		eventingduckv1.SubscriberSpec{UID: "2", Name: ptr("two"), SubscriberURI: parsed(t, "http://two")},
	)
	for says, want := range map[string][2]bool{"": {}, "two": {false, true}, "true": {true, true}, "three": {}} {
		c.Annotations = map[string]string{adminapi.PausedAnnotation: says}
		table, _, _ := Table([]*v1alpha1.SidestepChannel{c}, Options{})
		if s := table.Channels[0].Subscriptions; s[0].Paused != want[0] || s[1].Paused != want[1] {
			t.Errorf("%q: paused are %t, %t", says, s[0].Paused, s[1].Paused)
		}
	}
}

func TestTheCacheKeepsWhatAServiceSaysOfRepeats(t *testing.T) {
	bare := func(any) (any, error) { return &corev1.Service{}, nil } // a transform that drops all fields
	s := &corev1.Service{}
	s.Annotations = map[string]string{RepeatableAnnotation: "false", "other": "x"}
	for _, says := range []string{"false", ""} {
		var want map[string]string
		if says == "" {
			delete(s.Annotations, RepeatableAnnotation)
		} else {
			want = map[string]string{RepeatableAnnotation: says}
		}
		got, err := KeepServices(bare)(s)
		if err != nil || !maps.Equal(got.(*corev1.Service).Annotations, want) {
			t.Errorf("%q: got %+v, %v", says, got, err)
		}
	}
}
