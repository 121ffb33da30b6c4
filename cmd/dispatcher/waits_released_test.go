package main

import (
	"bytes"
	"encoding/base64"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/brokertest"
)

// firstWithWaits is the commit of the first release in which events can wait, for a join or for a step's callback.
const firstWithWaits = "c0a5202b"

const waitingFlows = `apiVersion: v1
kind: Service
metadata: {name: approve, annotations: {sidestep.dev/answers-within: 1d, sidestep.dev/address: "http://%[1]s"}}
---
apiVersion: flows.knative.dev/v1
kind: Sequence
metadata: {name: order}
spec:
  channelTemplate: {apiVersion: messaging.sidestep.dev/v1alpha1, kind: SidestepChannel, spec: {carry: [order]}}
  steps: [%[2]s{ref: {apiVersion: v1, kind: Service, name: approve}}, {uri: "http://%[1]s/ship"}]
---
apiVersion: v1
kind: ConfigMap
metadata: {name: config-sidestep}
data:
  claim-check: "store: file://%[3]s"
  nats: "url: nats://%[4]s"
  backend: nats
  dispatch: "drainOnDelete: 5s"
---
`

// An older release and the current build share a broker. Events start waiting on one build and are resumed through the other.
// First the older release leads the joins, then the current build, and finally the older release is stopped and the flow is changed.
func TestWaitsAndLinksOfTheLastReleaseAreFinishedSideBySide(t *testing.T) {
	t.Parallel()
	if !long() && os.Getenv("SIDESTEP_WITH_WAITS") == "" {
		t.Skip("SIDESTEP_LONG=1 builds the release for it")
	}
	var links, approved sync.Map // keyed by order
	var offers, packed joinedEvents
	mux := http.NewServeMux()
	mux.HandleFunc("/{$}", func(w http.ResponseWriter, r *http.Request) {
		_, path, _ := strings.Cut(r.Header.Get("Ce-Answerlink"), "/_answer/")
		links.Store(r.Header.Get("Ce-Order"), "/_answer/"+path)
		w.WriteHeader(http.StatusAccepted)
	})
	mux.Handle("/check", forgetful(func(*http.Request) string { return "" }))
	mux.Handle("/ship", forgetful(func(r *http.Request) string {
		if earlier, again := approved.Swap(r.Header.Get("Ce-Order"), r.Header.Get("Ce-Answer")); again && earlier != r.Header.Get("Ce-Answer") {
			t.Errorf("order %s has gone on with two answers", r.Header.Get("Ce-Order"))
		}
		return r.Header.Get("Ce-Answer")
	}))
	joins := http.NewServeMux()
	for _, name := range []string{"price", "stock"} {
		joins.HandleFunc("/"+name, func(w http.ResponseWriter, r *http.Request) { answerWith(w, name+r.Header.Get("Ce-Id"), name, nil) })
	}
	joins.Handle("/offer", &offers)
	joins.Handle("/ship", &packed)
	steps, joined := startEndpoint(t, mux), documentedJoins(t, startEndpoint(t, joins))
	store, broker, key := t.TempDir(), brokertest.Start(t).Address, filepath.Join(t.TempDir(), "key")
	flows := func(checks int) string {
		return fmt.Sprintf(waitingFlows, steps.address, strings.Repeat(`{uri: "http://`+steps.address+`/check"}, `, checks), store, broker) + joined
	}
	if err := os.WriteFile(key, []byte(base64.RawURLEncoding.EncodeToString(bytes.Repeat([]byte("k"), 32))), 0o600); err != nil {
		t.Fatal(err)
	}
	older, today := install(t, flows(2), ""), install(t, flows(2), "")
	older.binary = releasedBinary(t, firstWithWaits, "SIDESTEP_WITH_WAITS")
	older.args, today.args = []string{"--key", key}, []string{"--key", key}

	const orders = 4
	each := func(round string, do func(order string)) {
		for n := range orders {
			do(fmt.Sprint(round, n))
		}
	}
	token := func(order string) string { return strings.Repeat("t", 22) + order }
	begin := func(at *installation, round string) {
		each(round, func(order string) {
			if status, text := callFlow("http://"+at.listen+"/default/order-kn-sequence-0", order, nil, "Sidestep-Token", token(order), "Prefer", "wait=0"); status != http.StatusAccepted {
				t.Fatalf("order %s: %d, %s", order, status, text)
			}
			postPart(t, "http://"+at.listen+"/default/shop-kn-broker", "paid"+order, "order.paid", nil, "Ce-Orderid", order)
			postPart(t, at.parallel(), order, "request", nil)
			await.For(t, "the link of "+order, func() bool { _, has := links.Load(order); return has })
		})
	}
	finish := func(at *installation, round string) {
		each(round, func(order string) {
			link, _ := links.Load(order)
			if status, text := ask(http.MethodPost, fmt.Sprint("http://", at.listen, link, "?answer=", order), nil); status != http.StatusAccepted {
				t.Fatalf("the link of %s: %d, %s", order, status, text)
			}
			if status, text := ask(http.MethodPost, fmt.Sprint("http://", today.listen, link, "?answer=second"), nil); status != http.StatusOK {
				t.Errorf("a second answer to %s: %d, %s", order, status, text)
			}
			postPart(t, "http://"+at.listen+"/default/shop-kn-broker", "packed"+order, "order.packed", nil, "Ce-Orderid", order)
			if status, text := ask(http.MethodGet, "http://"+at.listen+"/answers/default/"+token(order), nil, "Prefer", "wait=100"); status != http.StatusOK || text != order {
				t.Fatalf("the caller of %s: %d, %s", order, status, text)
			}
		})
	}

	older.start(t)
	for _, round := range []string{"a", "c", "e"} {
		begin(older, round)
	}
	await.For(t, "the older release to lead", func() bool { return older.waitingKeys(t) == 3*orders })
	today.start(t)
	begin(today, "b")
	finish(today, "a")
	finish(older, "b")

	older.quit(t)
	begin(today, "d")
	await.For(t, "today's release to lead", func() bool { return today.waitingKeys(t) > 0 })
	older.start(t)
	finish(older, "c")
	finish(older, "d")

	older.quit(t)
	today.configure(t, strings.Replace(flows(0), "order.paid, order.packed", "order.packed, order.paid", 1))
	await.For(t, "the last channels to be removed", func() bool {
		_, text := ask(http.MethodGet, "http://"+today.admin+adminapi.FlowsPath, nil)
		return strings.Contains(text, "order-kn-sequence-1") && !strings.Contains(text, "order-kn-sequence-2")
	})
	finish(today, "e")
	await.For(t, "all joins", func() bool { return packed.keys() == 5*orders && offers.keys() == 5*orders })
}
