package e2etest

import (
	"encoding/json"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// together starts pods that contain the steps a and b and an injected sidecar. Each step has its own Service.
func (s *scene) together(replicas int) { s.t.Helper(); s.slowTogether(replicas, 0) }

// slowTogether is like together, but step b takes the given time to respond.
func (s *scene) slowTogether(replicas int, takes time.Duration) {
	s.t.Helper()
	containers, services := "", ""
	for i, step := range []string{"a", "b"} {
		port := 9101 + i
		containers += fmt.Sprintf(`
      - name: %[1]s
        image: %[2]s
        imagePullPolicy: IfNotPresent
        args: [answer, --name, %[1]s, --listen, ":%[3]d", --delay, %[4]s]
        ports: [{containerPort: %[3]d}]
        readinessProbe: {httpGet: {path: /healthz, port: %[3]d}, periodSeconds: 1}
        securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
`, step, image, port, time.Duration(i)*takes)
		services += fmt.Sprintf(`
---
apiVersion: v1
kind: Service
metadata: {name: %s}
spec:
  selector: {app: together}
  ports: [{port: 80, targetPort: %d}]
`, step, port)
	}
	s.apply(fmt.Sprintf(`
apiVersion: apps/v1
kind: Deployment
metadata: {name: together, labels: {app: together}}
spec:
  replicas: %d
  selector: {matchLabels: {app: together}}
  template:
    metadata:
      labels: {app: together, sidestep.dev/inject: "true"}
      annotations: {sidestep.dev/ports: "9101,9102"}
    spec:
      automountServiceAccountToken: false
      securityContext: {runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}
      containers:%s%s`, replicas, containers, services))
	s.served("a")
	s.served("b")
	s.awaitSidecarInMesh()
}

// calls returns how many times each event was sent to a step in a pod.
func (s *scene) calls(pod string, port int) (times map[string]int, err error) {
	b, err := s.callPod("GET", pod, port, "report", nil)
	if err != nil {
		return nil, err
	}
	return times, json.Unmarshal(b, &times)
}

// hops sums sidestep_hops_total for the given channel and travel labels over all running dispatchers.
func (s *scene) hops(channel, travel string) (n int) {
	s.t.Helper()
	line := regexp.MustCompile(`(?m)^sidestep_hops_total\{([^}]*)\} (\d+)`)
	for _, text := range s.metrics() {
		for _, m := range line.FindAllStringSubmatch(text, -1) {
			if strings.Contains(m[1], fmt.Sprintf("namespace=%q", s.ns)) && strings.Contains(m[1], fmt.Sprintf("channel=%q", channel)) &&
				strings.Contains(m[1], fmt.Sprintf("travel=%q", travel)) {
				v, err := strconv.Atoi(m[2])
				if err != nil {
					s.t.Fatal(err)
				}
				n += v
			}
		}
	}
	return n
}

// metrics scrapes each running dispatcher.
func (s *scene) metrics() (all []string) {
	s.t.Helper()
	for _, p := range s.pods(system, dispatchers) {
		b, err := s.kube.CoreV1().RESTClient().Get().Namespace(system).Resource("pods").Name(p.Name + ":9090").
			SubResource("proxy").Suffix("metrics").DoRaw(s.ctx)
		if err != nil {
			s.t.Logf("metrics of %s: %v", p.Name, err) // the pod may have just terminated
			continue
		}
		all = append(all, string(b))
	}
	return all
}

// Two Services select the same pods, which have a sidecar, so events pass from step to step inside the pod. No event is lost when
// pods and dispatchers are killed.
func TestStepsThatShareAPodAreCalledInIt(t *testing.T) {
	s := newScene(t)
	s.part("end", "collect")
	s.together(2)
	f := s.flow("Colocated", "a", "b")
	f.post(rate...)
	await.For(f.t, "hops within a pod", func() error {
		if n := f.hops("flow-kn-sequence-1", "colocated"); n < 10 {
			return fmt.Errorf("there were %d", n)
		}
		return nil
	})
	for _, v := range []struct{ ns, label string }{{f.ns, "app=together"}, {system, dispatchers}, {f.ns, "app=together"}} {
		pods := f.pods(v.ns, v.label)
		if len(pods) == 0 {
			t.Fatalf("no pod runs of %s", v.label)
		}
		t.Logf("kill %s", pods[0].Name)
		f.kill(&pods[0])
		f.flowing()
	}
	for id, a := range f.stop().Came {
		if a.Way != "ab" {
			t.Errorf("event %s went the way %q, want ab", id, a.Way)
		}
	}
}
