package e2etest

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/cookiejar"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// plugin builds kubectl-sidestep.
func plugin(t *testing.T) string {
	t.Helper()
	if built := os.Getenv("KUBECTL_SIDESTEP"); built != "" {
		return built
	}
	program := filepath.Join(t.TempDir(), "kubectl-sidestep")
	if out, err := exec.Command("go", "build", "-o", program, "../../cmd/sidestep").CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return program
}

// The kubectl plugin shows only what its user is authorized to read.
func TestTheCommandShowsANamespaceToWhoMayReadIt(t *testing.T) {
	s := newScene(t)
	program := plugin(t)
	s.apply(`
apiVersion: v1
kind: ServiceAccount
metadata: {name: reader}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: stranger}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: reader}
subjects: [{kind: ServiceAccount, name: reader}]
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: view}
---
apiVersion: messaging.sidestep.dev/v1alpha1
kind: SidestepChannel
metadata: {name: orders}
`)
	s.ready("messaging.sidestep.dev/v1alpha1", "SidestepChannel", "orders")
	flows := func(account string) (string, error) {
		out, err := exec.CommandContext(s.ctx, program, "flows", "-o", "json", "-n", s.ns, "--service-account", account).CombinedOutput()
		return string(out), err
	}
	if out, err := flows("reader"); err != nil || !strings.Contains(out, `"channel":"`+s.ns+`/orders"`) {
		t.Errorf("who may read it is shown %s, %v", out, err)
	}
	if out, err := flows("stranger"); err == nil || !strings.Contains(strings.Join(strings.Fields(out), " "), "may not get sidestepchannels") {
		t.Errorf("who may not read it is shown %s, %v", out, err)
	}
}

// A user with edit rights in one namespace can operate its flows, but cannot see or change those of another namespace.
func TestAUserRunsTheFlowsOfTheirNamespaceAlone(t *testing.T) {
	f := newFlow(t, "Always", "a", "b")
	o := f.operator()
	others := newScene(t)
	others.part("pay", "refuse")
	others.apply(`
apiVersion: messaging.sidestep.dev/v1alpha1
kind: SidestepChannel
metadata: {name: orders}
---
apiVersion: messaging.knative.dev/v1
kind: Subscription
metadata: {name: pay}
spec:
  channel: {apiVersion: messaging.sidestep.dev/v1alpha1, kind: SidestepChannel, name: orders}
  subscriber: {ref: {apiVersion: v1, kind: Service, name: pay}}
  delivery: {retry: 0}
`)
	others.ready("messaging.knative.dev/v1", "Subscription", "pay")
	others.part("client", "post", "--to", "http://orders-kn-channel."+others.ns+".svc.cluster.local", "--events", "10")
	theirs := others.operator()
	const letters = 10
	kept := func() error {
		step, err := theirs.step("orders pay")
		if err == nil && (step.DeadLetters != letters || step.Paused) {
			err = fmt.Errorf("the step is told as %+v; want %d dead letters, and not paused", step, letters)
		}
		return err
	}
	await.For(others.t, "dead letters there", kept)

	f.post(rate...)
	f.flowing()
	id := f.posted().Accepted[0]
	for _, line := range []string{
		"flows", "flows flow b", "events", "why " + id, "dead list", "pause flow b", "resume flow b", "pause flow", "resume flow",
	} {
		if out, err := o.types(line); err != nil || strings.Contains(out, others.ns) {
			t.Errorf("in their own namespace: %s: %v\n%s", line, err, out)
		}
	}
	for _, where := range []string{" -n " + others.ns, " -A"} {
		for _, line := range []string{
			"flows", "events", "events --follow", "why x", "dead list", "dead show x", "dead redrive --all", "dead drop --all --yes",
			"pause orders", "resume orders", "dead redrive " + others.ns + "/orders",
		} {
			if out, err := o.types(line + where); err == nil || !strings.Contains(err.Error(), " may not ") {
				t.Errorf("%s%s: %v\n%s; want that they may not", line, where, err, out)
			}
		}
	}
	if err := kept(); err != nil {
		t.Error("afterwards", err)
	}
	f.stop()
}

// The web page served by "kubectl sidestep ui" acts with the permissions of the user who ran that command.
func TestThePageOfAUserPausesTheirFlow(t *testing.T) {
	f := newFlow(t, "Always", "a")
	o := f.operator()
	c := o.command("ui")
	out, err := c.StdoutPipe()
	if err == nil {
		err = c.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		_ = c.Process.Signal(os.Interrupt)
		if err := c.Wait(); err != nil {
			t.Error("the command ends with", err)
		}
	}()
	said, err := bufio.NewReader(out).ReadString('\n')
	printed := regexp.MustCompile(`(http://127\.0\.0\.1:\d+)/\?key=\w+`).FindStringSubmatch(said)
	if err != nil || printed == nil {
		t.Fatalf("it says %q, %v", said, err)
	}
	link := printed[1]
	jar, err := cookiejar.New(nil)
	if err != nil {
		t.Fatal(err)
	}
	browser := &http.Client{Jar: jar}
	if res, err := browser.Get(printed[0]); err != nil {
		t.Fatal(err)
	} else {
		res.Body.Close()
	}
	ask := func(method, path string, header map[string]string, into any) error {
		r, err := http.NewRequestWithContext(f.ctx, method, link+path, http.NoBody)
		if err != nil {
			return err
		}
		for name, v := range header {
			r.Header.Set(name, v)
		}
		res, err := browser.Do(r)
		if err != nil {
			return err
		}
		defer res.Body.Close()
		text, err := io.ReadAll(res.Body)
		if err == nil && res.StatusCode != http.StatusOK {
			err = fmt.Errorf("%s %s: %s %s", method, path, res.Status, text)
		}
		if err != nil {
			return err
		}
		return json.Unmarshal(text, into)
	}
	var session struct{ Token, Place string }
	if err := ask("GET", "/page/session", nil, &session); err != nil || session.Place != f.ns {
		t.Fatalf("the page is about %q, %v; want %s", session.Place, err, f.ns)
	}
	own := map[string]string{"Origin": link, "Sidestep-Page": session.Token}
	for _, c := range []struct {
		path   string
		paused bool
	}{{"/api/v1/pause", true}, {"/api/v1/resume", false}} {
		var was, is adminapi.Step
		if err := ask("POST", c.path+"?flow=flow", own, &was); err != nil || was.Paused != c.paused {
			t.Errorf("%s: %+v, %v", c.path, was, err)
		}
		if err := ask("GET", "/api/v1/flows", nil, &is); err != nil || is.Paused != c.paused {
			t.Errorf("after %s: %+v, %v", c.path, is, err)
		}
	}
}
