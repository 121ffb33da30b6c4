package adopt

import (
	"encoding/json"
	"reflect"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

const (
	inMemory = `{apiVersion: messaging.knative.dev/v1, kind: InMemoryChannel}`
	toOrders = `{apiVersion: flows.knative.dev/v1, kind: Sequence, name: orders}`
)

func orders(channel string) string {
	return `{apiVersion: flows.knative.dev/v1, kind: Sequence, metadata: {name: orders, namespace: shop, labels: {team: a, app.kubernetes.io/instance: x}},
  spec: {channelTemplate: ` + channel + `, steps: [{uri: "http://a", delivery: {retry: 1, deadLetterSink: {uri: "http://dead"}}}, {uri: "http://b"}]}}`
}

func broker(class, annotations string) []string {
	return []string{
		`{apiVersion: eventing.knative.dev/v1, kind: Broker, metadata: {name: orders, annotations: {eventing.knative.dev/broker.class: ` + class + `}}}`,
		`{apiVersion: eventing.knative.dev/v1, kind: Trigger, metadata: {name: pay, annotations: {` + annotations + `}}, spec: {broker: orders}}`,
		`{apiVersion: eventing.knative.dev/v1, kind: Trigger, metadata: {name: other}, spec: {broker: other}}`,
	}
}

func policy(spec string) string {
	return `{apiVersion: eventing.knative.dev/v1alpha1, kind: EventPolicy, metadata: {name: p, namespace: shop}, spec: {` + spec + `}}`
}

func parse(t *testing.T, documents ...string) Files {
	t.Helper()
	files := make(Files, len(documents))
	for i, d := range documents {
		if err := yaml.Unmarshal([]byte(d), &files[i]); err != nil {
			t.Fatal(err)
		}
	}
	return files
}

// withStatus makes Make judge the objects by their status, as on a cluster.
type withStatus struct{ Files }

func plan(t *testing.T, from Source) *Plan {
	t.Helper()
	p, err := Make(t.Context(), Request{From: from, Namespace: "shop", Flow: "orders"})
	if err != nil {
		t.Fatal(err)
	}
	return p
}

// has checks the plan's JSON for each text, or for its absence if it begins with "!".
func has(t *testing.T, p *Plan, wanted ...string) {
	t.Helper()
	text, err := json.Marshal(p)
	for _, w := range wanted {
		if part, absent := strings.CutPrefix(w, "!"); strings.Contains(strings.ReplaceAll(string(text), `"`, ""), part) == absent {
			t.Errorf("want %q in %s (%v)", w, text, err)
		}
	}
}

const forwarding = "retry:60},ref:{apiVersion:flows.knative.dev/v1,kind:Sequence,name:orders-sidestep}},{uri:http://b}]"

func TestFilesMoveInTwoStagesAndThenStay(t *testing.T) {
	files := parse(t, orders(inMemory))
	first := plan(t, files)
	has(t, first, "kind:SidestepChannel", "run this command again", "!"+forwarding, "!EventPolicy")
	object(first.Objects[0]).set("24h", "spec", "channelTemplate", "spec", "retain")
	second := plan(t, append(files, first.Objects...))
	has(t, second, "deadLetterSink:{uri:http://dead},"+forwarding, "retain:24h", "delete sequence/orders")
	if third := plan(t, Files(second.Objects)); !reflect.DeepEqual(third.Objects, second.Objects) {
		t.Errorf("a further run prints %v, want %v", third.Objects, second.Objects)
	}
}

func TestForwardingWaitsUntilTheCopyAdmitsIt(t *testing.T) {
	objects := parse(t, orders(inMemory), policy(`to: [ref: `+toOrders+`], from: [sub: till]`))
	first := plan(t, withStatus{objects})
	has(t, first, "managed by Helm", "!app.kubernetes.io/instance")
	objects = append(objects, first.Objects...)
	for _, o := range first.Objects {
		has(t, plan(t, withStatus{objects}), object(o).id()+" is not ready", "!"+forwarding)
		o["status"] = parse(t, `conditions: [{type: Ready, status: "True"}]`)[0]
	}
	has(t, plan(t, withStatus{objects}), "does not obey", "!"+forwarding)
	objects = append(objects, parse(t, `{apiVersion: messaging.sidestep.dev/v1alpha1, kind: SidestepChannel,
  metadata: {name: orders-sidestep-kn-sequence-0}, status: {policies: [name: orders-sidestep-orders-sidestep-forwarded]}}`)...)
	has(t, plan(t, withStatus{objects}), forwarding, "delete sequence/orders eventpolicy/p")
	objects = append(objects, parse(t, `{apiVersion: messaging.sidestep.dev/v1alpha1, kind: SidestepChannel,
  metadata: {name: second, generation: 2, ownerReferences: [{kind: Sequence, name: orders-sidestep}]},
  status: {observedGeneration: 1, conditions: [{type: Ready, status: "True"}]}}`)...)
	has(t, plan(t, withStatus{objects}), "second is not ready", "!"+forwarding)
}

func TestMeaningIsKeptOrNamed(t *testing.T) {
	const kafka = `{apiVersion: messaging.knative.dev/v1beta1, kind: KafkaChannel, spec: {numPartitions: 6, retentionDuration: P1D, delivery: {retry: 4}}}`
	const selector = `from: [sub: till], to: [selector: {apiVersion: flows.knative.dev/v1, kind: Sequence, `
	with := func(more ...string) []string { return append(more, orders(inMemory)) }
	for name, c := range map[string]struct{ files, want []string }{
		"in memory":           {with(), []string{"now gets 20", "are now kept", "!PerKey"}},
		"Kafka":               {[]string{orders(kafka)}, []string{"spec:{delivery:{retry:4},ordering:PerKey,partitions:6}", "P1D", "Order can break", "!now gets 20"}},
		"Kafka in a Channel":  {[]string{orders(`{apiVersion: messaging.knative.dev/v1, kind: Channel, spec: {channelTemplate: ` + kafka + `}}`)}, []string{"partitions:6"}},
		"default channel":     {[]string{orders("null")}, []string{"do not say which channel"}},
		"unknown channel":     {[]string{orders(`{apiVersion: x.dev/v1, kind: XChannel, spec: {stream: {}}}`)}, []string{"Not copied: spec.stream", "is unordered"}},
		"ordered Trigger":     {broker("Kafka", kafkaOrderAnnotation+": ORDERED"), []string{"ordering:PerKey", "broker:orders-sidestep", "!name:other", "!ORDERED"}},
		"unordered Trigger":   {broker("Kafka", ""), []string{"class:Sidestep", "Retention", "!PerKey"}},
		"RabbitMQ":            {broker("RabbitMQBroker", ""), []string{"ordering:PerKey", "one event at a time"}},
		"sender of any kind":  {append(broker("RabbitMQBroker", ""), `{apiVersion: v1, kind: Pod, metadata: {name: p}, spec: {args: ["--sink=http://orders-broker-ingress.shop.svc"]}}`), []string{"pod/p: spec.args[0]"}},
		"parallel RabbitMQ":   {broker("RabbitMQBroker", parallelismAnnotation+`: "10"`), []string{"parallelism 10", "!PerKey"}},
		"guarded Broker":      {append(broker("Kafka", ""), policy(`from: [sub: till]`)), []string{"shop:pay-orders-sidestep-oidc-eventing.knative.dev-trigger"}},
		"policy by ref":       {with(policy(`to: [ref: ` + toOrders + `], from: [sub: till], filters: [cesql: x]`)), []string{"filters:[{cesql:x}],from:[{sub:till}]", "shop:orders-kn-sequence-0-oidc-messaging.knative.dev-subscription"}},
		"policy by label":     {with(policy(selector + `matchLabels: {team: a}}]`)), []string{"-forwarded", "!till"}},
		"policy of others":    {with(policy(selector + `matchExpressions: [{key: team, operator: NotIn, values: [a]}]}]`)), []string{"!kind:EventPolicy"}},
		"policy of the reply": {with(policy(`to: [ref: {kind: Broker, name: out}], from: [ref: {kind: Subscription, name: orders-kn-sequence-1}]`)), []string{"name:orders-sidestep-kn-sequence-1", "!-forwarded"}},
		"policy by account":   {with(policy(`from: [sub: "system:serviceaccount:shop:orders-kn-sequence-1*"]`)), []string{"sub:system:serviceaccount:shop:orders-sidestep-kn-sequence-1", "!shop:orders-sidestep-kn-sequence-0"}},
		"senders": {with(
			`{apiVersion: sources.knative.dev/v1, kind: PingSource, metadata: {name: tick}, spec: {sink: {ref: `+toOrders+`}}}`,
			`{apiVersion: sources.knative.dev/v1, kind: PingSource, metadata: {name: tock, namespace: other}, spec: {sink: {ref: `+toOrders+`}}}`,
			`{apiVersion: v1, kind: ConfigMap, metadata: {name: c}, data: {a: "http://u:secret@orders-kn-sequence-0-kn-channel.shop.svc/",
  b: "http://old-orders-kn-sequence-0-kn-channel", c: "http://orders-kn-sequence-0-kn-channel.other"}}`,
		), []string{"pingsource/tick: spec.sink.ref", "configmap/c: data.a", "!tock", "!data.b", "!data.c", "!secret"}},
	} {
		t.Run(name, func(t *testing.T) { has(t, plan(t, parse(t, c.files...)), c.want...) })
	}
}

func TestForwardingToAnInMemoryChannelIsNotRetried(t *testing.T) {
	files := parse(t, orders(`{apiVersion: messaging.sidestep.dev/v1alpha1, kind: SidestepChannel}`))
	first, err := Make(t.Context(), Request{From: files, Flow: "orders", To: inMemoryChannel})
	if err != nil {
		t.Fatal(err)
	}
	has(t, plan(t, append(files, first.Objects...)), "retry:0},ref:", "name:orders-inmemory")
}

func TestRefusals(t *testing.T) {
	files := parse(t, orders(inMemory))
	shop := parse(t, broker("Kafka", "")...)
	moved := Files(plan(t, append(files, plan(t, files).Objects...)).Objects)
	for want, r := range map[string]Request{
		"found: sequence/orders":           {From: files, Flow: "order"},
		"want NAME, sequence/NAME":         {From: files, Flow: "shop/orders"},
		"sequence/orders or broker/orders": {From: slices.Concat(files, shop), Flow: "orders"},
		"more than once":                   {From: slices.Concat(files, moved), Flow: "orders"},
		"choose another --name":            {From: files, Flow: "orders", Name: "orders"},
		"lower-case letters":               {From: files, Flow: "orders", Name: "New"},
		"GROUP/VERSION/KIND":               {From: files, Flow: "orders", To: "Kafka"},
		"on the SidestepChannel already":   {From: moved, Flow: "orders-sidestep"},
		"orders-sidestep was edited":       {From: append(parse(t, strings.Replace(orders(inMemory), "//a", "//a/v2", 1)), moved[0]), Flow: "orders"},
		"pay-orders-sidestep is gone":      {From: slices.Concat(shop[:1], plan(t, shop).Objects), Flow: "orders"},
		"has a copy already":               {From: moved, Flow: "orders", Name: "third"},
		"restore the former first step":    {From: moved[1:], Flow: "orders"},
	} {
		if _, err := Make(t.Context(), r); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
