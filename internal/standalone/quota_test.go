package standalone

import (
	"bytes"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// The subscriber of one namespace is down. Once that namespace has used up its log quota, its events are rejected, but other
// namespaces are not affected.
func TestTheQuotaOfANamespaceStopsItAlone(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	dead, alive := s.step("dead"), s.step("alive")
	release := s.stall("dead")
	in := func(namespace, flow string) string {
		return strings.Replace(flow, "metadata: {name: ", "metadata: {namespace: "+namespace+", name: ", 1)
	}
	s.write("dead.yaml", in("team-a", sequenceYAML("s", "Never", dead)))
	s.write("alive.yaml", in("team-b", sequenceYAML("s", "Never", alive)))
	s.write("config.yaml", "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: config-sidestep}\ndata: {quotas: \"log: 1Mi\"}\n")
	r := s.start()
	const toDead, toAlive = "/team-a/s-kn-sequence-0", "/team-b/s-kn-sequence-0"
	large := strings.Repeat("x", 100<<10)
	await.For(t, "the quota to be used up", func() bool {
		r.accept(toAlive, "1")
		status, err := r.sendData(toDead, "1", large)
		return err == nil && status == http.StatusServiceUnavailable
	})
	req, err := http.NewRequest(http.MethodPost, r.base+toDead, bytes.NewReader(nil))
	if err != nil {
		t.Fatal(err)
	}
	res, err := client.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	text, err := io.ReadAll(res.Body)
	if err != nil {
		t.Fatal(err)
	}
	if res.StatusCode != http.StatusServiceUnavailable || res.Header.Get("Retry-After") == "" || !strings.Contains(string(text), "namespace team-a") {
		t.Errorf("got %d, %v, %q; want 503, when to come again, and whose quota it is", res.StatusCode, res.Header, text)
	}
	r.accept(toAlive, "2")
	s.wantDelivered("alive", "1", "2")
	r.awaitMetric(`sidestep_quota_exceeded{namespace="team-a",quota="log"} 1`)

	// Raise the quota while the process runs.
	s.write("config.yaml", "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: config-sidestep}\ndata: {quotas: \"log: 1Gi\"}\n")
	await.For(t, "room", func() bool { return r.post(toDead, "2") == http.StatusAccepted })
	release()
	s.wantDelivered("dead", "1", "2")
}
