package livetest

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	eventingduckv1 "knative.dev/eventing/pkg/apis/duck/v1"
	"knative.dev/pkg/apis"
	duckv1 "knative.dev/pkg/apis/duck/v1"

	"github.com/sidestep-dev/sidestep/internal/admin/command"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/tunnel"
)

// commandOf creates a ServiceAccount with the given ClusterRoles in the test's namespace, and returns a function that runs
// commands as that account. It connects to pod IPs directly, because there is no kubelet to forward ports.
func (w *world) commandOf(account string, roles ...string) func(line string) (string, int) {
	w.t.Helper()
	w.createYAML("{apiVersion: v1, kind: ServiceAccount, metadata: {name: %s}}", account)
	for _, role := range roles {
		w.createYAML(`{apiVersion: rbac.authorization.k8s.io/v1, kind: RoleBinding, metadata: {name: %[1]s-%[2]s},
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: %[2]s}, subjects: [{kind: ServiceAccount, name: %[1]s}]}`, account, role)
	}
	connect := func(ctx context.Context, c command.Cluster) (*command.Fleet, error) {
		c.Kubeconfig, c.System, c.ServiceAccount = os.Getenv("KUBECONFIG"), w.namespace, account
		f, err := tunnel.Connect(ctx, c)
		if err != nil {
			return nil, err
		}
		for _, d := range f.Dispatchers {
			d.URL, d.HTTP = "http://"+net.JoinHostPort("127.0.0."+strings.TrimPrefix(d.Name, "d-"), w.admin), nil
		}
		return f, nil
	}
	return func(line string) (string, int) {
		var out strings.Builder
		status := command.Run(w.t.Context(), command.Program{
			Name: "kubectl-sidestep", Args: append(strings.Fields(line), "-n", w.namespace), In: strings.NewReader(""), Stdout: &out, Stderr: &out, Connect: connect,
		})
		return strings.Join(strings.Fields(out.String()), " "), status
	}
}

func TestARunIsFoundByAViewerAndCancelledByAnEditorAtAllDispatchers(t *testing.T) {
	resolve(t)
	w := begin(t)
	ds := []*running{w.dispatcher("d-1", "127.0.0.1"), w.dispatcher("d-2", "127.0.0.2")}
	apply(t, t.Context(), w.client, filepath.Join("..", "..", "config", "200-roles-knative.yaml"))
	nobody, viewer, editor := w.commandOf("nobody"), w.commandOf("viewer", "sidestep-view"), w.commandOf("editor", "sidestep-view", "sidestep-edit")
	says := func(user func(string) (string, int), line string, status int, texts ...string) {
		t.Helper()
		await.For(t, line, func() error {
			out, got := user(line)
			for _, text := range texts {
				if got != status || !strings.Contains(out, text) {
					return fmt.Errorf("status %d: %s; want %d and %q", got, out, status, text)
				}
			}
			return nil
		})
	}

	links := make(chan string, 100)
	approve := httptest.NewServer(http.HandlerFunc(func(rw http.ResponseWriter, r *http.Request) {
		links <- r.Header.Get("Ce-Answerlink")
		rw.WriteHeader(http.StatusAccepted)
	}))
	t.Cleanup(approve.Close)
	w.createYAML("{apiVersion: v1, kind: Service, metadata: {name: approve, annotations: {sidestep.dev/answers-within: 72h}}, spec: {ports: [{port: 80}]}}")
	name, ship := "approve", newLedger(t)
	s := subscriber(t, "a", "http://approve."+w.namespace+".svc.cluster.local"+approve.URL[strings.LastIndexByte(approve.URL, ':'):])
	s.Name, s.ReplyURI = &name, subscriber(t, "", ship.url).SubscriberURI
	w.make("c", v1alpha1.SidestepChannelSpec{})
	w.subscribe("c", s)
	await.For(t, "the subscription", w.subscribed("c", "a", corev1.ConditionTrue, ""))
	var paths []string
	for i, d := range ds {
		if status := d.post("c", fmt.Sprint("order-", i)); status != http.StatusAccepted {
			t.Fatalf("answered %d", status)
		}
		_, token, _ := strings.Cut(<-links, "/_answer/")
		paths = append(paths, "/_answer/"+token)
	}

	says(viewer, "runs --reason answer", 0, "order-0 approve", "order-1 approve")
	says(viewer, "why order-0", 0, "for the late answer of approve")
	says(viewer, "flows c", 0, "2 runs wait for a late answer")
	says(nobody, "runs", 1, "may not")
	says(viewer, "cancel order-0 --yes", 1, "may not")
	says(editor, "cancel order-0 --yes -A", 1, "may not")
	says(viewer, "runs --reason answer", 0, "order-0 approve")
	says(editor, "cancel order-0 --yes", 0, "order-0 is cancelled since")

	post := func(d *running, path string) (int, string) {
		t.Helper()
		resp, err := http.Post("http://"+d.address+path, "", nil)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		text, _ := io.ReadAll(resp.Body)
		return resp.StatusCode, string(text)
	}
	for _, d := range append(ds, w.dispatcher("d-3", "127.0.0.3")) {
		if status, text := post(d, paths[0]); status != http.StatusGone || !strings.Contains(text, "cancelled") {
			t.Errorf("%s answers the link with %d: %s", d.name, status, text)
		}
	}
	says(viewer, "why order-0", 0, "order-0 is cancelled")
	says(viewer, "flows c", 0, "1 run waits for a late answer")
	if status, text := post(ds[0], paths[1]); status != http.StatusAccepted {
		t.Fatalf("the other link answers %d: %s", status, text)
	}
	await.For(t, "the other order", func() error { return ship.has("order-1") })
	if ship.has("order-0") == nil {
		t.Error("the cancelled order has gone on")
	}
}

func TestATrapIsAConditionUntilItIsMended(t *testing.T) {
	w := begin(t)
	w.dispatcher("d-1", "127.0.0.1")
	address := func(channel string) *apis.URL {
		return apis.HTTP(channel + "-kn-channel." + w.namespace + ".svc.cluster.local")
	}
	name, l := "s-kn-sequence-0", newLedger(t)
	w.make(name, v1alpha1.SidestepChannelSpec{})
	s := subscriber(t, "a", l.url)
	s.Name, s.ReplyURI = &name, address("s-kn-sequence-1")
	s.Delivery = &eventingduckv1.DeliverySpec{DeadLetterSink: &duckv1.Destination{URI: s.SubscriberURI}}
	w.subscribe(name, s)
	await.For(t, "a sink without retries", w.condition(name, v1alpha1.ConditionTrapFree, corev1.ConditionFalse, "NoRetries"))
	await.For(t, "the channel", w.condition(name, v1alpha1.ConditionReady, corev1.ConditionTrue, ""))

	s.Generation, s.SubscriberURI = 2, address("inner-kn-sequence-0")
	w.subscribe(name, s)
	await.For(t, "a step after a flow", w.condition(name, v1alpha1.ConditionTrapFree, corev1.ConditionFalse, "StepsNeverRun"))

	s.Generation, s.SubscriberURI, s.Delivery.Retry = 3, s.Delivery.DeadLetterSink.URI, new(int32)
	w.subscribe(name, s)
	await.For(t, "no trap", func() error {
		if c := w.get(name).Conditions().GetCondition(v1alpha1.ConditionTrapFree); c != nil {
			return fmt.Errorf("it is %+v", c)
		}
		return nil
	})
}
