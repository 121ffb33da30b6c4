package livetest

import (
	"crypto/hmac"
	"crypto/sha256"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/sidestep-dev/sidestep/kube/secrets"
)

func TestWebhooksAndAfterStartOneRunWithTwoDispatchers(t *testing.T) {
	w := begin(t)
	if err := w.client.Create(t.Context(), &corev1.Secret{
		ObjectMeta: metav1.ObjectMeta{Namespace: w.namespace, Name: "hook", Labels: map[string]string{secrets.WorkflowLabel: "true"}},
		StringData: map[string]string{"secret": "right"},
	}); err != nil {
		t.Fatal(err)
	}
	ds, s := []*running{w.dispatcher("d-1", "127.0.0.1"), w.dispatcher("d-2", "127.0.0.2")}, newShop(t)
	w.workflow("hook", definition("sidestep.dev/webhook: {scheme: github, secret: hook}, sidestep.dev/channel: {deduplicate: 1h}",
		"do: [a: {"+s.post("/hook", ".")+"}]"))
	w.workflowSays("hook", "")
	for _, d := range ds {
		d.expect("hook", "{}", "401")
		for secret, want := range map[string]int{"right": http.StatusAccepted, "wrong": http.StatusUnauthorized} {
			mac := hmac.New(sha256.New, []byte(secret))
			mac.Write([]byte("{}"))
			req, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+d.address+"/"+w.namespace+"/hook", strings.NewReader("{}"))
			req.Header.Set("X-Hub-Signature-256", fmt.Sprintf("sha256=%x", mac.Sum(nil)))
			req.Header.Set("X-GitHub-Delivery", "one")
			resp, err := http.DefaultClient.Do(req)
			if err != nil {
				t.Fatal(err)
			}
			if resp.Body.Close(); resp.StatusCode != want {
				t.Errorf("the %s secret gets %d, want %d", secret, resp.StatusCode, want)
			}
		}
	}
	s.await(t, "/hook", 1)

	w.workflow("again", definition("", "schedule: {after: PT0.2S}\ndo: [a: {"+s.post("/again", "1")+"}, b: {wait: PT1.5S}, c: {"+s.post("/again", "2")+"}]"))
	s.await(t, "/again", 6)
	if got := s.requests("/again")[:6]; !slices.Equal(got, slices.Repeat([]string{"/again 1", "/again 2"}, 3)) {
		t.Errorf("runs overlap: %q", got)
	}
	if got := s.requests("/hook"); len(got) != 1 {
		t.Errorf("one delivery has the runs %q", got)
	}
}
