package serve

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"k8s.io/client-go/rest"
	"sigs.k8s.io/yaml"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/kube/direct"
)

// servingAPI is a fake API server with a KIngress and EndpointSlices. It can simulate uninstalling Knative Serving.
type servingAPI struct {
	ingresses, slices []json.RawMessage
	gone              atomic.Bool
}

func (a *servingAPI) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "application/json")
	refuse := func(code int, reason string) {
		w.WriteHeader(code)
		fmt.Fprintf(w, `{"kind": "Status", "apiVersion": "v1", "status": "Failure", "reason": %q, "code": %d}`, reason, code)
	}
	group := func(name, version string) string {
		return fmt.Sprintf(`{"name": %q, "versions": [{"groupVersion": "%[1]s/%[2]s", "version": %[2]q}]}`, name, version)
	}
	kinds := func(version string, names map[string]string) {
		var all []string
		for kind, name := range names {
			all = append(all, fmt.Sprintf(`{"name": %q, "kind": %q, "namespaced": true}`, name, kind))
		}
		fmt.Fprintf(w, `{"kind": "APIResourceList", "groupVersion": %q, "resources": [%s]}`, version, strings.Join(all, ", "))
	}
	list := func(version, kind string, items []json.RawMessage) {
		_ = json.NewEncoder(w).Encode(map[string]any{
			"apiVersion": version, "kind": kind, "metadata": map[string]string{"resourceVersion": "1"}, "items": items,
		})
	}
	const serving, autoscaling, discovery = "networking.internal.knative.dev/v1alpha1", "autoscaling.internal.knative.dev/v1alpha1", "discovery.k8s.io/v1"
	switch q := r.URL.Query(); {
	case r.URL.Path == "/api":
		fmt.Fprint(w, `{"kind": "APIVersions", "versions": ["v1"]}`)
	case r.URL.Path == "/apis":
		fmt.Fprintf(w, `{"kind": "APIGroupList", "apiVersion": "v1", "groups": [%s, %s, %s]}`,
			group("networking.internal.knative.dev", "v1alpha1"), group("autoscaling.internal.knative.dev", "v1alpha1"), group("discovery.k8s.io", "v1"))
	case r.URL.Path == "/apis/"+serving:
		kinds(serving, map[string]string{"Ingress": "ingresses"})
	case r.URL.Path == "/apis/"+autoscaling:
		kinds(autoscaling, map[string]string{"PodAutoscaler": "podautoscalers", "Metric": "metrics"})
	case r.URL.Path == "/apis/"+discovery:
		kinds(discovery, map[string]string{"EndpointSlice": "endpointslices"})
	case a.gone.Load():
		refuse(http.StatusNotFound, "NotFound")
	case q.Has("sendInitialEvents"):
		refuse(http.StatusUnprocessableEntity, "Invalid") // streaming lists are not supported
	case q.Has("watch"):
		_ = http.NewResponseController(w).Flush()
		for !a.gone.Load() && r.Context().Err() == nil {
			time.Sleep(time.Millisecond)
		}
	case path.Base(r.URL.Path) == "ingresses":
		list(serving, "IngressList", a.ingresses)
	case path.Base(r.URL.Path) == "podautoscalers":
		list(autoscaling, "PodAutoscalerList", []json.RawMessage{})
	case path.Base(r.URL.Path) == "metrics":
		list(autoscaling, "MetricList", []json.RawMessage{})
	default:
		list(discovery, "EndpointSliceList", a.slices)
	}
}

func TestServingIsWatchedUntilItIsUninstalled(t *testing.T) {
	t.Parallel()
	pod := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("K-Network-Hash", r.Header.Get("K-Network-Hash"))
	}))
	defer pod.Close()
	at, err := url.Parse(pod.URL)
	if err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile("../direct/testdata/greet.yaml")
	if err != nil {
		t.Fatal(err)
	}
	here := strings.NewReplacer("10.244.0.17", at.Hostname(), "10.244.0.5", at.Hostname(), "port: 8012", "port: "+at.Port())
	var objects []json.RawMessage
	for doc := range strings.SplitSeq(here.Replace(string(text)), "\n---\n") {
		object, err := yaml.YAMLToJSON([]byte(doc))
		if err != nil {
			t.Fatal(err)
		}
		objects = append(objects, object)
	}
	api := &servingAPI{ingresses: objects[:1], slices: objects[1:]}
	server := httptest.NewServer(api)
	defer server.Close()
	const host = "greet.default.svc.cluster.local"
	router := direct.New("", slog.New(slog.DiscardHandler))
	router.Follow(&channel.Table{Channels: []*channel.Channel{
		{Subscriptions: []*channel.Subscription{{Subscriber: &egress.Target{URL: "http://" + host}}}},
	}})
	ended := make(chan error, 1)
	go func() { ended <- watchServing(t.Context(), &rest.Config{Host: server.URL}, router, true) }()
	await.For(t, "the step to be called directly", func() bool { return router.Choose(host, new(event.Event)) != nil })
	api.gone.Store(true)
	if err := <-ended; err != nil || router.Steps() != 0 {
		t.Errorf("after it was uninstalled: %v, %d steps are called directly", err, router.Steps())
	}
}
