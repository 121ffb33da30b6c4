package e2etest

import (
	"encoding/json"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// ordinary applies a Knative Service with environment, probes and a volume. It needs 3 s to start, and adds the given mark to an
// event's path.
func (s *scene) ordinary(name, mark string) {
	s.t.Helper()
	s.apply(fmt.Sprintf(`
apiVersion: serving.knative.dev/v1
kind: Service
metadata: {name: %s}
spec:
  template:
    metadata: {annotations: {autoscaling.knative.dev/window: 10s, autoscaling.knative.dev/max-scale: "1"}}
    spec:
      volumes: [{name: scratch, emptyDir: {}}]
      containers:
      - image: %s
        args: [answer, --name, $(MARK), --start, 3s]
        env: [{name: MARK, value: %s}]
        readinessProbe: {httpGet: {path: /healthz}}
        livenessProbe: {httpGet: {path: /healthz}, initialDelaySeconds: 10}
        volumeMounts: [{name: scratch, mountPath: /scratch}]
        securityContext: %s
`, name, image, mark, bare))
}

// median returns the median end-to-end latency of at least n new events. It ignores the events that were already collected.
func (f *flow) median(before collected, n int) time.Duration {
	f.t.Helper()
	var took []time.Duration
	await.For(f.t, "events to measure", func() bool {
		time.Sleep(2 * time.Second) // more frequent polling would disturb the measurement
		took = nil
		for id, a := range f.collected().Came {
			if before.Came[id].Times == 0 {
				took = append(took, a.Took)
			}
		}
		return len(took) >= n
	})
	slices.Sort(took)
	return took[len(took)/2]
}

// fromZero ends the load, and times one event once a Knative Service has no pod.
func (f *flow) fromZero(service string) time.Duration {
	f.t.Helper()
	before := f.stop()
	f.atZero(service)
	f.post("--events", "1", "--every", "3s")
	return f.median(before, 1)
}

func TestColocate_FiveKnativeServicesBecomeOneAndFiveAgain(t *testing.T) {
	s := newScene(t)
	s.needsServing()
	const serving, merged, delivery = "serving.knative.dev/v1", "colocated-flow", "{retry: 20, backoffPolicy: linear, backoffDelay: PT0.5S, timeout: PT60S}"
	program := plugin(t)
	s.apply(`
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: reader}
subjects: [{kind: ServiceAccount, name: default}]
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: view}`)
	sidestep := func(args ...string) string {
		c := exec.CommandContext(s.ctx, program, append(args, "-n", s.ns, "--service-account", "default")...)
		c.Stderr = t.Output()
		out, err := c.Output()
		if err != nil {
			t.Fatal(args, err)
		}
		return string(out)
	}
	steps := []string{"a", "b", "c", "d", "e"}
	var own, byHand []string
	for _, step := range steps {
		s.ordinary(step, step)
		own, byHand = append(own, toKnative(step)), append(byHand, fmt.Sprintf("uri: http://by-hand.%s.svc.cluster.local/%s", s.ns, step))
	}
	s.part("end", "collect")
	f := s.flowOf(sequenceTo("Always", delivery, own))
	warm := func() time.Duration { f.median(f.collected(), 100); return f.median(f.collected(), 300) }
	colocate := func() {
		s.apply(sidestep("colocate", "flow"))
		s.ready(serving, "Service", merged)
		for _, step := range steps {
			s.atZero(step)
		}
	}
	f.post("--every", "50ms")
	five := warm()
	var advice struct{ BetweenNs, NetworkNs, ProxiesNs time.Duration }
	if err := json.Unmarshal([]byte(sidestep("advise", "flow", "-o", "json")), &advice); err != nil {
		t.Fatal(err)
	}
	colocate()
	one := warm()
	t.Logf("five Services take %v, and one %v: a gain of %v, where advise has promised %v", five, one, five-one, advice.BetweenNs+advice.NetworkNs+advice.ProxiesNs)
	cold := f.fromZero(merged)
	if woken := s.pods(s.ns, "serving.knative.dev/service in (a,b,c,d,e)"); len(woken) > 0 {
		t.Errorf("%s was woken", woken[0].Name)
	}

	f.post("--every", "50ms")
	s.ordinary("c", "C")
	await.For(t, "the new code, and to be told", func() bool {
		told, err := s.kube.CoreV1().Events(s.ns).List(s.ctx, metav1.ListOptions{FieldSelector: "reason=StandInUnused"})
		return err == nil && len(told.Items) > 0 && f.came("abCde") == nil && strings.Contains(sidestep("flows"), merged+" is not used")
	})
	f.flowing()
	old := f.paths()["abcde"]
	colocate()
	s.delete(serving, "Service", merged)
	f.median(f.collected(), 200)
	if now := f.paths(); now["abcde"] != old || len(now) != 2 {
		t.Errorf("events went the ways %v; want abCde for all but %d", now, old)
	}

	s.packed("by-hand", 0, steps...)
	s.flowOf(sequenceTo("Always", delivery, byHand))
	s.atZero("a")
	hand := warm()
	t.Logf("warm: %v, and %v through the Service written by hand: %.2f times", one, hand, one.Seconds()/hand.Seconds())
	s.flowOf(sequenceTo("Always", delivery, append(own[:1], byHand[1:]...)))
	start := f.fromZero("a")
	t.Logf("from zero: %v, and %v where one step has to start: %.2f times", cold, start, cold.Seconds()/start.Seconds())
}
