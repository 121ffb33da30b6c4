//go:build !lean

package main

import (
	"bytes"
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/brokertest"
)

// Two dispatchers share a broker and a payload store. Each is killed while requests wait, and the backend changes meanwhile. A
// disconnected caller looks up the answer by its token, and posts again only if the token is unknown.
func TestEachCallerWithATokenFindsItsAnswerWhateverIsKilled(t *testing.T) {
	t.Parallel()
	kafka, err := kfake.NewCluster(kfake.NumBrokers(1))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(kafka.Close)
	var produced atomic.Int64
	kafka.ControlKey(int16(kmsg.Produce), func(kmsg.Request) (kmsg.Response, error, bool) {
		produced.Add(1)
		return nil, nil, false
	})
	step := startEndpoint(t, forgetful(func(r *http.Request) string {
		time.Sleep(30 * time.Millisecond)
		return "done " + r.Header.Get("Ce-Order")
	}))
	flow := strings.Replace(sequenceYAML("Never", patient, step, step, step), "spec: {", "spec: {carry: [order], ", 1) + fmt.Sprintf(`---
apiVersion: v1
kind: ConfigMap
metadata: {name: config-sidestep}
data:
  claim-check: "store: file://%s"
  nats: "url: nats://%s"
  kafka: "brokers: ['%s']"
  backend: `, t.TempDir(), brokertest.Start(t).Address, kafka.ListenAddrs()[0])
	key := filepath.Join(t.TempDir(), "key")
	if err := os.WriteFile(key, []byte(base64.RawURLEncoding.EncodeToString(bytes.Repeat([]byte("k"), 32))), 0o600); err != nil {
		t.Fatal(err)
	}
	var both [2]*installation
	var urls, answers [2]string
	for i := range both {
		both[i] = install(t, flow+"nats\n", "")
		both[i].args = []string{"--key", key}
		urls[i], answers[i] = both[i].start(t), "http://"+both[i].listen+"/answers/default/"
	}

	var answered, found atomic.Int64
	var over atomic.Bool
	caller := func(at int) {
		token, began := rand.Text(), time.Now()
		status, text := callFlow(urls[at], token, nil, "Sidestep-Token", token)
		for broken := status == 0; status != http.StatusOK && time.Since(began) < patience; time.Sleep(20 * time.Millisecond) {
			at = 1 - at
			if status, text = ask(http.MethodGet, answers[at]+token, nil, "Prefer", "wait=5"); status == http.StatusNotFound {
				status, text = callFlow(urls[at], token, nil, "Sidestep-Token", token)
			} else if status == http.StatusOK && broken {
				found.Add(1)
			}
		}
		if status != http.StatusOK || text != "done "+token {
			t.Errorf("the caller of %s got %d, %q", token, status, text)
			over.Store(true)
		}
		answered.Add(1)
	}
	var calling sync.WaitGroup
	for i := range 32 {
		calling.Go(func() {
			for !over.Load() {
				caller(i % 2)
			}
		})
	}
	defer calling.Wait()
	defer over.Store(true)
	goOn := func() {
		more := answered.Load() + 100
		await.For(t, "more answers", func() bool { return answered.Load() >= more || over.Load() })
	}
	for _, d := range both {
		goOn()
		d.kill()
		d.start(t)
	}
	for _, d := range both {
		if err := os.WriteFile(d.flow, []byte(flow+"kafka\n"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	await.For(t, "events to flow through Kafka", func() bool { return produced.Load() > 300 || over.Load() })
	goOn()
	over.Store(true)
	calling.Wait()
	if t.Logf("%d answers, %d of them found after a kill", answered.Load(), found.Load()); found.Load() == 0 {
		t.Error("no caller had to find its answer after a kill: nothing was tested")
	}
}
