//go:build unix

package main

import (
	"bytes"
	"io"
	"net/http"
	"path/filepath"
	"sync/atomic"
	"testing"
)

// The reply has no Content-Length, so it cannot be streamed to the second step. It exists only in the spool when the dispatcher dies.
func TestKillingTheDispatcherWithAnAnswerInItsSpoolLosesAndLeavesNothing(t *testing.T) {
	t.Parallel()
	data := bytes.Repeat([]byte("large data "), 1<<19)
	read := func(r *http.Request) {
		if got, err := io.ReadAll(r.Body); err != nil || !bytes.Equal(got, data) {
			t.Errorf("a step got %d of %d bytes, %v", len(got), len(data), err)
		}
	}
	header := func(h http.Header) {
		for _, name := range []string{"Ce-Id", "Ce-Source", "Ce-Type", "Ce-Specversion"} {
			h.Set(name, "1.0")
		}
	}
	first := startEndpoint(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		read(r)
		header(w.Header())
		_, _ = w.Write(data)
	}))
	hanging, done := newMoment(), newMoment()
	var key atomic.Value
	second := startEndpoint(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		read(r)
		if now := r.Header.Get("Idempotency-Key"); key.CompareAndSwap(nil, now) {
			hanging.now()
			<-r.Context().Done()
			return
		} else if now != key.Load() {
			t.Errorf("the key is %q, and was %q", now, key.Load())
		}
		done.now()
	}))
	const config = `apiVersion: v1
kind: ConfigMap
metadata: {name: config-sidestep}
data: {nats: "sync: always", claim-check: "store: nats://claims", dispatch: "{checkpointAfter: 10m, byteBudget: 16Mi, diskBudget: 64Mi}"}
---
`
	i := install(t, config+sequenceYAML("Always", patient, first, second), "")
	post, err := http.NewRequest(http.MethodPost, i.start(t), bytes.NewReader(data))
	if err != nil {
		t.Fatal(err)
	}
	header(post.Header)
	answer, err := http.DefaultClient.Do(post)
	if err != nil {
		t.Fatal(err)
	}
	if answer.Body.Close(); answer.StatusCode != http.StatusAccepted {
		t.Fatalf("the event was answered %s", answer.Status)
	}
	hanging.wait(t)
	if used, room := i.sum(t, "sidestep_spool_used_bytes", ""), i.sum(t, "sidestep_spool_bytes", ""); int(used) < len(data) || room != 64<<20 {
		t.Errorf("the spool has %v of %v bytes", used, room)
	}
	i.kill()
	if left, _ := filepath.Glob(filepath.Join(i.data, "*spool*")); left != nil {
		t.Errorf("the kill has left %v", left)
	}
	i.start(t)
	done.wait(t)
}
