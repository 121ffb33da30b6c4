package e2etest

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"net/http"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/tools/portforward"
	"k8s.io/client-go/transport/spdy"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// findMesh detects whether Sidestep runs in Istio (see docs/administration/security.md). If so, the test's pods join the mesh too.
func (s *scene) findMesh() {
	d, err := s.kube.AppsV1().Deployments(system).Get(s.ctx, "sidestep-dispatcher", metav1.GetOptions{})
	s.meshed = err == nil && d.Spec.Template.Labels["sidecar.istio.io/inject"] == "true"
}

func (s *scene) namespaceLabels() map[string]string {
	if s.meshed { // allow privileged pods, because Istio's init container needs NET_ADMIN without the CNI plugin
		return map[string]string{"pod-security.kubernetes.io/enforce": "privileged", "istio-injection": "enabled"}
	}
	return map[string]string{"pod-security.kubernetes.io/enforce": "restricted"}
}

const strictTLS = `
apiVersion: security.istio.io/v1
kind: PeerAuthentication
metadata: {name: default}
spec: {mtls: {mode: STRICT}}
`

// needsNoMesh skips a test under Istio.
func (s *scene) needsNoMesh(why string) {
	s.t.Helper()
	if s.meshed {
		s.t.Skip("not under Istio: " + why)
	}
}

// callPod sends a request to a pod in the namespace, and returns the body of a 2xx response. In a mesh it uses port forwarding,
// because STRICT mTLS rejects the API server's proxy.
func (s *scene) callPod(verb, pod string, port int, path string, body []byte) ([]byte, error) {
	api := s.kube.CoreV1().RESTClient()
	if !s.meshed {
		return api.Verb(verb).Namespace(s.ns).Resource("pods").Name(fmt.Sprintf("%s:%d", pod, port)).SubResource("proxy").Suffix(path).
			Body(body).DoRaw(s.ctx)
	}
	transport, upgrader, err := spdy.RoundTripperFor(s.conf)
	if err != nil {
		return nil, err
	}
	at := api.Post().Namespace(s.ns).Resource("pods").Name(pod).SubResource("portforward").URL()
	stop, ready, ended := make(chan struct{}), make(chan struct{}), make(chan error, 1)
	defer close(stop)
	forwarder, err := portforward.NewOnAddresses(spdy.NewDialer(upgrader, &http.Client{Transport: transport}, http.MethodPost, at),
		[]string{"127.0.0.1"}, []string{fmt.Sprint("0:", port)}, stop, ready, io.Discard, io.Discard)
	if err != nil {
		return nil, err
	}
	go func() { ended <- forwarder.ForwardPorts() }()
	select {
	case err := <-ended:
		return nil, cmp.Or(err, errors.New("the forwarding has ended"))
	case <-ready:
	}
	ports, err := forwarder.GetPorts()
	if err != nil {
		return nil, err
	}
	return s.request(verb, fmt.Sprintf("http://127.0.0.1:%d/%s", ports[0].Local, path), body)
}

func (s *scene) request(verb, url string, body []byte) ([]byte, error) {
	r, err := http.NewRequestWithContext(s.ctx, verb, url, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	r.Close = true
	res, err := (&http.Client{Timeout: guard}).Do(r)
	if err != nil {
		return nil, err
	}
	defer res.Body.Close()
	b, err := io.ReadAll(res.Body)
	if res.StatusCode/100 != 2 {
		return nil, fmt.Errorf("%s: %.200s", res.Status, b)
	}
	return b, err
}

// callService is callPod for any ready pod of a Service with one port.
func (s *scene) callService(verb, service, path string, body []byte) ([]byte, error) {
	if !s.meshed {
		return s.kube.CoreV1().RESTClient().Verb(verb).Namespace(s.ns).Resource("services").Name(service + ":80").SubResource("proxy").
			Suffix(path).Body(body).DoRaw(s.ctx)
	}
	l, err := s.kube.DiscoveryV1().EndpointSlices(s.ns).List(s.ctx, metav1.ListOptions{LabelSelector: "kubernetes.io/service-name=" + service})
	if err != nil {
		return nil, err
	}
	for _, slice := range l.Items {
		for _, e := range slice.Endpoints {
			if e.Conditions.Ready != nil && *e.Conditions.Ready {
				return s.callPod(verb, e.TargetRef.Name, int(*slice.Ports[0].Port), path, body)
			}
		}
	}
	return nil, fmt.Errorf("no pod of %s is ready", service)
}

// awaitSidecarInMesh waits until Istio has discovered a new pod's Sidestep sidecar, and each dispatcher has connected to it.
func (s *scene) awaitSidecarInMesh() {
	s.t.Helper()
	if s.meshed {
		s.served("sidestep-sidecars")
		time.Sleep(15 * time.Second) // sleep, since there is nothing to poll; dispatchers try to connect at least every 5 s
	}
}

// The step runs longer than the dispatcher's heartbeat timeout, so heartbeats must get through Istio's proxy.
func TestALongStepInAPodRunsOnceUnderIstio(t *testing.T) {
	s := newScene(t)
	if !s.meshed {
		t.Skip(`needs Sidestep in Istio: run "MESH=istio hack/e2e"`)
	}
	s.part("end", "collect")
	s.slowTogether(1, 50*time.Second)
	pod := s.pods(s.ns, "app=together")[0].Name
	f := s.flowOf(sequenceTo("Colocated", "{retry: 3, timeout: PT120S}", []string{
		"ref: {apiVersion: v1, kind: Service, name: a}", "ref: {apiVersion: v1, kind: Service, name: b}",
	}))
	f.post("--events", "1")
	await.For(t, "the event to come", func() bool { return len(f.collected().Came) == 1 })
	for port := 9101; port <= 9102; port++ {
		times, err := s.calls(pod, port)
		if err != nil || len(times) != 1 {
			t.Fatalf("the step at port %d got %v, error %v", port, times, err)
		}
		for id, n := range times {
			if n != 1 {
				t.Errorf("the step at port %d got event %s %d times", port, id, n)
			}
		}
	}
	if n := f.hops("flow-kn-sequence-1", "colocated"); n != 2 {
		t.Errorf("%d hops of an event that came within the pod, want 2: to the second step, and its reply", n)
	}
}
