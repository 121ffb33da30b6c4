package watch

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	eventingduckv1 "knative.dev/eventing/pkg/apis/duck/v1"

	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
)

func TestASourceFeedsOnlyAChannelOfItsNamespaceThatAdmitsIt(t *testing.T) {
	s := eventingduckv1.SubscriberSpec{UID: "u", Name: new("orders-kn-source")}
	c, foreign := made(*s.Name, s), made("open")
	foreign.Namespace = "other"
	c.Spec = v1alpha1.SidestepChannelSpec{Stream: &v1alpha1.StreamOfChannel{
		Name: "orders", Subscriber: s, Source: &v1alpha1.SidestepSourceSpec{BootstrapServers: []string{"kafka:9092"}, Topics: []string{"orders"}},
	}}
	all := []*v1alpha1.SidestepChannel{c, made("open"), made("guarded"), foreign}
	o := Options{Admits: func(to *v1alpha1.SidestepChannel, from string) bool {
		return to.Name != "guarded" && from == "n/orders-oidc-messaging.sidestep.dev-sidestepsource"
	}}
	for host, refusal := range map[string]string{
		"open-kn-channel.n": "", "guarded-kn-channel.n": "EventPolicy", "open-kn-channel.other": "no flow", "service.n": "no flow",
		"orders-kn-source-kn-channel.n": "no flow",
	} {
		c.Spec.Stream.FlowURI = parsed(t, "http://"+host+".svc.cluster.local")
		table, _, problems := Table(all, o)
		got := table.Channels[0].Subscriptions[0]
		if len(problems) > 0 || !strings.Contains(got.Source.Refusal, refusal) || (got.Reply != nil) != (refusal == "") {
			t.Errorf("%s: reply %+v, refusal %q, problems %v; want the refusal %q", host, got.Reply, got.Source.Refusal, problems, refusal)
		}
	}

	c.Name = "removed-1"
	if table, _, _ := Table(all, o); !table.Channels[0].Closed {
		t.Error("a deleted source would go on reading")
	}
	c.Spec.Stream.Source.Topics = []string{"sidestep.catalog"}
	if table, _, problems := Table(all, o); len(table.Channels[0].Subscriptions) > 0 || len(problems) != 1 {
		t.Errorf("a reserved topic gives the problems %v", problems)
	}
}

func TestAllowedServersAreChecked(t *testing.T) {
	for text, want := range map[string]string{
		"{shop: ['*.kafka.svc:9092'], '*': [nats:4222]}": "", "{shop: [kafka]}": "shop[0]: want HOST:PORT", "{shop: kafka:9092}": "allowedServers.shop",
	} {
		cm := &corev1.ConfigMap{Data: map[string]string{"streams": "allowedServers: " + text}}
		cm.Name = ConfigName
		c, err := Config(cm)
		if want == "" && len(c.Streams.AllowedServers) != 2 || want != "" && (err == nil || !strings.Contains(err.Error(), want)) {
			t.Errorf("%s: got %v and %v, want the error %q", text, c.Streams, err, want)
		}
	}
}
