package e2etest

import (
	"encoding/json"
	"fmt"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/kube/ring"
)

// withTransportEncryption runs f with Knative's transport-encryption set to permissive.
func (s *scene) withTransportEncryption(f func()) {
	s.t.Helper()
	const key = "transport-encryption"
	maps := s.kube.CoreV1().ConfigMaps(system)
	was, err := maps.Get(s.ctx, "config-features", metav1.GetOptions{})
	if err != nil {
		s.t.Fatal(err)
	}
	set := func(mode string) {
		value := "null"
		if mode != "" {
			value = fmt.Sprintf("%q", mode)
		}
		patch := fmt.Appendf(nil, `{"data": {%q: %s}}`, key, value)
		if _, err := maps.Patch(s.ctx, was.Name, types.MergePatchType, patch, metav1.PatchOptions{}); err != nil {
			s.t.Fatal(err)
		}
	}
	set("permissive")
	defer set(was.Data[key])
	f()
}

// A pod created while transport-encryption is on gets a sidecar with TLS. The test detects this with HTTPS steps, which are
// chained inside a pod only if its sidecar has TLS.
func TestHTTPSStepsThatShareAPodAreCalledInIt(t *testing.T) {
	s := newScene(t)
	s.part("end", "collect")
	certificates := ring.Members("a."+s.ns+".svc", "b."+s.ns+".svc")
	key, err := certificates.Make(time.Now())
	if err != nil {
		t.Fatal(err)
	}
	public, err := certificates.Public(key)
	if err != nil {
		t.Fatal(err)
	}
	quoted := func(pem []byte) []byte {
		text, _ := json.Marshal(string(pem)) // marshaling a string cannot fail
		return text
	}
	var containers, services string
	var steps []string
	for i, step := range []string{"a", "b"} {
		containers += fmt.Sprintf(`
      - name: %[1]s
        image: %[2]s
        imagePullPolicy: IfNotPresent
        args: [answer, --name, %[1]s, --listen, ":%[3]d"]
        env: [{name: TLS_KEY, value: %[4]s}]
        ports: [{containerPort: %[3]d}]
        readinessProbe: {httpGet: {scheme: HTTPS, path: /healthz, port: %[3]d}, periodSeconds: 1}
        securityContext: %[5]s`, step, image, 9101+i, quoted(key), bare)
		services += fmt.Sprintf(`
---
apiVersion: v1
kind: Service
metadata: {name: %s}
spec: {selector: {app: together}, ports: [{port: 443, targetPort: %d}]}`, step, 9101+i)
		steps = append(steps, fmt.Sprintf("uri: https://%s.%s.svc\n    CACerts: %s", step, s.ns, quoted(public)))
	}
	s.withTransportEncryption(func() {
		s.apply(`
apiVersion: apps/v1
kind: Deployment
metadata: {name: together}
spec:
  selector: {matchLabels: {app: together}}
  template:
    metadata: {labels: {app: together, sidestep.dev/inject: "true"}}
    spec:
      containers:` + containers + services)
		s.served("a")
		s.served("b")
	})
	f := s.flowOf(sequenceTo("Colocated", patient, steps))
	f.post(rate...)
	colocated := func() {
		t.Helper()
		had := f.hops("flow-kn-sequence-1", "colocated")
		await.For(f.t, "hops within the pod", func() error {
			if n := f.hops("flow-kn-sequence-1", "colocated") - had; n < 200 {
				return fmt.Errorf("there were %d", n)
			}
			return nil
		})
	}
	colocated()
	// Kill the pod only if $KILL can do so in place. Otherwise the pod would be deleted, and its replacement would have no certificate.
	if envOr("KILL", "") != "" {
		f.kill(&f.pods(f.ns, "app=together")[0])
		f.flowing()
		colocated()
	}
	for id, a := range f.stop().Came {
		if a.Way != "ab" {
			t.Errorf("event %s went the way %q, want ab", id, a.Way)
		}
	}
}
