package direct

import (
	"bytes"
	"reflect"
	"slices"
	"strings"
	"testing"

	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
)

// found returns the routes for host, or the reason why its pods cannot be called directly.
func found(ingresses []*unstructured.Unstructured, host string) ([]route, error) {
	all := newObjects(func() {})
	for _, u := range ingresses {
		all.setIngress(u.GetNamespace()+"/"+u.GetName(), u)
	}
	routes, _, barred := all.find(map[string]bool{host: true}, "cluster.local", nil)
	return routes[host], barred[host]
}

func TestAKIngressSaysWhoGetsWhat(t *testing.T) {
	t.Parallel()
	in, _ := recorded(t)
	headers := func(revision string, more ...event.Attribute) []event.Attribute {
		all := append(more, event.Attribute{Name: "knative-serving-namespace", Value: "default"},
			event.Attribute{Name: "knative-serving-revision", Value: revision})
		slices.SortFunc(all, byName)
		return all
	}
	usual := event.Attribute{Name: "knative-serving-default-route", Value: "true"}
	tagged := event.Attribute{Name: "knative-serving-tag", Value: "next"}
	greet := []route{
		{[]event.Attribute{tagged}, []split{{"default/greet-00002", 100, headers("greet-00002")}}},
		{nil, []split{{"default/greet-00001", 80, headers("greet-00001", usual)}, {"default/greet-00002", 20, headers("greet-00002", usual)}}},
	}
	for host, want := range map[string][]route{
		"greet.default":     greet,
		"greet.default.svc": greet,
		greetHost:           greet,
		"next-greet.default.svc.cluster.local": {
			{nil, []split{{"default/greet-00002", 100, headers("greet-00002", tagged)}}},
		},
		"greet.default.example.com":     nil, // an external host
		"other.default.svc":             nil,
		"greet.other.svc.cluster.local": nil,
	} {
		got, err := found([]*unstructured.Unstructured{in}, host)
		if err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: got %+v, %v\nwant %+v", host, got, err, want)
		}
	}
}

// The table has one row for each reason not to call a step directly.
func TestWhatIsInDoubtIsCalledByItsURL(t *testing.T) {
	t.Parallel()
	path := func(more ...any) []any { return append([]any{"spec", "rules", 0, "http", "paths", 1}, more...) }
	for name, row := range map[string]struct {
		value any
		at    []any
		why   string
	}{
		"opted out":                  {map[string]any{Annotation: "false"}, []any{"metadata", "annotations"}, "is false"},
		"an annotation of no use":    {map[string]any{Annotation: "no"}, []any{"metadata", "annotations"}, "want true or false"},
		"changed since":              {int64(4), []any{"metadata", "generation"}, "not ready"},
		"not ready":                  {"False", []any{"status", "conditions", 2, "status"}, "not ready"},
		"no status yet":              {nil, []any{"status"}, "not ready"},
		"a mesh":                     {[]any{map[string]any{"meshOnly": true}}, []any{"status", "privateLoadBalancer", "ingress"}, "mesh"},
		"TLS within the cluster":     {[]any{map[string]any{"hosts": []any{greetHost}, "secretName": "s"}}, []any{"spec", "tls"}, "TLS"},
		"encryption to the pods":     {int64(443), path("splits", 0, "servicePort"), "port is 443"},
		"steps of HTTP/2":            {int64(81), path("splits", 0, "servicePort"), "port is 81"},
		"a revision of others":       {"other", path("splits", 0, "serviceNamespace"), `namespace "other"`},
		"a path":                     {"/v2", path("path"), `path "/v2"`},
		"another host":               {"other", path("rewriteHost"), `host to "other"`},
		"a header of the user's":     {map[string]any{"X-Who": map[string]any{"exact": "me"}}, path("headers"), `goes by the header "x-who"`},
		"an unknown header":          {map[string]any{"X-Forwarded-Proto": "https"}, path("appendHeaders"), `adds the header "x-forwarded-proto"`},
		"a header that breaks lines": {map[string]any{"Knative-Serving-Tag": "a\r\nhost: b"}, path("appendHeaders"), `adds the header`},
		"two values for a header":    {map[string]any{"Knative-Serving-Revision": "b"}, path("appendHeaders"), "two values"},
		"a field of a later version": {"5s", path("timeout"), "not known here"},
		"an odd share":               {int64(101), path("splits", 0, "percent"), "101 percent"},
		"no share at all":            {[]any{}, path("splits"), "leads nowhere"},
	} {
		in, _ := recorded(t)
		if name == "changed since" {
			in.SetGeneration(4)
		} else {
			at(t, in.Object, row.value, row.at...)
		}
		got, err := found([]*unstructured.Unstructured{in}, greetHost)
		if got != nil || err == nil || !strings.Contains(err.Error(), row.why) {
			t.Errorf("%s: got %v and %v, want %q", name, got, err, row.why)
		}
	}
}

// A KIngress in one namespace must not be able to capture another namespace's events.
func TestAHostBelongsToItsNamespaceAndToOneKIngress(t *testing.T) {
	t.Parallel()
	in, _ := recorded(t)
	elsewhere, twin := new(unstructured.Unstructured), in.DeepCopy()
	text, err := in.MarshalJSON()
	if err == nil {
		err = elsewhere.UnmarshalJSON(bytes.ReplaceAll(text, []byte(`"serviceNamespace":"default"`), []byte(`"serviceNamespace":"other"`)))
	}
	if err != nil {
		t.Fatal(err)
	}
	elsewhere.SetNamespace("other")
	if got, err := found([]*unstructured.Unstructured{elsewhere}, greetHost); got != nil {
		t.Errorf("another namespace's has %v, %v", got, err)
	}
	if got, _ := found([]*unstructured.Unstructured{elsewhere, in}, greetHost); len(got) != 2 || got[1].splits[0].service != "default/greet-00001" {
		t.Errorf("beside another namespace's: %v", got)
	}
	twin.SetName("twin")
	if got, err := found([]*unstructured.Unstructured{in, twin}, greetHost); got != nil || err == nil {
		t.Errorf("two have the host: %v, %v", got, err)
	}
}

func TestAnEndpointSliceSaysWhoIsReady(t *testing.T) {
	t.Parallel()
	_, slices := recorded(t)
	for _, tt := range []struct {
		name   string
		change func(*discoveryv1.EndpointSlice)
		want   []string
	}{
		{"a revision's", func(*discoveryv1.EndpointSlice) {}, []string{"10.244.0.17:8012"}},
		{"both ready", func(s *discoveryv1.EndpointSlice) { s.Endpoints[1].Conditions.Ready = nil }, []string{"10.244.0.17:8012", "10.244.0.18:8012"}},
		{"IPv6", func(s *discoveryv1.EndpointSlice) {
			s.AddressType, s.Endpoints[0].Addresses = discoveryv1.AddressTypeIPv6, []string{"fd00::7"}
		}, []string{"[fd00::7]:8012"}},
		{"names", func(s *discoveryv1.EndpointSlice) { s.AddressType = discoveryv1.AddressTypeFQDN }, nil},
		{"HTTP/2", func(s *discoveryv1.EndpointSlice) { *s.Ports[1].Name = "http2" }, nil},
		{"no port", func(s *discoveryv1.EndpointSlice) { s.Ports[1].Port = nil }, nil},
	} {
		s := slices[0].DeepCopy()
		tt.change(s)
		if got := endpointsOf(s); !reflect.DeepEqual(got, &endpoints{service: "default/greet-00001", ready: true, addresses: tt.want}) {
			t.Errorf("%s: got %+v, want %v", tt.name, got, tt.want)
		}
	}
}

// The activator is bypassed if the revision has no concurrency limit and the autoscaler scrapes its pods.
func TestPodsWithoutALimitAreCalledWithoutAnActivator(t *testing.T) {
	t.Parallel()
	const key = "default/greet-00002"
	spec := func(field string, v any) *unstructured.Unstructured {
		return &unstructured.Unstructured{Object: map[string]any{"spec": map[string]any{field: v, "protocolType": "http1"}}}
	}
	free, limited := spec("protocolType", "http1"), spec("containerConcurrency", int64(10))
	asked, silent := spec("scrapeTarget", "greet-00002-private"), spec("scrapeTarget", "")
	for _, tt := range []struct {
		name               string
		autoscaler, metric *unstructured.Unstructured
		ready, want        bool
	}{
		{"free", free, asked, true, true},
		{"no pod is ready", free, asked, false, false},
		{"its pods have a limit", limited, asked, true, false},
		{"a limit of another kind", spec("containerConcurrency", "0"), asked, true, false},
		{"activators alone count", free, silent, true, false},
		{"another autoscaler", free, nil, true, false},
		{"not watched", nil, nil, true, false},
	} {
		in, slices := recorded(t)
		private := slices[1].DeepCopy()
		private.Labels = map[string]string{
			discoveryv1.LabelServiceName: "greet-00002-private", serviceTypeLabel: privateType, revisionLabel: "greet-00002",
		}
		private.Endpoints[0].Addresses, private.Endpoints[0].Conditions.Ready = []string{"10.244.0.30"}, &tt.ready
		all := newObjects(func() {})
		all.setIngress("default/greet", in)
		all.setSlice("default/public", slices[1])
		all.setSlice("default/private", kept(t, keepSlice, private))
		if tt.autoscaler != nil {
			all.setAutoscaler(key, kept(t, keepSpec("containerConcurrency"), tt.autoscaler))
		}
		if tt.metric != nil {
			all.setMetric(key, kept(t, keepSpec("scrapeTarget"), tt.metric))
		}
		want := addresses{public: []string{"10.244.0.5:8012"}}
		if tt.want {
			want.pods = []string{"10.244.0.30:8012"}
		}
		_, at, _ := all.find(map[string]bool{greetHost: true}, "cluster.local", nil)
		if !reflect.DeepEqual(at[key], want) {
			t.Errorf("%s: got %v, want %v", tt.name, at[key], want)
		}
		all.setMetric(key, nil)
		if _, at, _ = all.find(map[string]bool{greetHost: true}, "cluster.local", nil); at[key].pods != nil {
			t.Errorf("%s: after the autoscaler has forgotten it, there are the pods %v", tt.name, at[key].pods)
		}
	}
}

func TestOnlyHostsOfStepsCount(t *testing.T) {
	t.Parallel()
	step := func(url string) *channel.Subscription {
		return &channel.Subscription{Subscriber: &egress.Target{URL: url}}
	}
	got := hostsOf(&channel.Table{Channels: []*channel.Channel{
		{Subscriptions: []*channel.Subscription{step("http://a.n/x?y"), step("https://b.n"), {Reply: &channel.Destination{Channel: "n/c"}}}},
		{Subscriptions: []*channel.Subscription{step("http://c.n.svc:8080"), step("://")}},
		{Subscriptions: []*channel.Subscription{{Subscriber: &egress.Target{URL: "http://d.n"}, Unrepeatable: true}}},
		{Subscriptions: []*channel.Subscription{{Workflow: &flow.Workflow{Targets: map[string]flow.Destination{
			"service": {Target: egress.Target{URL: "http://e.n"}}, "flow": {Channel: "n/c"},
		}}}}},
	}})
	if want := map[string]bool{"a.n": true, "c.n.svc:8080": true, "e.n": true}; !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
	if got := hostsOf(nil); len(got) != 0 {
		t.Errorf("without a table: %v", got)
	}
}
