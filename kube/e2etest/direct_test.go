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

// The gateway of Kourier, Knative Serving's ingress on the cluster of hack/cluster.
const (
	gatewayNamespace = "kourier-system"
	gatewayName      = "3scale-kourier-gateway"
)

// revision makes another revision of the Knative Service "greet", which is called by its name and may
// go to zero, and shares out its requests as traffic says.
func (s *scene) revision(name, traffic string) { s.t.Helper(); s.revisionOf("greet", name, traffic) }

// revisionOf makes one of any Knative Service.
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
      annotations: {autoscaling.knative.dev/window: 10s}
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

// withoutGateway takes the ingress' gateway away until the test ends: by the URLs of Knative Services
// nobody is there.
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
	await.For(s.t, "the gateway to end", func() error {
		if n := len(s.pods(gatewayNamespace, "app="+gatewayName)); n > 0 {
			return fmt.Errorf("%d pods run", n)
		}
		return nil
	})
}

// toLatest is the traffic of a Service whose latest revision gets all requests.
const toLatest = "[{latestRevision: true, percent: 100}]"

// toKnative is a step that is a Knative Service.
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

// A revision that comes while events flow gets half of them, both go to zero and come back, and no
// event needs the gateway.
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
	before := f.ways()
	f.flowing()
	await.For(f.t, "2,000 events", func() error {
		if n := len(f.collected().Came); n < 2000 {
			return fmt.Errorf("%d came", n)
		}
		return nil
	})
	f.stop()
	now := f.ways()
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

// ways are how many events came to the end by each way.
func (f *flow) ways() map[string]int {
	ways := make(map[string]int)
	for _, a := range f.collected().Came {
		ways[a.Way]++
	}
	return ways
}
