package capture

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

// cluster holds the API server's objects for two connected flows, plus unrelated objects.
const cluster = `
- apiVersion: flows.knative.dev/v1
  kind: Sequence
  metadata:
    name: orders
    namespace: shop
    uid: 1-2-3
    managedFields: [{manager: kubectl}]
    annotations: {kubectl.kubernetes.io/last-applied-configuration: "https://me:pass@host"}
  spec:
    channelTemplate: {apiVersion: messaging.sidestep.dev/v1alpha1, kind: SidestepChannel}
    steps:
    - ref: {apiVersion: v1, kind: Service, name: price}
    - uri: http://print.shop.svc.cluster.local/v1
    - uri: https://me:pass@hooks.example.com/services/T0KEN/x
    reply: {ref: {apiVersion: eventing.knative.dev/v1, kind: Broker, name: default}}
  status: {address: {url: http://x}}
- apiVersion: eventing.knative.dev/v1
  kind: Broker
  metadata: {name: default, namespace: shop, annotations: {eventing.knative.dev/broker.class: Sidestep, eventing.knative.dev/creator: me}}
  spec: {config: {apiVersion: v1, kind: ConfigMap, name: c}}
- apiVersion: eventing.knative.dev/v1
  kind: Trigger
  metadata: {name: bill, namespace: shop}
  spec:
    broker: default
    filter: {attributes: {source: "https://me:pass@host/Path"}}
    subscriber: {ref: {apiVersion: serving.knative.dev/v1, kind: Service, name: bill}}
- apiVersion: eventing.knative.dev/v1
  kind: Trigger
  metadata: {name: other, namespace: shop}
  spec: {broker: another, subscriber: {uri: http://x}}
- apiVersion: eventing.knative.dev/v1
  kind: Trigger
  metadata: {name: away, namespace: shop}
  spec: {broker: default, subscriber: {ref: {apiVersion: flows.knative.dev/v1, kind: Sequence, name: theirs}}}
- apiVersion: flows.knative.dev/v1
  kind: Sequence
  metadata: {name: theirs, namespace: shop}
  spec: {channelTemplate: {apiVersion: messaging.knative.dev/v1, kind: InMemoryChannel}, steps: [{uri: http://x}]}
- apiVersion: v1
  kind: Service
  metadata: {name: price, namespace: shop, annotations: {sidestep.dev/rate: 30/m, sidestep.dev/shadow: price-v2, sidestep.dev/shadow-share: 10%, team: a}}
  spec: {clusterIP: 10.0.0.1}
- apiVersion: serving.knative.dev/v1
  kind: Service
  metadata: {name: bill, namespace: shop}
  spec: {template: {spec: {containers: [{env: [{name: PASSWORD, value: hunter2}]}]}}}
- apiVersion: messaging.knative.dev/v1
  kind: Channel
  metadata: {name: news, namespace: shop}
  spec: {subscribers: [{subscriberUri: "http://me:pass@host"}]}
- apiVersion: messaging.knative.dev/v1
  kind: Subscription
  metadata: {name: reader, namespace: shop}
  spec:
    channel: {apiVersion: messaging.knative.dev/v1, kind: Channel, name: news}
    subscriber: {uri: http://127.0.0.1:9102/Read}
- apiVersion: messaging.knative.dev/v1
  kind: Subscription
  metadata: {name: made, namespace: shop, ownerReferences: [{apiVersion: flows.knative.dev/v1, kind: Sequence, name: s, controller: true}]}
  spec: {channel: {apiVersion: messaging.knative.dev/v1, kind: Channel, name: news}}
`

func objectsOf(t *testing.T) Source {
	t.Helper()
	var all []map[string]any
	if err := yaml.Unmarshal([]byte(cluster), &all); err != nil {
		t.Fatal(err)
	}
	return Among(all)
}

func names(objects []map[string]any) (all []string) {
	for _, o := range objects {
		all = append(all, fmt.Sprint(o["kind"], " ", textAt(o, "metadata", "name")))
	}
	return all
}

func TestAFlowIsWhatTheEventWentThroughAndWhatThatRefersTo(t *testing.T) {
	t.Parallel()
	const theirs = "Sequence shop/theirs: it is not one of Sidestep's"
	for _, tt := range []struct {
		channel       string
		want, missing []string
	}{
		{
			"shop/orders-kn-sequence-2",
			[]string{"Sequence orders", "Broker default", "Trigger away", "Trigger bill", "Service price", "Service print", "Service bill"},
			[]string{theirs},
		},
		{"shop/bill-kn-trigger", []string{"Trigger bill", "Trigger away", "Broker default", "Service bill"}, []string{theirs}},
		{"shop/news", []string{"Channel news", "Subscription reader"}, nil},
	} {
		objects, missing := Flow(t.Context(), objectsOf(t), []string{tt.channel})
		got := names(objects)
		slices.Sort(got)
		slices.Sort(tt.want)
		if !slices.Equal(got, tt.want) || !slices.Equal(missing, tt.missing) {
			t.Errorf("%s: got %q, missing %q; want %q, missing %q", tt.channel, got, missing, tt.want, tt.missing)
		}
	}
	if _, missing := Flow(t.Context(), objectsOf(t), []string{"shop/gone-kn-sequence-0"}); len(missing) != 1 || !strings.Contains(missing[0], "Sequence shop/gone: there is none any more") {
		t.Errorf("of a flow that is gone it says %q", missing)
	}
	refused := func(context.Context, Resource, string, string) ([]map[string]any, error) {
		return nil, errors.New("you may not")
	}
	if _, missing := Flow(t.Context(), refused, []string{"shop/orders-kn-sequence-0"}); len(missing) != 1 || !strings.Contains(missing[0], "you may not") {
		t.Errorf("of a flow that cannot be read it says %q", missing)
	}
}

func TestAFlowIsWrittenAsSomebodyWouldWriteItAndWithoutSecrets(t *testing.T) {
	t.Parallel()
	objects, _ := Flow(t.Context(), objectsOf(t), []string{"shop/orders-kn-sequence-0", "shop/news"})
	text, err := Write(Of(letter(), nil), objects)
	if err != nil {
		t.Fatal(err)
	}
	for _, never := range []string{"hunter2", "me:pass", "T0KEN", "last-applied", "managedFields", "uid", "status: {", "subscribers", "clusterIP", "creator", "team", "shadow"} {
		if strings.Contains(string(text), never) {
			t.Errorf("it has %q:\n%s", never, text)
		}
	}
	for _, want := range []string{
		"uri: https://xxxxx@hooks.example.com/services/xxxxx/x\n", "source: https://xxxxx@host/Path\n", "uri: http://127.0.0.1:9102/Read\n",
		"sidestep.dev/rate: 30/m\n", "sidestep.dev/address: \"\" # where it is on this machine: http://127.0.0.1:PORT\n",
	} {
		if !strings.Contains(string(text), want) {
			t.Errorf("it lacks %q:\n%s", want, text)
		}
	}
}

func TestAReferenceToASecretKeepsItsName(t *testing.T) {
	t.Parallel()
	got := withoutSecrets("spec", map[string]any{
		"secretKeyRef": map[string]any{"name": "broker", "key": "user", "value": "x"}, "password": "x", "secretName": "tls",
		"credentials": []any{"x"}, "retry": 3,
	})
	want := map[string]any{
		"secretKeyRef": map[string]any{"name": "broker", "key": "user"}, "password": hidden, "secretName": "tls",
		"credentials": []any{hidden}, "retry": 3,
	}
	if fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
