package e2etest

import (
	"crypto/rand"
	"fmt"
	"net"
	"net/http"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// The test calls dispatchers by pod IP, so that it can ask each for the answer to an event that another dispatcher accepted.
func TestACallerFindsItsAnswerAtEachDispatcherAndAfterAllAreKilled(t *testing.T) {
	s := newScene(t)
	s.part("end", "collect")
	s.part("stranger", "try")
	s.part("a", "answer", "--name", "a")
	s.part("b", "answer", "--name", "b", "--delay", "3s")
	f := s.flow("Never", "a", "b")
	post := func(token, wait string) outcome {
		return s.try(t, attempt{Method: http.MethodPost, URL: f.address, Body: "data of " + token, Header: map[string]string{
			"Ce-Specversion": "1.0", "Ce-Id": token, "Ce-Source": "test", "Ce-Type": "t", "Prefer": wait, "Sidestep-Token": token,
		}})
	}
	answers := func(url, token string) error {
		o := s.try(t, attempt{Method: http.MethodGet, URL: url + "/answers/" + s.ns + "/" + token, Header: map[string]string{"Prefer": "wait=5"}})
		if o.Status != http.StatusOK || o.Text != "data of "+token {
			return fmt.Errorf("%s answers %d, %q", url, o.Status, o.Text)
		}
		return nil
	}
	first := rand.Text()
	await.For(s.t, "the answer to a POST", func() error {
		if o := post(first, "wait=8"); o.Status != http.StatusOK || o.Text != "data of "+first {
			return fmt.Errorf("got %d, %q", o.Status, o.Text)
		}
		return nil
	})
	all := s.pods(system, dispatchers)
	if len(all) < 2 {
		t.Fatalf("%d dispatchers run, want two or more", len(all))
	}
	for _, p := range all {
		at := "http://" + net.JoinHostPort(p.Status.PodIP, "8080")
		if s.meshed {
			at = f.address // use the Service instead, because STRICT mTLS rejects pod IPs; the mesh still spreads the calls
		}
		if err := answers(at, first); err != nil {
			t.Error(err)
		}
	}

	second := rand.Text()
	if o := post(second, "wait=0"); o.Status != http.StatusAccepted {
		t.Fatalf("got %d, %q", o.Status, o.Text)
	}
	for _, p := range all {
		s.kill(&p)
	}
	await.For(s.t, "the flow to end", func() error {
		var report struct{ Came map[string]any }
		if err := s.ask(http.MethodGet, "end", "report", &report); err != nil || report.Came[second] == nil {
			return fmt.Errorf("its reply has %v (%w)", report.Came, err)
		}
		return nil
	})
	s.rolledOutIn(system, "sidestep-dispatcher")
	await.For(s.t, "the answer after the kills", func() error { return answers(f.address, second) })
}
