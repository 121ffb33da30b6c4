package tunnel

import (
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/tools/portforward"
	"k8s.io/streaming/pkg/httpstream"
	"k8s.io/streaming/pkg/httpstream/spdy"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/admin/command"
)

// apiServer is a fake API server that supports port forwarding to two pods.
type apiServer struct {
	t      *testing.T
	admin  string // address of the pods' admin server
	broken string // the pod whose port nobody listens on
	mu     sync.Mutex
	asked  []string
	paused string // pause annotation of the channel shop/orders
	others int    // number of patches that fail with a conflict
	// certificates makes the server also accept users who have a client certificate.
	certificates bool
}

func (s *apiServer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	s.asked = append(s.asked, r.Method+" "+r.URL.Path)
	s.mu.Unlock()
	const pods = "/api/v1/namespaces/knative-eventing/pods"
	switch name, isPod := strings.CutPrefix(r.URL.Path, pods+"/"); {
	case r.Header.Get("Authorization") != "Bearer users-own" && !s.certificates:
		w.WriteHeader(http.StatusUnauthorized)
		io.WriteString(w, `{"kind":"Status","message":"Unauthorized"}`)
	case isPod:
		s.forward(w, r, strings.TrimSuffix(name, "/portforward"))
	case r.URL.Path == pods && r.URL.Query().Get("labelSelector") == dispatchers:
		var list corev1.PodList
		for _, name := range []string{"one", "two"} {
			p := corev1.Pod{Status: corev1.PodStatus{Phase: corev1.PodRunning}}
			p.Namespace, p.Name = "knative-eventing", name
			p.Spec.Containers = []corev1.Container{{Ports: []corev1.ContainerPort{{Name: adminPort, ContainerPort: 9191}}}}
			list.Items = append(list.Items, p)
		}
		json.NewEncoder(w).Encode(&list)
	case r.URL.Path == "/apis/messaging.sidestep.dev/v1alpha1/namespaces/shop/sidestepchannels/orders":
		s.orders(w, r)
	case strings.HasSuffix(r.URL.Path, "/serviceaccounts/viewer/token"):
		io.WriteString(w, `{"status":{"token":"made"}}`)
	default:
		w.WriteHeader(http.StatusForbidden)
		fmt.Fprintf(w, `{"kind":"Status","message":"User \"system:serviceaccount:shop:jane\": you may not %s %s"}`, r.Method, r.URL.Path)
	}
}

// orders serves a SidestepChannel with two subscriptions.
func (s *apiServer) orders(w http.ResponseWriter, r *http.Request) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if r.Method == http.MethodPatch {
		var patch struct {
			Metadata struct {
				ResourceVersion string
				Annotations     map[string]*string
			}
		}
		if err := json.NewDecoder(r.Body).Decode(&patch); err != nil || r.Header.Get("Content-Type") != "application/merge-patch+json" {
			s.t.Errorf("patch: %v, %s", err, r.Header.Get("Content-Type"))
		}
		if patch.Metadata.ResourceVersion != fmt.Sprint(s.others) {
			s.t.Errorf("changed is version %q, want %d", patch.Metadata.ResourceVersion, s.others)
		}
		if s.others > 0 {
			s.others--
			w.WriteHeader(http.StatusConflict)
			io.WriteString(w, `{"kind":"Status","message":"the object has been modified"}`)
			return
		}
		s.paused = ""
		if says := patch.Metadata.Annotations[adminapi.PausedAnnotation]; says != nil {
			s.paused = *says
		}
	}
	fmt.Fprintf(w, `{"metadata":{"resourceVersion":"%d","annotations":{%q:%q}},"spec":{"subscribers":[{"name":"a"},{"name":"b"}]}}`,
		s.others, adminapi.PausedAnnotation, s.paused)
}

// forward serves a port-forward request over SPDY, as a node would.
func (s *apiServer) forward(w http.ResponseWriter, r *http.Request, pod string) {
	if _, err := httpstream.Handshake(r, w, []string{portforward.PortForwardProtocolV1Name}); err != nil {
		return // reject the WebSocket attempt, so that the client falls back to SPDY
	}
	problems := make(map[string]httpstream.Stream)
	conn := spdy.NewResponseUpgrader().UpgradeResponse(w, r, func(stream httpstream.Stream, sent <-chan struct{}) error {
		id := stream.Headers().Get(corev1.PortForwardRequestIDHeader)
		if stream.Headers().Get(corev1.StreamType) == corev1.StreamTypeError {
			problems[id] = stream
			return nil
		}
		go func() {
			<-sent
			defer problems[id].Close()
			defer stream.Close()
			if port := stream.Headers().Get(corev1.PortHeader); pod == s.broken || port != "9191" {
				fmt.Fprintf(problems[id], "error forwarding port %s to pod 38b3, uid : dial tcp4 127.0.0.1:%[1]s: connect: connection refused", port)
				return
			}
			to, err := net.Dial("tcp", s.admin)
			if err != nil {
				s.t.Error(err)
				return
			}
			defer to.Close()
			go io.Copy(to, stream)
			io.Copy(stream, to)
		}()
		return nil
	})
	if conn != nil {
		<-conn.CloseChan()
	}
}

// steps starts an admin server that reports one step, and only to requests with the given token.
func steps(t *testing.T, token string) string {
	t.Helper()
	admin := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != "Bearer "+token {
			http.Error(w, "who are you?", http.StatusUnauthorized)
			return
		}
		json.NewEncoder(w).Encode(adminapi.Step{Channel: "shop/orders", Lag: 3})
	}))
	t.Cleanup(admin.Close)
	return admin.Listener.Addr().String()
}

func kubeconfig(t *testing.T, server, user string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "config")
	text := fmt.Sprintf(`{"apiVersion":"v1","kind":"Config","current-context":"c",
"contexts":[{"name":"c","context":{"cluster":"c","user":"u","namespace":"shop"}}],
"clusters":[{"name":"c","cluster":{"server":%q,"insecure-skip-tls-verify":true}}],"users":[{"name":"u","user":%s}]}`, server, user)
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

const system = "knative-eventing"

func TestAllDispatchersAreAskedWithTheUsersToken(t *testing.T) {
	t.Parallel()
	api := &apiServer{t: t, admin: steps(t, "users-own")}
	server := httptest.NewTLSServer(api)
	t.Cleanup(server.Close)
	f, err := command.Connect(Connect)(t.Context(), command.Cluster{
		Kubeconfig: kubeconfig(t, server.URL, `{"token":"users-own"}`), System: system,
	})
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if f.Namespace != "shop" || len(f.Dispatchers) != 2 {
		t.Fatalf("reached %+v", f)
	}
	for range 2 { // the second round reuses the tunnel
		for _, d := range f.Dispatchers {
			all, err := d.Flows(t.Context(), adminapi.Choice{})
			if err != nil || len(all) != 1 || all[0].Lag != 3 {
				t.Errorf("%s: %+v, %v", d.Name, all, err)
			}
		}
	}
}

func TestStepsArePausedByTheirChannel(t *testing.T) {
	t.Parallel()
	api := &apiServer{t: t, others: 2}
	server := httptest.NewTLSServer(api)
	t.Cleanup(server.Close)
	f, err := Connect(t.Context(), command.Cluster{Kubeconfig: kubeconfig(t, server.URL, `{"token":"users-own"}`), System: system})
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	step := func(name string) adminapi.Step {
		return adminapi.Step{Channel: "shop/orders", Subscription: "shop/" + name}
	}
	for _, tt := range []struct {
		steps  []adminapi.Step
		paused bool
		want   string
	}{
		{[]adminapi.Step{step("b")}, true, "b"},
		{[]adminapi.Step{step("a"), step("b")}, true, "a,b"},
		{[]adminapi.Step{step("b")}, false, "a"},
		{[]adminapi.Step{step("a")}, false, ""},
	} {
		if err := f.Pause(t.Context(), tt.steps, tt.paused); err != nil || api.paused != tt.want {
			t.Errorf("%+v %t: the channel says %q, %v; want %q", tt.steps, tt.paused, api.paused, err, tt.want)
		}
	}
	err = f.Pause(t.Context(), []adminapi.Step{{Channel: "bank/safe", Subscription: "bank/a"}}, true)
	if err == nil || !strings.Contains(err.Error(), "you may not GET") || !strings.Contains(err.Error(), "ClusterRole edit") {
		t.Errorf("another's channel: %v", err)
	}
}

func TestWhatANodeSaysIsToldToTheUser(t *testing.T) {
	t.Parallel()
	api := &apiServer{t: t, admin: steps(t, "made"), broken: "two"}
	server := httptest.NewTLSServer(api)
	t.Cleanup(server.Close)
	f, err := Connect(t.Context(), command.Cluster{
		Kubeconfig: kubeconfig(t, server.URL, `{"token":"users-own"}`), System: system, All: true, ServiceAccount: "viewer",
	})
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if f.Namespace != "" {
		t.Errorf("all namespaces are asked about as %q", f.Namespace)
	}
	if all, err := f.Dispatchers[0].Flows(t.Context(), adminapi.Choice{}); err != nil || len(all) != 1 {
		t.Errorf("as the ServiceAccount: %+v, %v", all, err)
	}
	if _, err := f.Dispatchers[1].Flows(t.Context(), adminapi.Choice{}); err == nil || !strings.Contains(err.Error(), "pod two does not answer at port 9191: it is starting") {
		t.Errorf("got %v", err)
	}
}

// Dispatchers accept only tokens, so a user with a client certificate must name a ServiceAccount. Later commands remember it.
func TestAServiceAccountIsNamedOnce(t *testing.T) {
	t.Setenv("XDG_CONFIG_HOME", t.TempDir())
	t.Setenv("HOME", t.TempDir())
	t.Setenv("AppData", t.TempDir())
	api := &apiServer{t: t, admin: steps(t, "made"), certificates: true}
	server := httptest.NewTLSServer(api)
	t.Cleanup(server.Close)
	file := kubeconfig(t, server.URL, `{}`)
	for _, tt := range []struct{ namespace, account, want string }{
		{"", "", "--service-account NAME"},
		{"", "another", "you may not"},
		{"", "", "--service-account NAME"},
		{"", "viewer", ""},
		{"", "", ""},
		{"bank", "", "--service-account NAME"},
	} {
		f, err := Connect(t.Context(), command.Cluster{Kubeconfig: file, System: system, Namespace: tt.namespace, ServiceAccount: tt.account})
		if err != nil {
			if tt.want == "" || !strings.Contains(err.Error(), tt.want) {
				t.Errorf("%+v: %v", tt, err)
			}
			continue
		}
		if all, err := f.Dispatchers[0].Flows(t.Context(), adminapi.Choice{}); tt.want != "" || err != nil || len(all) != 1 {
			t.Errorf("%+v: %+v, %v", tt, all, err)
		}
		f.Close()
	}
}

func TestWhoCannotGetInIsToldWhy(t *testing.T) {
	t.Setenv("XDG_CONFIG_HOME", t.TempDir())
	server := httptest.NewTLSServer(&apiServer{t: t})
	t.Cleanup(server.Close)
	for _, tt := range []struct {
		user   string
		system string
		want   string
	}{
		{`{}`, system, "--service-account NAME"},
		{`{"token":"another"}`, system, "Unauthorized"},
		{`{"token":"users-own"}`, "elsewhere", "you may not GET /api/v1/namespaces/elsewhere/pods"},
		{`{"token":"users-own"}`, "elsewhere", "kubectl -n elsewhere create rolebinding NAME --role=sidestep-command --serviceaccount=shop:jane"},
	} {
		_, err := Connect(t.Context(), command.Cluster{Kubeconfig: kubeconfig(t, server.URL, tt.user), System: tt.system})
		if err == nil || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s in %s: %v, want %q", tt.user, tt.system, err, tt.want)
		}
	}
	if _, err := Connect(t.Context(), command.Cluster{Kubeconfig: "/nowhere"}); err == nil || !strings.Contains(err.Error(), "--kubeconfig") {
		t.Errorf("without a kubeconfig: %v", err)
	}
}
