package e2etest

import (
	"bufio"
	"bytes"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/controller-runtime/pkg/client"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// attempt describes a request that a test pod ("actor try") sends on the test's behalf. outcome is its result.
type attempt struct {
	Method   string            `json:"method,omitempty"`
	URL      string            `json:"url"`
	Header   map[string]string `json:"header,omitempty"`
	Body     string            `json:"body,omitempty"`
	CA       string            `json:"ca,omitempty"`
	User     string            `json:"user,omitempty"`
	Password string            `json:"password,omitempty"`
}

type outcome struct {
	Reached bool   `json:"reached"`
	Status  int    `json:"status"`
	Text    string `json:"text"`
}

// try sends a request from the pod "stranger". It skips the test if the network blocks the connection.
func (s *scene) try(t *testing.T, a attempt) (o outcome) {
	t.Helper()
	b, err := json.Marshal(a)
	if err != nil {
		t.Fatal(err)
	}
	await.For(s.t, "the stranger's answer", func() error {
		b, err := s.callService(http.MethodPost, "stranger", "", b)
		if err != nil {
			return err
		}
		return json.Unmarshal(b, &o)
	})
	if !o.Reached {
		t.Skipf("the network itself lets nobody reach %s: %s", a.URL, o.Text)
	}
	return o
}

// account creates a ServiceAccount. If role is not "", it grants the account that ClusterRole within the namespace.
func (s *scene) account(name, role string) {
	s.t.Helper()
	s.apply(fmt.Sprintf("apiVersion: v1\nkind: ServiceAccount\nmetadata: {name: %s}\n", name))
	if role != "" {
		s.apply(fmt.Sprintf(`
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: %[1]s}
subjects: [{kind: ServiceAccount, name: %[1]s}]
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: %[2]s}
`, name, role))
	}
}

// token returns a ServiceAccount token. Without an audience, the token is for the API server.
func (s *scene) token(account string, audience ...string) string {
	s.t.Helper()
	r, err := s.kube.CoreV1().ServiceAccounts(s.ns).CreateToken(s.ctx, account,
		&authenticationv1.TokenRequest{Spec: authenticationv1.TokenRequestSpec{Audiences: audience}}, metav1.CreateOptions{})
	if err != nil {
		s.t.Fatal(err)
	}
	return r.Status.Token
}

func bearer(token string) map[string]string {
	return map[string]string{"Authorization": "Bearer " + token}
}

// one returns a ready pod with the label. Other pods may still be restarting after an earlier test killed them.
func (s *scene) one(label string) (ready *corev1.Pod) {
	s.t.Helper()
	await.For(s.t, "a ready pod of "+label, func() error {
		for _, p := range s.pods(system, label) {
			if slices.ContainsFunc(p.Status.Conditions, func(c corev1.PodCondition) bool {
				return c.Type == corev1.PodReady && c.Status == corev1.ConditionTrue
			}) {
				ready = &p
				return nil
			}
		}
		return errors.New("there is none")
	})
	return ready
}

func TestTheStoreIsForWhoShowsThePasswordOverTLS(t *testing.T) {
	s := newScene(t)
	s.part("stranger", "try")
	secret, err := s.kube.CoreV1().Secrets(system).Get(s.ctx, "sidestep-store", metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	password := string(secret.Data["password"])
	address := "sidestep-store." + system + ".svc:4222"
	for name, c := range map[string]struct {
		attempt
		in bool
	}{
		"nothing":              {attempt{URL: "nats://" + address}, false},
		"the password, no TLS": {attempt{URL: "nats://" + address, User: "sidestep", Password: password}, false},
		"TLS, no password":     {attempt{URL: "tls://" + address}, false},
		"TLS and the password": {attempt{URL: "tls://" + address, User: "sidestep", Password: password}, true},
	} {
		t.Run(name, func(t *testing.T) {
			if c.Password != "" && !c.in && string(secret.Data["tls"]) != "required" {
				t.Skip("the store only offers TLS: some pod does not know it yet, or an older release was announced within the hour")
			}
			if o := s.try(t, c.attempt); (o.Text == "PONG") != c.in {
				t.Errorf("the store says %q", o.Text)
			}
		})
	}
}

func TestTheStoresMonitorTellsNothingButHealth(t *testing.T) {
	s := newScene(t)
	s.needsNoMesh("STRICT refuses calls to a port that no Service names")
	s.part("stranger", "try")
	at := "http://" + s.one(stores).Status.PodIP + ":8222"
	if o := s.try(t, attempt{URL: at + "/healthz"}); o.Status != http.StatusOK || strings.TrimSpace(o.Text) != `{"status":"ok"}` {
		t.Errorf("/healthz answers %d %s", o.Status, o.Text)
	}
	for _, page := range []string{"/", "/varz", "/connz", "/jsz", "/accountz", "/subsz", "/debug/vars", "/debug/pprof/"} {
		if o := s.try(t, attempt{URL: at + page}); o.Status != http.StatusNotFound {
			t.Errorf("%s answers %d %.200s", page, o.Status, o.Text)
		}
	}
}

// debugPages lists the admin endpoints that expose event contents.
var debugPages = []string{"/debug/hops", "/debug/dead-letters", "/api/v1/flows", "/api/v1/dead-letters"}

// Requests from other pods are rejected, whatever token they carry.
func TestDebugPagesAreNotShownToPods(t *testing.T) {
	s := newScene(t)
	s.part("stranger", "try")
	s.account("reader", "edit")
	token := s.token("reader")
	for _, page := range debugPages {
		o := s.try(t, attempt{URL: "http://" + s.one(dispatchers).Status.PodIP + ":9090" + page + "?namespace=" + s.ns, Header: bearer(token)})
		if o.Status != http.StatusForbidden || !strings.Contains(o.Text, "port-forward") {
			t.Errorf("%s answers %d %s; want 403, and how to get in", page, o.Status, o.Text)
		}
	}
}

// forward runs "kubectl port-forward" to a dispatcher until the test ends, and returns the local address.
func (s *scene) forward(as ...string) (address string, err error) {
	args := append([]string{"-n", system, "port-forward", "pod/" + s.one(dispatchers).Name, ":9090"}, as...)
	cmd := exec.CommandContext(s.ctx, "kubectl", args...)
	var said strings.Builder
	cmd.Stderr = &said
	out, err := cmd.StdoutPipe()
	if err != nil {
		return "", err
	}
	if err := cmd.Start(); err != nil {
		return "", err
	}
	line, err := bufio.NewReader(out).ReadString('\n')
	if err != nil {
		return "", fmt.Errorf("%w: %s", errors.Join(err, cmd.Wait()), said.String())
	}
	s.t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_, _ = io.Copy(io.Discard, out)
		_ = cmd.Wait() // always an error, because kubectl was killed
	})
	at := regexp.MustCompile(`127\.0\.0\.1:\d+`).FindString(line)
	if at == "" {
		return "", fmt.Errorf("kubectl says %q", line)
	}
	return at, nil
}

func TestDebugPagesAreShownToWhoForwardsAPortAndMayReadChannels(t *testing.T) {
	s := newScene(t)
	s.account("reader", "view")
	s.account("stranger", "")
	if at, err := s.forward("--as", "system:serviceaccount:"+s.ns+":stranger"); err == nil || !strings.Contains(err.Error(), "forbidden") {
		t.Errorf("a stranger forwards a port: %s, %v", at, err)
	}
	at, err := s.forward()
	if err != nil {
		t.Fatal(err)
	}
	reader, stranger := s.token("reader"), s.token("stranger")
	for _, page := range debugPages {
		for _, c := range []struct {
			who, token, namespace string
			want                  int
		}{
			{"a reader", reader, s.ns, http.StatusOK},
			{"a reader of another namespace", reader, system, http.StatusForbidden},
			{"a stranger", stranger, s.ns, http.StatusForbidden},
			{"nobody", "", s.ns, http.StatusUnauthorized},
		} {
			r, err := http.NewRequestWithContext(s.ctx, http.MethodGet, "http://"+at+page+"?namespace="+c.namespace, http.NoBody)
			if err != nil {
				t.Fatal(err)
			}
			if c.token != "" {
				r.Header.Set("Authorization", "Bearer "+c.token)
			}
			res, err := http.DefaultClient.Do(r)
			if err != nil {
				t.Fatal(err)
			}
			res.Body.Close() // do not read the body, as /debug/hops streams forever
			if res.StatusCode != c.want {
				t.Errorf("%s: %s gets %d, want %d", page, c.who, res.StatusCode, c.want)
			}
		}
	}
}

// A payload link gives access to that payload only.
func TestALinkLeadsToNoOtherNamespacesPayload(t *testing.T) {
	s := newScene(t)
	s.part("end", "collect")
	s.references("end")
	f := s.flow("Always", "end")
	f.post("--data", "1000000", "--events", "1")
	await.For(f.t, "the event", func() error {
		if len(f.collected().Came) == 0 {
			return errors.New("it has not come")
		}
		return nil
	})
	link := ""
	for _, a := range f.stop().Came {
		link = a.Link
	}
	at, token, ok := strings.Cut(link, "/claims/")
	signed, err := base64.RawURLEncoding.DecodeString(token)
	if !ok || err != nil || !bytes.Contains(signed, []byte(s.ns)) {
		t.Fatalf("the link %q names no payload of the namespace: %v", link, err)
	}
	other := newScene(t)
	other.part("stranger", "try")
	for _, c := range []struct {
		what, token string
		want        int
	}{
		{"the link itself", token, http.StatusOK},
		{"one that was changed to lead to another namespace", base64.RawURLEncoding.EncodeToString(bytes.Replace(signed, []byte(s.ns), []byte(other.ns), 1)), http.StatusForbidden},
		{"one without a signature", base64.RawURLEncoding.EncodeToString(signed[:len(signed)-16]), http.StatusForbidden},
		{"none", "", http.StatusNotFound},
	} {
		if o := other.try(t, attempt{URL: at + "/claims/" + c.token}); o.Status != c.want {
			t.Errorf("%s: %d %.200s, want %d", c.what, o.Status, o.Text, c.want)
		}
	}
}

// A sidecar must refuse to run steps unless the request has a routing slip (the list of steps) signed by a dispatcher.
func TestASidecarRunsNothingForStrangers(t *testing.T) {
	s := newScene(t)
	s.part("stranger", "try")
	s.together(1)
	pod := s.pods(s.ns, "app=together")[0]
	event := map[string]string{"Ce-Id": "1", "Ce-Source": "/stranger", "Ce-Type": "test", "Ce-Specversion": "1.0"}
	for _, c := range []struct {
		slip, path string
		want       int
	}{
		{"", "/", http.StatusBadRequest},
		{"", "/a", http.StatusBadRequest},
		{"bm90IGEgc2xpcA", "/", http.StatusForbidden},
	} {
		if c.slip != "" {
			event["Sidestep-Slip"] = c.slip
		}
		o := s.try(t, attempt{Method: http.MethodPost, URL: "http://" + pod.Status.PodIP + ":9300" + c.path, Header: event})
		if o.Status != c.want {
			t.Errorf("POST %s with the slip %q: %d %s, want %d", c.path, c.slip, o.Status, o.Text, c.want)
		}
	}
	for port := 9101; port <= 9102; port++ {
		if times, err := s.calls(pod.Name, port); err != nil || len(times) > 0 {
			t.Errorf("the step at port %d was called %v times, %v", port, times, err)
		}
	}
}

// With authentication-oidc, a sender needs a token for the channel's audience. The sender must also be in the channel's
// namespace, or be allowed by an EventPolicy.
func TestOtherNamespacesDoNotSendToAChannel(t *testing.T) {
	s := newScene(t)
	features, err := s.kube.CoreV1().ConfigMaps(system).Get(s.ctx, "config-features", metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	if features.Data["authentication-oidc"] != "enabled" || features.Data["transport-encryption"] != "strict" {
		t.Skip(`needs a cluster where tokens are checked: run "hack/cluster secure"`)
	}
	s.part("stranger", "try")
	s.account("own", "")
	other := newScene(t)
	other.account("other", "")
	s.apply("apiVersion: messaging.sidestep.dev/v1alpha1\nkind: SidestepChannel\nmetadata: {name: orders}\n")
	s.ready("messaging.sidestep.dev/v1alpha1", "SidestepChannel", "orders")
	c := object("messaging.sidestep.dev/v1alpha1", "SidestepChannel", s.ns, "orders")
	if err := s.api.Get(s.ctx, client.ObjectKeyFromObject(c), c); err != nil {
		t.Fatal(err)
	}
	at, audience := text(c, "status", "address", "url"), text(c, "status", "address", "audience")
	for _, try := range []struct {
		who, url, token string
		want            int
	}{
		{"nobody", at, "", http.StatusUnauthorized},
		{"one of another namespace", at, other.token("other", audience), http.StatusForbidden},
		{"one of the namespace with a token for something else", at, s.token("own", "something-else"), http.StatusUnauthorized},
		{"one of the namespace without TLS", strings.Replace(at, "https:", "http:", 1), s.token("own", audience), http.StatusNotFound},
		{"one of the namespace", at, s.token("own", audience), http.StatusAccepted},
	} {
		header := map[string]string{"Ce-Id": "1", "Ce-Source": "/stranger", "Ce-Type": "test", "Ce-Specversion": "1.0"}
		if try.token != "" {
			header["Authorization"] = "Bearer " + try.token
		}
		o := s.try(t, attempt{Method: http.MethodPost, URL: try.url, Header: header, CA: text(c, "status", "address", "CACerts")})
		if o.Status != try.want {
			t.Errorf("%s gets %d %s, want %d", try.who, o.Status, o.Text, try.want)
		}
	}
}
