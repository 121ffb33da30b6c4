package e2etest

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// Waking relies on behaviour that Serving does not document, so this test must pass on each release of it.
func TestWaking_StartsOnePodThatSeesNothingAndSleepsAgain(t *testing.T) {
	s := newScene(t)
	s.needsServing()
	s.part("end", "collect")
	s.part("first", "refuse") // no event gets further, so only waking can start the other steps
	to := []string{"ref: {apiVersion: v1, kind: Service, name: first}"}
	steps := map[string]string{"direct": "", "gateway": `sidestep.dev/direct: "false"`, "never": `sidestep.dev/wake: "false"`}
	for name, annotation := range steps {
		s.apply(fmt.Sprintf(`
apiVersion: serving.knative.dev/v1
kind: Service
metadata: {name: %s, annotations: {%s}}
spec:
  template:
    metadata: # at the default of 70 %%, a single request of any kind may start two pods
      annotations: {autoscaling.knative.dev/window: 30s, autoscaling.knative.dev/target-utilization-percentage: "100"}
    spec:
      containerConcurrency: 1
      containers: [{image: %q, args: [answer], securityContext: %s}]
`, name, annotation, image, bare))
		to = append(to, toKnative(name))
	}
	f := s.flowOf(sequenceTo("Always", patient, to))
	for name := range steps {
		s.atZero(name)
	}
	f.post("--events", "1")
	for _, name := range []string{"direct", "gateway"} {
		var seen work
		await.For(t, name+" to be woken", func() error {
			pods := s.pods(s.ns, "serving.knative.dev/service="+name)
			if len(pods) == 0 {
				return errors.New("it has no pod")
			}
			b, err := s.callPod("GET", pods[0].Name, 8080, "work", nil)
			return errors.Join(err, json.Unmarshal(b, &seen))
		})
		if seen.Calls > 0 {
			t.Errorf("%s has seen %d requests", name, seen.Calls)
		}
		// A waking that meets a running pod must end at its queue-proxy.
		pod := s.pods(s.ns, "serving.knative.dev/service="+name)[0].Name
		await.For(t, "queue-proxy to answer a waking itself", func() error {
			said, err := s.kube.CoreV1().RESTClient().Verb("OPTIONS").Namespace(s.ns).Resource("pods").Name(pod+":8012").SubResource("proxy").
				Suffix("wake").SetHeader("User-Agent", "Knative-Activator-Probe").DoRaw(s.ctx)
			if !strings.Contains(string(said), "probe") {
				return errors.Join(fmt.Errorf("got %q", said), err)
			}
			return nil
		})
	}
	started := map[string]bool{}
	await.Within(t, 2*guard, "all steps to go to zero again", func() error {
		pods := s.pods(s.ns, "serving.knative.dev/service")
		for i := range pods {
			started[pods[i].Name] = true
		}
		if len(pods) > 0 {
			return fmt.Errorf("%d pods run", len(pods))
		}
		return nil
	})
	if len(started) != 2 {
		t.Errorf("got the pods %v, want one of direct and one of gateway", started)
	}
}
