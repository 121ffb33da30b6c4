package e2etest

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// longChain returns how long the test's three steps take in total: $SIDESTEP_CHAIN, or 3.5 minutes, far beyond the 30 s heartbeat
// timeout of ordinary pods. The maximum is nine minutes, one less than Knative Serving allows for a request.
func longChain(t *testing.T) time.Duration {
	t.Helper()
	d, err := time.ParseDuration(envOr("SIDESTEP_CHAIN", "3m30s"))
	if err != nil || d < 3*time.Second || d > 9*time.Minute {
		t.Fatalf("SIDESTEP_CHAIN is %q, want 3s to 9m", os.Getenv("SIDESTEP_CHAIN"))
	}
	return d
}

// bare is a container securityContext that meets the "restricted" Pod Security Standard.
const bare = "{runAsNonRoot: true, allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}, seccompProfile: {type: RuntimeDefault}}"

// needsServing skips a test where Knative Serving is not installed.
func (s *scene) needsServing() {
	s.t.Helper()
	s.needsNoMesh("Kourier and the activator are outside the mesh")
	err := s.api.Get(s.ctx, client.ObjectKey{Namespace: s.ns, Name: "any"}, object("serving.knative.dev/v1", "Service", "", ""))
	if meta.IsNoMatchError(err) {
		s.t.Skip(`needs Knative Serving: run "hack/cluster serving"`)
	}
}

// packed starts a Knative Service with one container per step, and a sidecar that owns the serving port. Each step takes the
// given time, and the Service's timeout is one minute more than their sum.
func (s *scene) packed(name string, takes time.Duration, steps ...string) {
	s.t.Helper()
	var ports, flags, containers strings.Builder
	for i, step := range steps {
		port := 9101 + i
		fmt.Fprintf(&ports, "%s=%d,", step, port)
		fmt.Fprintf(&flags, "--step=%s=%d, ", step, port)
		fmt.Fprintf(&containers, `
      - name: %[1]s
        image: %[2]s
        args: [answer, --name, %[1]s, --delay, %[3]v, --listen, ":%[4]d"]
        securityContext: %[5]s`, step, image, takes, port, bare)
	}
	s.apply(fmt.Sprintf(`
apiVersion: v1
kind: ConfigMap
metadata: {name: sidestep-trust}
---
apiVersion: serving.knative.dev/v1
kind: Service
metadata:
  name: %[1]s
  annotations: {sidestep.dev/steps: "%[3]s"}
spec:
  template:
    metadata: {annotations: {autoscaling.knative.dev/min-scale: "1"}}
    spec:
      timeoutSeconds: %[8]d
      containers:
      - name: sidestep
        image: %[6]s
        args: [--listen=:9300, %[4]s--pod-uid=%[2]s/%[1]s, --namespace=%[2]s, --trust-keys=/sidestep/trust/keys.pem, --await-keys]
        ports: [{containerPort: 9300}]
        readinessProbe: {httpGet: {path: /.sidestep/readyz, port: 9300}}
        volumeMounts: [{name: trust, mountPath: /sidestep/trust}]
        securityContext: %[7]s%[5]s
      volumes: [{name: trust, configMap: {name: sidestep-trust, optional: true}}]
`, name, s.ns, strings.TrimSuffix(ports.String(), ","), flags.String(), containers.String(),
		envOr("SIDECAR_IMAGE", "registry.local/sidestep/sidecar:dev"), bare, int((time.Duration(len(steps))*takes + time.Minute).Seconds())))
	s.ready("serving.knative.dev/v1", "Service", name)
}

// A sidecar sends heartbeats while it runs a chain of steps, but Knative's queue-proxy forwards at most one. The chain must still
// be able to run for the Service's full timeout without any step being repeated.
func TestALongChainInAKnativeServiceRunsEachStepOnce(t *testing.T) {
	s := newScene(t)
	s.needsServing()
	takes := longChain(t)
	// Postpone checkpoints, because one would end the chain after its first step.
	s.configure(map[string]any{"dispatch": "checkpointAfter: 10m\n"})
	s.part("end", "collect")
	steps := []string{"a", "b", "c"}
	slow := takes / time.Duration(len(steps))
	s.packed("pictures", slow, steps...)
	to := make([]string, len(steps))
	for i, step := range steps {
		to[i] = fmt.Sprintf("uri: http://pictures.%s.svc.cluster.local/%s", s.ns, step)
	}
	delivery := fmt.Sprintf("{retry: 3, backoffPolicy: linear, backoffDelay: PT0.5S, timeout: PT%dS}", int((slow + time.Minute).Seconds()))
	f := s.flowOf(sequenceTo("Colocated", delivery, to))
	// Send more events than there are dispatchers, so that some run as a chain inside the pod. Each dispatcher's first event does
	// not, because the dispatcher has yet to connect to the sidecar.
	const events = 8
	f.post("--every", "5s", "--events", fmt.Sprint(events))
	await.Within(f.t, 2*takes+guard, "all events at the end", func() error {
		if n := len(f.collected().Came); n < events {
			return fmt.Errorf("%d came", n)
		}
		return nil
	})
	for id, a := range f.stop().Came {
		if a.Way != "abc" || a.Times != 1 {
			t.Errorf("event %s came %d times, the last one by %q; want once by abc", id, a.Times, a.Way)
		}
	}
	for _, channel := range []string{"flow-kn-sequence-1", "flow-kn-sequence-2"} {
		if f.hops(channel, "colocated") == 0 {
			t.Errorf("no event went into %s within the Knative Service", channel)
		}
	}
	pods := s.pods(s.ns, "serving.knative.dev/service=pictures")
	if len(pods) != 1 {
		t.Fatalf("%d pods run, want the one", len(pods))
	}
	for i, step := range steps {
		times, err := s.calls(pods[0].Name, 9101+i)
		if err == nil && len(times) != events {
			err = errors.New("other events than were posted")
		}
		if err != nil {
			t.Errorf("step %s: %v: %v", step, err, times)
		}
		for id, n := range times {
			if n != 1 {
				t.Errorf("step %s was called %d times for event %s", step, n, id)
			}
		}
	}
}
