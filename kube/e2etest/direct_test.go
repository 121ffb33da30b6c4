package e2etest

import (
	"errors"
	"fmt"
	"math"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// These identify the gateway of Kourier, which is Knative Serving's ingress in hack/cluster.
const (
	gatewayNamespace = "kourier-system"
	gatewayName      = "3scale-kourier-gateway"
)

// revision adds a revision with the given name to the Knative Service "greet", and sets the traffic split. The revision may scale
// to zero.
func (s *scene) revision(name, traffic string) { s.t.Helper(); s.revisionOf("greet", name, traffic) }

// revisionOf adds a revision to the given Knative Service. Its pods are limited, because Serving would answer the backlog after a kill
// with dozens of pods, and starting those starves a small node.
func (s *scene) revisionOf(service, name, traffic string) {
	s.t.Helper()
	s.apply(fmt.Sprintf(`
apiVersion: serving.knative.dev/v1
kind: Service
metadata: {name: %[5]s}
spec:
  template:
    metadata:
      name: %[5]s-%[1]s
      annotations: {autoscaling.knative.dev/window: 10s, autoscaling.knative.dev/max-scale: "3"}
    spec:
      containers:
      - image: %[2]s
        args: [answer, --name, %[1]s]
        ports: [{containerPort: 8080}]
        securityContext: %[3]s
  traffic: %[4]s
`, name, image, bare, traffic, service))
	s.ready("serving.knative.dev/v1", "Service", service)
}

// withoutGateway removes the ingress gateway until the test ends, so that Knative Services are unreachable by URL.
func (s *scene) withoutGateway() {
	s.t.Helper()
	scale := func(n int) error {
		patch := client.RawPatch(types.MergePatchType, fmt.Appendf(nil, `{"spec": {"replicas": %d}}`, n))
		return s.api.Patch(s.ctx, object("apps/v1", "Deployment", gatewayNamespace, gatewayName), patch)
	}
	s.t.Cleanup(func() {
		if err := scale(1); err != nil {
			s.t.Error(err)
		}
		await.For(s.t, "the gateway to be back", func() error {
			if len(s.pods(gatewayNamespace, "app="+gatewayName)) == 0 {
				return errors.New("no pod runs")
			}
			return nil
		})
	})
	if err := scale(0); err != nil {
		s.t.Fatal(err)
	}
	s.ended(gatewayNamespace, "app="+gatewayName)
}

// toLatest is a traffic spec that sends all requests to the latest revision.
const toLatest = "[{latestRevision: true, percent: 100}]"

// toKnative returns the YAML destination for a Knative Service.
func toKnative(name string) string {
	return "ref: {apiVersion: serving.knative.dev/v1, kind: Service, name: " + name + "}"
}

// atZero waits until a Knative Service has no pod.
func (s *scene) atZero(service string) {
	s.t.Helper()
	await.Within(s.t, 2*guard, service+" to go to zero", func() error {
		if n := len(s.pods(s.ns, "serving.knative.dev/service="+service)); n > 0 {
			return fmt.Errorf("%d pods run", n)
		}
		return nil
	})
}

// A revision that is added under load gets half of the events. Both revisions scale to zero and back, all without the gateway.
func TestKnativeServicesAreCalledWithoutTheGateway(t *testing.T) {
	s := newScene(t)
	s.needsServing()
	s.configure(map[string]any{"dispatch": "knativeServices: unguarded\n"})
	s.part("end", "collect")
	s.revision("a", toLatest)
	f := s.flowOf(sequenceTo("Always", patient, []string{toKnative("greet")}))
	f.post(rate...)
	f.flowing()
	s.revision("b", "[{revisionName: greet-a, percent: 50}, {revisionName: greet-b, percent: 50}]")
	f.flowing()
	f.withoutGateway()
	before := f.paths()
	f.flowing()
	await.For(f.t, "2,000 events", func() error {
		if n := len(f.collected().Came); n < 2000 {
			return fmt.Errorf("%d came", n)
		}
		return nil
	})
	f.stop()
	now := f.paths()
	a, b := float64(now["a"]-before["a"]), float64(now["b"]-before["b"])
	if n := a + b; n < 500 || math.Abs(a-n/2) > 5*math.Sqrt(n)/2 {
		t.Errorf("without the gateway one revision got %v events and the other %v, want half each", a, b)
	}
	f.atZero("greet")
	f.delete("apps/v1", "Deployment", "client")
	began := time.Now()
	f.post(append(rate, "--events", "200")...)
	await.For(f.t, "events that wake them", func() error {
		if n := len(f.collected().Came); n < 200+now["a"]+now["b"] {
			return fmt.Errorf("%d came", n)
		}
		return nil
	})
	t.Logf("200 events for revisions at zero took %v", time.Since(began))
	f.stop()
}

// paths counts the collected events by the path of steps that they took.
func (f *flow) paths() map[string]int {
	paths := make(map[string]int)
	for _, a := range f.collected().Came {
		paths[a.Way]++
	}
	return paths
}
