package watch

import (
	"context"
	"log/slog"
	"slices"
	"testing"

	cloudevents "github.com/cloudevents/sdk-go/v2/event"
	"go.uber.org/zap"
	toolscache "k8s.io/client-go/tools/cache"
	eventingduckv1 "knative.dev/eventing/pkg/apis/duck/v1"
	eventingv1 "knative.dev/eventing/pkg/apis/eventing/v1"
	eventingv1alpha1 "knative.dev/eventing/pkg/apis/eventing/v1alpha1"
	"knative.dev/eventing/pkg/apis/feature"
	flowsv1 "knative.dev/eventing/pkg/apis/flows/v1"
	messagingv1 "knative.dev/eventing/pkg/apis/messaging/v1"
	"knative.dev/eventing/pkg/auth"
	policylisters "knative.dev/eventing/pkg/client/listers/eventing/v1alpha1"
	"knative.dev/eventing/pkg/reconciler/sequence/resources"
	duckv1 "knative.dev/pkg/apis/duck/v1"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/internal/dispatcherstatus"
)

func withOIDC(t *testing.T) feature.Flags {
	t.Helper()
	f, err := feature.NewFlagsConfigFromMap(map[string]string{"authentication-oidc": "enabled"})
	if err != nil {
		t.Fatal(err)
	}
	return f
}

// sequencePolicy returns the EventPolicy, including its status, that Knative creates for an inner channel of a Sequence.
func sequencePolicy(to *v1alpha1.SidestepChannel, from, account string) *eventingv1alpha1.EventPolicy {
	s, sub, c := &flowsv1.Sequence{}, &messagingv1.Subscription{}, &eventingduckv1.Channelable{}
	s.Namespace, s.Name = "n", "seq"
	sub.Namespace, sub.Name = "n", from
	c.Namespace, c.Name = to.Namespace, to.Name
	c.APIVersion, c.Kind = to.GetGroupVersionKind().ToAPIVersionAndKind()
	p := resources.MakeEventPolicyForSequenceChannel(s, c, sub)
	p.Status.From = []string{"system:serviceaccount:n:" + account}
	return p
}

func apply(c *v1alpha1.SidestepChannel, policies ...*eventingv1alpha1.EventPolicy) {
	c.Status.Policies = nil
	for _, p := range policies {
		c.Status.Policies = append(c.Status.Policies, eventingduckv1.AppliedEventPolicyRef{Name: p.Name})
	}
}

func TestASequenceIsShortCircuitedWhereItsOwnPolicyAllowsTheHandOver(t *testing.T) {
	first := made("seq-kn-sequence-0", eventingduckv1.SubscriberSpec{
		UID: "1", Name: ptr("seq-kn-sequence-0"), SubscriberURI: parsed(t, "http://step.n.svc.cluster.local"),
		ReplyURI: parsed(t, "http://seq-kn-sequence-1-kn-channel.n.svc.cluster.local"), ReplyAudience: ptr("aud"),
		Auth: &duckv1.AuthStatus{ServiceAccountName: accountOf("seq-kn-sequence-0")},
	})
	second := made("seq-kn-sequence-1")
	policy := sequencePolicy(second, "seq-kn-sequence-0", *accountOf("seq-kn-sequence-0"))
	apply(second, policy)
	a := new(lastTable)
	w := &Watcher{
		Applier: a, Status: dispatcherstatus.NewHandler(a), Logger: slog.New(slog.DiscardHandler),
		known: map[string]*v1alpha1.SidestepChannel{"n/" + first.Name: first, "n/" + second.Name: second},
		rules: map[string]rule{}, problems: map[string]string{},
	}
	flags := withOIDC(t)
	w.features.Store(&flags)

	filtered, other := policy.DeepCopy(), policy.DeepCopy()
	filtered.Spec.Filters = []eventingv1.SubscriptionsAPIFilter{{Exact: map[string]string{"type": "t"}}}
	other.Status.From = []string{"system:serviceaccount:n:other"}
	for _, tt := range []struct {
		name       string
		object     any
		news, want bool
	}{
		{"is there", policy, true, true},
		{"is written again", policy.DeepCopy(), false, true},
		{"wants to see the event", filtered, true, false},
		{"is as it was", policy, true, true},
		{"is for another", other, true, false},
		{"is as it was once more", policy, true, true},
		{"is gone", nil, true, false},
	} {
		if got := w.setPolicy("n/"+policy.Name, tt.object); got != tt.news {
			t.Errorf("a policy that %s: news %t", tt.name, got)
		}
		if err := w.apply(); err != nil {
			t.Fatal(err)
		}
		at := slices.IndexFunc(a.table.Channels, func(c *channel.Channel) bool { return c.Name == first.Name })
		reply := a.table.Channels[at].Subscriptions[0].Reply
		if got := reply.Channel == "n/"+second.Name; got != tt.want {
			t.Errorf("a policy that %s: the reply goes to %+v", tt.name, reply)
		}
		if !tt.want && (reply.Target.Identity != "n/"+*accountOf("seq-kn-sequence-0") || reply.Target.Audience != "aud") {
			t.Errorf("a policy that %s: the long way has no token: %+v", tt.name, reply)
		}
	}
}

// Any sender that we admit must also be admitted by Knative's own code, for every event.
func TestPoliciesAreReadAsKnativeReadsThem(t *testing.T) {
	const subject = "system:serviceaccount:n:sa"
	to := made("b")
	policy := func(name string, filtered bool, from ...string) *eventingv1alpha1.EventPolicy {
		p := sequencePolicy(to, "s", "sa")
		p.Name, p.Status.From = name, from
		if filtered {
			p.Spec.Filters = []eventingv1.SubscriptionsAPIFilter{{Exact: map[string]string{"type": "wanted"}}}
		}
		return p
	}
	type policies = []*eventingv1alpha1.EventPolicy
	for _, tt := range []struct {
		name     string
		policies policies
		want     bool
	}{
		{"it alone", policies{policy("p", false, subject)}, true},
		{"in other letters", policies{policy("p", false, "System:ServiceAccount:N:SA")}, true},
		{"its namespace", policies{policy("p", false, "system:serviceaccount:n:*")}, true},
		{"everybody", policies{policy("p", false, "*")}, true},
		{"nobody", policies{policy("p", false)}, false},
		{"a longer name", policies{policy("p", false, subject+"2")}, false},
		{"a shorter name", policies{policy("p", false, "system:serviceaccount:n:s")}, false},
		{"a namespace that begins alike", policies{policy("p", false, "system:serviceaccount:n2:*")}, false},
		{"with a filter", policies{policy("p", true, subject)}, false},
		{"the second", policies{policy("p", false, "other"), policy("q", false, subject)}, true},
		{"first with a filter", policies{policy("p", true, subject), policy("q", false, subject)}, false},
		{"first without one", policies{policy("p", false, subject), policy("q", true, subject)}, true},
	} {
		apply(to, tt.policies...)
		w := &Watcher{rules: map[string]rule{}}
		index := toolscache.NewIndexer(toolscache.MetaNamespaceKeyFunc, toolscache.Indexers{toolscache.NamespaceIndex: toolscache.MetaNamespaceIndexFunc})
		for _, p := range tt.policies {
			w.setPolicy("n/"+p.Name, p)
			if err := index.Add(p); err != nil {
				t.Fatal(err)
			}
		}
		got := admits(withOIDC(t), w.rules, to, "n/sa")
		allowed, err := auth.SubjectWithFiltersFromPolicyRef(policylisters.NewEventPolicyLister(index), "n", to.Status.Policies)
		if err != nil {
			t.Fatal(err)
		}
		e := cloudevents.New()
		e.SetID("1")
		e.SetSource("s")
		e.SetType("unwanted")
		knative := auth.SubjectAndFiltersPass(context.Background(), subject, allowed, &e, zap.NewNop().Sugar())
		if got != tt.want || got != knative {
			t.Errorf("%s: %t, want %t; Knative says %t", tt.name, got, tt.want, knative)
		}
	}
}
