package main

import (
	"bytes"
	"encoding/json"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"helm.sh/helm/v3/pkg/chart"
	"helm.sh/helm/v3/pkg/chart/loader"
	"helm.sh/helm/v3/pkg/chartutil"
	"helm.sh/helm/v3/pkg/engine"
	"helm.sh/helm/v3/pkg/lint"
	"helm.sh/helm/v3/pkg/lint/support"
	"sigs.k8s.io/yaml"
)

// charted builds the chart and loads it as Helm does. path is the directory where it is unpacked.
func charted(t *testing.T) (c *chart.Chart, r *release, path string) {
	t.Helper()
	r = &release{version: "v0.1.0", registry: "registry.example/sidestep", root: "../..", out: t.TempDir(), log: io.Discard}
	if err := r.find(t.Context()); err != nil {
		t.Fatal(err)
	}
	if err := r.chart(digests()); err != nil {
		t.Fatal(err)
	}
	archive := filepath.Join(r.out, "sidestep-0.1.0.tgz")
	c, err := loader.Load(archive)
	if err != nil {
		t.Fatal(err)
	}
	if err := chartutil.ExpandFile(r.out, archive); err != nil {
		t.Fatal(err)
	}
	return c, r, filepath.Join(r.out, "sidestep")
}

// objects holds Kubernetes objects, keyed by kind and name.
type objects map[string]map[string]any

func parse(t *testing.T, text string, into objects) {
	t.Helper()
	for _, doc := range strings.Split("\n"+text, "\n---") {
		var o map[string]any
		if err := yaml.Unmarshal([]byte(doc), &o); err != nil {
			t.Fatalf("%v in\n%s", err, doc)
		}
		if o == nil {
			continue
		}
		kind, _ := o["kind"].(string)
		name, _ := at(o, "metadata", "name").(string)
		if into[kind+" "+name] != nil {
			t.Errorf("%s %s is there twice", kind, name)
		}
		into[kind+" "+name] = o
	}
}

// at returns the value at a path in an object. A number in the path is a list index.
func at(v any, path ...any) any {
	for _, p := range path {
		switch p := p.(type) {
		case string:
			m, _ := v.(map[string]any)
			v = m[p]
		case int:
			l, _ := v.([]any)
			if p >= len(l) {
				return nil
			}
			v = l[p]
		}
	}
	return v
}

func render(t *testing.T, c *chart.Chart, values string) (objects, error) {
	t.Helper()
	return renderOn(t, nil, c, values)
}

// renderOn renders the chart as if the cluster already held the given objects.
func renderOn(t *testing.T, cluster objects, c *chart.Chart, values string) (objects, error) {
	t.Helper()
	var v map[string]any
	if err := yaml.Unmarshal([]byte(values), &v); err != nil {
		t.Fatal(err)
	}
	all, err := chartutil.ToRenderValues(c, v, chartutil.ReleaseOptions{Name: "sidestep", Namespace: "knative-eventing"}, nil)
	if err != nil {
		return nil, err
	}
	files, err := engine.RenderWithClientProvider(c, all, cluster)
	if err != nil {
		return nil, err
	}
	found := make(objects)
	for name, text := range files {
		if !strings.HasSuffix(name, "NOTES.txt") {
			parse(t, text, found)
		}
	}
	return found, nil
}

func TestTheChartInstallsWhatTheFileDoes(t *testing.T) {
	t.Parallel()
	c, r, _ := charted(t)
	for _, replicas := range []string{"1", "3"} {
		cmd := exec.CommandContext(t.Context(), "../release", r.registry, r.version)
		cmd.Env = append(os.Environ(), "STORE="+replicas)
		text, err := cmd.Output()
		if err != nil {
			t.Fatal(err)
		}
		want := make(objects)
		parse(t, r.byDigest(string(text), digests()), want)
		got, err := render(t, c, "store: {replicas: "+replicas+"}")
		if err != nil {
			t.Fatal(err)
		}
		if len(want) < 20 {
			t.Errorf("the file has %d objects only", len(want))
		}
		for name := range want {
			if !reflect.DeepEqual(got[name], want[name]) {
				t.Errorf("store of %s: %s is in the chart\n%s\nand in the file\n%s", replicas, name, asJSON(got[name]), asJSON(want[name]))
			}
		}
		for name := range got {
			if want[name] == nil {
				t.Errorf("store of %s: the chart alone has %s", replicas, name)
			}
		}
	}
}

func asJSON(v any) string {
	b, _ := json.Marshal(v)
	return string(b)
}

func TestHelmHasNothingToSayAgainstTheChart(t *testing.T) {
	t.Parallel()
	_, _, path := charted(t)
	for _, m := range lint.All(path, nil, "knative-eventing", true).Messages {
		if m.Severity > support.InfoSev {
			t.Error(m)
		}
	}
}

func TestValuesChangeWhatTheySay(t *testing.T) {
	t.Parallel()
	c, _, _ := charted(t)
	pod := func(kind, name string, path ...any) []any {
		return append([]any{kind + " sidestep-" + name, "spec", "template", "spec"}, path...)
	}
	for _, tt := range []struct {
		values string
		at     []any
		want   string // as JSON
	}{
		{"config: {backend: nats, nats: {url: 'nats://a:1', secret: mine}}", []any{"ConfigMap config-sidestep", "data", "nats"}, `"secret: mine\nurl: nats://a:1"`},
		{"config: {backend: nats, nats: {url: 'nats://a:1', secret: mine}}", []any{"Role sidestep-secrets", "rules", 0, "resourceNames", 5}, `"mine"`},
		{"config: {kafka: {tls: {secret: sidestep-kafka-tls}}}\nsecrets: [other]", []any{"Role sidestep-secrets", "rules", 0, "resourceNames"}, `["sidestep-nats","sidestep-kafka","sidestep-kafka-tls","sidestep-claims","sidestep-postgres","other"]`},
		{"images: {pullSecrets: [a]}", pod("Deployment", "controller", "imagePullSecrets"), `[{"name":"a"}]`},
		{"images: {pullSecrets: [a]}", pod("StatefulSet", "store", "imagePullSecrets"), `[{"name":"a"}]`},
		{"images: {tag: v2, registry: r.example/x}", pod("Deployment", "dispatcher", "containers", 0, "image"), `"r.example/x/dispatcher:v2"`},
		{"images: {tag: v2, registry: r.example/x}", pod("Deployment", "controller", "containers", 0, "env", 0, "value"), `"r.example/x/sidecar:v2"`},
		{"store: {replicas: 3}", pod("StatefulSet", "store", "containers", 0, "resources", "requests", "memory"), `"640Mi"`},
		{"store: {replicas: 3, resources: {limits: {memory: 512Mi}}}", pod("StatefulSet", "store", "containers", 0, "resources", "requests", "memory"), `"256Mi"`},
		{"controller: {replicas: 1}", []any{"Deployment sidestep-controller", "spec", "replicas"}, `1`},
		{"dispatcher: {minReplicas: 4}", []any{"ConfigMap config-sidestep", "data", "dispatchers"}, `"{min: 4, max: 10}"`},
		{"monitoring: {enabled: true, labels: {release: prom}}", []any{"PodMonitor sidestep", "metadata", "labels"}, `{"app.kubernetes.io/name":"sidestep","release":"prom"}`},
		{"monitoring: {enabled: true, labels: {release: prom}}", []any{"PrometheusRule sidestep", "metadata", "labels", "release"}, `"prom"`},
		{"store: {fsGroup: null}", pod("StatefulSet", "store", "securityContext", "fsGroup"), `null`},
		{"store: {fsGroup: 1000680000}", pod("StatefulSet", "store", "securityContext", "fsGroup"), `1000680000`},
		{"config: {dispatchers: {max: 4}}", []any{"ConfigMap config-sidestep", "data", "dispatchers"}, `"max: 4"`},
		{"dispatcher: {resources: {limits: {memory: 2Gi}}}", pod("Deployment", "dispatcher", "containers", 0, "resources"), `{"limits":{"memory":"2Gi"},"requests":{"cpu":"100m","memory":"128Mi"}}`},
		{"dispatcher: {nodeSelector: {disk: fast}}", pod("Deployment", "dispatcher", "nodeSelector"), `{"disk":"fast"}`},
		{"dispatcher: {readPods: false}", []any{"ClusterRole sidestep-dispatcher-pods"}, `null`},
		{"dispatcher: {readIngresses: false}", []any{"ClusterRole sidestep-dispatcher-serving"}, `null`},
		{"dispatcher: {readAutoscalers: true}", []any{"ClusterRole sidestep-dispatcher-autoscalers", "rules", 0, "resources"}, `["podautoscalers","metrics"]`},
		{"store: {resources: {limits: {memory: 512Mi}}}", pod("StatefulSet", "store", "containers", 0, "env", 0, "value"), `"400MiB"`},
		{"store: {size: 1Ti, storageClass: fast}", []any{"StatefulSet sidestep-store", "spec", "volumeClaimTemplates", 0, "spec"}, `{"accessModes":["ReadWriteOnce"],"resources":{"requests":{"storage":"1Ti"}},"storageClassName":"fast"}`},
		{"store: {storageClass: fast}\nhistory: {size: 50Gi}", []any{"StatefulSet sidestep-history", "spec", "volumeClaimTemplates", 0, "spec"}, `{"accessModes":["ReadWriteOnce"],"resources":{"requests":{"storage":"50Gi"}},"storageClassName":"fast"}`},
		{"history: null", []any{"StatefulSet sidestep-history", "spec", "serviceName"}, `"sidestep-history"`},
		{"history: {enabled: false}", []any{"StatefulSet sidestep-history"}, `null`},
		{"store: {enabled: false}\nconfig: {backend: kafka, kafka: {brokers: ['a:1']}}", []any{"StatefulSet sidestep-store"}, `null`},
		{"admission: {refuseChannelChanges: false}", []any{"ValidatingAdmissionPolicyBinding sidestep-channel-changes"}, `null`},
		{"injector: {enabled: false}", []any{"MutatingWebhookConfiguration sidestep-injector"}, `null`},
		{"tls: {enabled: true, issuer: {name: ours}}", []any{"Certificate sidestep-dispatcher-server-tls", "spec", "issuerRef"}, `{"group":"cert-manager.io","kind":"ClusterIssuer","name":"ours"}`},
		{"monitoring: {enabled: true}", []any{"PodMonitor sidestep", "spec", "podMetricsEndpoints", 0, "path"}, `"/metrics"`},
	} {
		found, err := render(t, c, tt.values)
		if err != nil {
			t.Errorf("%s: %v", tt.values, err)
			continue
		}
		name, _ := tt.at[0].(string)
		if got := asJSON(at(found[name], tt.at[1:]...)); got != tt.want {
			t.Errorf("%s: %v is %s, want %s", tt.values, tt.at, got, tt.want)
		}
	}
}

func TestWrongValuesAreRefused(t *testing.T) {
	t.Parallel()
	c, _, _ := charted(t)
	for values, want := range map[string]string{
		"store: {replicas: 2}":                        "/store/replicas",
		"config: {backend: redis}":                    "/config/backend",
		"dispatchr: {}":                               "dispatchr",
		"store: {enabled: false}":                     "want backend nats or kafka",
		"config: {backend: nats}":                     "config.nats is missing",
		"config: {backend: kafka}":                    "config.kafka is missing",
		"dispatcher: {minReplicas: 20}":               "more than dispatcher.maxReplicas",
		"store: {resources: {limits: {memory: '2'}}}": "/store/resources/limits/memory",
		"images: {pullSecrets: [{name: a}]}":          "/images/pullSecrets/0",
	} {
		if _, err := render(t, c, values); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", values, err, want)
		}
	}
}

// The chart's schema must list exactly the settings that exist.
func TestTheSchemaKnowsAllSettings(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../../docs/reference/settings.md")
	if err != nil {
		t.Fatal(err)
	}
	_, text, _ := bytes.Cut(page, []byte("```yaml\n"))
	text, _, _ = bytes.Cut(text, []byte("```"))
	var shown struct{ Data map[string]any }
	if err := yaml.Unmarshal(text, &shown); err != nil || len(shown.Data) == 0 {
		t.Fatalf("%v in %s", err, text)
	}
	schema, err := template.ReadFile("chart/values.schema.json")
	if err != nil {
		t.Fatal(err)
	}
	var s map[string]any
	if err := json.Unmarshal(schema, &s); err != nil {
		t.Fatal(err)
	}
	for key := range shown.Data {
		if at(s, "properties", "config", "properties", key) == nil {
			t.Errorf("the schema does not know config.%s", key)
		}
	}
}
