package e2etest

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/util/yaml"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// guard is the timeout for something that must eventually happen. It should expire only if the cluster is broken.
const guard = 3 * time.Minute

// system is the namespace in which we and Knative Eventing are installed.
const system = "knative-eventing"

// image is the container image of the actor program.
var image = envOr("ACTOR_IMAGE", "registry.local/sidestep/actor:dev")

func envOr(name, otherwise string) string {
	if v := os.Getenv(name); v != "" {
		return v
	}
	return otherwise
}

// scene is a test's own namespace, with clients for the cluster.
type scene struct {
	t    *testing.T
	ctx  context.Context // outlives t.Context, so that cleanups can use it
	ns   string
	api  client.Client
	kube kubernetes.Interface
	conf *rest.Config

	meshed     bool // Sidestep and the namespace are in Istio
	disposable bool // the cluster may be gone before the test ends
}

// connect returns a scene without a namespace. The test is skipped without a cluster.
func connect(t *testing.T) *scene {
	t.Helper()
	if os.Getenv("SIDESTEP_E2E") == "" {
		t.Skip(`needs a cluster with Sidestep installed: run "make e2e", or set SIDESTEP_E2E=1 and KUBECONFIG`)
	}
	conf, err := ctrl.GetConfig()
	if err != nil {
		t.Fatal(err)
	}
	conf.QPS, conf.Burst = 200, 400
	conf.WarningHandler = rest.NoWarnings{}
	api, err := client.New(conf, client.Options{})
	if err != nil {
		t.Fatal(err)
	}
	kube, err := kubernetes.NewForConfig(conf)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	t.Cleanup(cancel)
	return &scene{t: t, ctx: ctx, api: api, kube: kube, conf: conf}
}

// newScene makes a namespace which is deleted with the test.
func newScene(t *testing.T) *scene {
	t.Helper()
	s := connect(t)
	s.findMesh()
	ns, err := s.kube.CoreV1().Namespaces().Create(s.ctx, &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{
		GenerateName: "e2e-", Labels: s.namespaceLabels(),
	}}, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	s.ns = ns.Name
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), guard)
		defer cancel()
		if t.Failed() {
			s.logDiagnostics(ctx)
		}
		if err := s.kube.CoreV1().Namespaces().Delete(ctx, s.ns, metav1.DeleteOptions{}); client.IgnoreNotFound(err) != nil {
			t.Error(err)
		}
	})
	if s.meshed {
		s.apply(strictTLS)
	}
	return s
}

// logDiagnostics logs the namespace's objects, to help explain a failure.
func (s *scene) logDiagnostics(ctx context.Context) {
	out, _ := exec.CommandContext(ctx, "kubectl", "-n", s.ns, "get",
		"sidestepchannels,subscriptions,sequences,pods,events", "-o", "wide").CombinedOutput()
	s.t.Logf("%s", out)
	// The steps log who repeats a call.
	out, _ = exec.CommandContext(ctx, "kubectl", "-n", s.ns, "logs", "-l", "!none", "--prefix", "--tail", "20", "--ignore-errors").CombinedOutput()
	s.t.Logf("%s", out)
}

// text returns the string at a path in an object, or "" if there is none.
func text(u *unstructured.Unstructured, path ...string) string {
	v, _, _ := unstructured.NestedString(u.Object, path...)
	return v
}

// apply applies YAML in the namespace.
func (s *scene) apply(objects string) {
	s.t.Helper()
	if err := s.tryApply(objects); err != nil {
		s.t.Fatal(err)
	}
}

func (s *scene) tryApply(objects string) error {
	d := yaml.NewYAMLOrJSONDecoder(strings.NewReader(objects), 1<<16)
	for {
		u := &unstructured.Unstructured{}
		switch err := d.Decode(u); {
		case errors.Is(err, io.EOF):
			return nil
		case err != nil:
			return err
		}
		if len(u.Object) == 0 {
			continue
		}
		u.SetNamespace(s.ns)
		if err := s.api.Apply(s.ctx, client.ApplyConfigurationFromUnstructured(u), client.ForceOwnership, client.FieldOwner("e2etest")); err != nil {
			return fmt.Errorf("%s %s: %w", u.GetKind(), u.GetName(), err)
		}
	}
}

// delete deletes an object and waits until it is gone.
func (s *scene) delete(apiVersion, kind, name string) {
	s.t.Helper()
	u := object(apiVersion, kind, s.ns, name)
	if err := s.api.Delete(s.ctx, u); client.IgnoreNotFound(err) != nil {
		s.t.Fatal(err)
	}
	s.gone(u)
}

// gone waits until an object no longer exists.
func (s *scene) gone(u *unstructured.Unstructured) {
	s.t.Helper()
	await.For(s.t, u.GetKind()+" "+u.GetName()+" to be gone", func() error {
		err := s.api.Get(s.ctx, client.ObjectKeyFromObject(u), u)
		if err == nil {
			return errors.New("it is there")
		}
		return client.IgnoreNotFound(err)
	})
}

func object(apiVersion, kind, ns, name string) *unstructured.Unstructured {
	u := &unstructured.Unstructured{}
	u.SetAPIVersion(apiVersion)
	u.SetKind(kind)
	u.SetNamespace(ns)
	u.SetName(name)
	return u
}

// ready waits until the current generation of an object is Ready.
func (s *scene) ready(apiVersion, kind, name string) {
	s.t.Helper()
	await.For(s.t, kind+" "+name+" to be ready", func() error {
		u := object(apiVersion, kind, s.ns, name)
		if err := s.api.Get(s.ctx, client.ObjectKeyFromObject(u), u); err != nil {
			return err
		}
		return readyError(u)
	})
}

func readyError(u *unstructured.Unstructured) error {
	if seen, _, _ := unstructured.NestedInt64(u.Object, "status", "observedGeneration"); seen != u.GetGeneration() {
		return fmt.Errorf("generation %d observed, want %d", seen, u.GetGeneration())
	}
	all, _, _ := unstructured.NestedSlice(u.Object, "status", "conditions")
	for _, c := range all {
		if m, ok := c.(map[string]any); ok && m["type"] == "Ready" {
			if m["status"] == "True" {
				return nil
			}
			return fmt.Errorf("%v: %v", m["reason"], m["message"])
		}
	}
	return errors.New("no condition Ready")
}

// part deploys the test program ./actor in the given role, such as "collect", with a Service in front of it.
func (s *scene) part(name, part string, args ...string) {
	s.t.Helper()
	quoted, err := json.Marshal(append([]string{part}, args...))
	if err != nil {
		s.t.Fatal(err)
	}
	s.apply(fmt.Sprintf(`
apiVersion: apps/v1
kind: Deployment
metadata: {name: %[1]s, labels: {app: %[1]s}}
spec:
  selector: {matchLabels: {app: %[1]s}}
  template:
    metadata: {labels: {app: %[1]s}}
    spec:
      automountServiceAccountToken: false
      securityContext: {runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}
      containers:
      - name: actor
        image: %[2]s
        imagePullPolicy: IfNotPresent
        args: %[3]s
        ports: [{containerPort: 8080}]
        readinessProbe: {httpGet: {path: /healthz, port: 8080}, periodSeconds: 1}
        securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
---
apiVersion: v1
kind: Service
metadata: {name: %[1]s}
spec:
  selector: {app: %[1]s}
  ports: [{port: 80, targetPort: 8080}]
`, name, image, quoted))
	s.served(name)
}

// served waits until a Service has an endpoint that is ready.
func (s *scene) served(name string) {
	s.t.Helper()
	await.For(s.t, "a pod of "+name, func() error {
		l, err := s.kube.DiscoveryV1().EndpointSlices(s.ns).List(s.ctx, metav1.ListOptions{LabelSelector: "kubernetes.io/service-name=" + name})
		if err != nil {
			return err
		}
		for _, e := range l.Items {
			for _, p := range e.Endpoints {
				if p.Conditions.Ready != nil && *p.Conditions.Ready {
					return nil
				}
			}
		}
		return errors.New("none is ready")
	})
}

// rolledOut waits until a Deployment's rollout is complete and its old pods are gone.
func (s *scene) rolledOut(deployment string) { s.t.Helper(); s.rolledOutIn(s.ns, deployment) }

func (s *scene) rolledOutIn(ns, deployment string) {
	s.t.Helper()
	await.For(s.t, "the rollout of "+deployment, func() error {
		d, err := s.kube.AppsV1().Deployments(ns).Get(s.ctx, deployment, metav1.GetOptions{})
		if err != nil {
			return err
		}
		if st, want := d.Status, *d.Spec.Replicas; st.ObservedGeneration < d.Generation || st.UpdatedReplicas != want ||
			st.Replicas != want || st.AvailableReplicas != want {
			return errors.New("it goes on")
		}
		return nil
	})
}

// ended waits until no pod in ns matches a label selector. Unlike pods, it counts terminating pods, because they still answer.
func (s *scene) ended(ns, label string) {
	s.t.Helper()
	await.For(s.t, "the pods "+label+" to end", func() error {
		l, err := s.kube.CoreV1().Pods(ns).List(s.ctx, metav1.ListOptions{LabelSelector: label})
		if err == nil && len(l.Items) > 0 {
			return fmt.Errorf("%s is still there", l.Items[0].Name)
		}
		return err
	})
}

// pods lists the pods in ns that match a label selector.
func (s *scene) pods(ns, label string) []corev1.Pod {
	s.t.Helper()
	l, err := s.kube.CoreV1().Pods(ns).List(s.ctx, metav1.ListOptions{LabelSelector: label})
	if err != nil {
		s.t.Fatal(err)
	}
	return slices.DeleteFunc(l.Items, func(p corev1.Pod) bool { return p.DeletionTimestamp != nil || p.Status.Phase != corev1.PodRunning })
}

// kill sends SIGKILL to a pod's processes, using the command in $KILL (hack/cluster kill). If that is unset, it force-deletes the pod.
func (s *scene) kill(p *corev1.Pod) {
	s.t.Helper()
	if k := os.Getenv("KILL"); k != "" {
		args := append(strings.Fields(k), p.Namespace, p.Name)
		if out, err := exec.CommandContext(s.ctx, args[0], args[1:]...).CombinedOutput(); err != nil {
			s.t.Logf("kill %s: %v: %s", p.Name, err, bytes.TrimSpace(out)) // only log it: the pod may have exited already
		}
		return
	}
	now := int64(0)
	err := s.kube.CoreV1().Pods(p.Namespace).Delete(s.ctx, p.Name, metav1.DeleteOptions{GracePeriodSeconds: &now})
	if client.IgnoreNotFound(err) != nil {
		s.t.Fatal(err)
	}
}

// ask calls a Service of the namespace through the API server.
func (s *scene) ask(verb, service, path string, into any) error {
	b, err := s.callService(verb, service, path, nil)
	if err != nil || into == nil {
		return err
	}
	return json.Unmarshal(b, into)
}
