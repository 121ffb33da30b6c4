package main

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// joinedEvents is a step that records the joined events it receives, keyed by subject and ID.
type joinedEvents struct {
	mu  sync.Mutex
	got map[string]map[string][]byte
}

func (j *joinedEvents) ServeHTTP(_ http.ResponseWriter, r *http.Request) {
	data, err := io.ReadAll(r.Body)
	if err != nil {
		return // the dispatcher was killed
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.got == nil {
		j.got = make(map[string]map[string][]byte)
	}
	key := r.Header.Get("Ce-Subject")
	if j.got[key] == nil {
		j.got[key] = make(map[string][]byte)
	}
	j.got[key][r.Header.Get("Ce-Id")] = data
}

func (j *joinedEvents) keys() int {
	j.mu.Lock()
	defer j.mu.Unlock()
	return len(j.got)
}

// only checks that exactly one distinct event has arrived for a key, and returns its data.
func (j *joinedEvents) only(t *testing.T, key string) (data []byte) {
	t.Helper()
	j.mu.Lock()
	defer j.mu.Unlock()
	if len(j.got[key]) != 1 {
		t.Errorf("key %s went on as %d events: %.300q", key, len(j.got[key]), j.got[key])
	}
	for _, data = range j.got[key] {
	}
	return data
}

// postPart posts an event until it is accepted, and returns the response body. Further arguments are header name and value pairs.
func postPart(t testing.TB, url, id, eventType string, data []byte, more ...string) (answer []byte) {
	for end := time.Now().Add(patience); time.Now().Before(end); time.Sleep(20 * time.Millisecond) {
		req, err := http.NewRequest(http.MethodPost, url, bytes.NewReader(data))
		if err != nil {
			break
		}
		headers := append([]string{"Ce-Specversion", "1.0", "Ce-Id", id, "Ce-Source", "/test", "Ce-Type", eventType}, more...)
		for i := 0; i < len(headers); i += 2 {
			req.Header.Set(headers[i], headers[i+1])
		}
		if resp, err := http.DefaultClient.Do(req); err == nil {
			answer, _ = io.ReadAll(resp.Body)
			if resp.Body.Close(); resp.StatusCode < 300 {
				return answer
			}
		}
	}
	t.Errorf("event %s is not accepted: %s", id, answer)
	return nil
}

// documentedJoins returns the Parallel and the Trigger from docs/flows/joins.md, with their steps pointed at the given endpoint.
func documentedJoins(t testing.TB, steps *endpoint) string {
	return strings.ReplaceAll(strings.Join(blocks(t, "docs/flows/joins.md", "yaml"), "---\n"), "127.0.0.1:9201", steps.address)
}

func answerWith(w http.ResponseWriter, id, name string, data []byte) {
	for header, value := range map[string]string{"Ce-Specversion": "1.0", "Ce-Id": id, "Ce-Source": "/" + name, "Ce-Type": name} {
		w.Header().Set(header, value)
	}
	_, _ = w.Write(data) // the dispatcher may have been killed
}

func (i *installation) parallel() string { return "http://" + i.listen + "/default/quote-kn-parallel" }

// waitingKeys returns the number of keys that wait in the Trigger's join, or -1 if this dispatcher does not lead that join.
func (i *installation) waitingKeys(t testing.TB) int {
	choice := adminapi.WaitChoice{Choice: adminapi.Choice{Subscription: "ship", Limit: 1}}
	joins, err := (&adminapi.Client{URL: "http://" + i.admin}).Joins(t.Context(), choice)
	if err != nil || len(joins) != 1 || !joins[0].Leads {
		return -1
	}
	return joins[0].Keys
}

func TestTheDocumentedJoinsDoWhatThePageSays(t *testing.T) {
	t.Parallel()
	var offers, shipped joinedEvents
	mux := http.NewServeMux()
	mux.HandleFunc("/price", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		answerWith(w, "p-1", "price", []byte(`{"cents": 1200}`))
	})
	mux.HandleFunc("/stock", func(http.ResponseWriter, *http.Request) {})
	mux.Handle("/offer", &offers)
	mux.Handle("/ship", &shipped)
	steps := startEndpoint(t, mux)
	i := install(t, documentedJoins(t, steps), "")
	broker := i.start(t)

	answer := postPart(t, i.parallel(), "1", "request", nil, "Prefer", "wait=60")
	await.For(t, "the offer", func() bool { return offers.keys() == 1 })
	var got, want any
	shown := strings.ReplaceAll(blocks(t, "docs/flows/joins.md", "json")[0], ":9201", ":"+portOf(t, steps))
	if json.Unmarshal(offers.only(t, "1"), &got) != nil || json.Unmarshal([]byte(shown), &want) != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("the reply got %s, the page shows %s", offers.only(t, "1"), shown)
	}
	if !bytes.Equal(answer, offers.only(t, "1")) {
		t.Errorf("the caller got %q, want the joined event", answer)
	}

	large := bytes.Repeat([]byte("0123456789"), 300_000) // goes through the payload store
	postPart(t, broker, "paid", "order.paid", large, "Ce-Orderid", "4711")
	postPart(t, broker, "other", "order.cancelled", nil, "Ce-Orderid", "4711")
	await.For(t, "the order to wait", func() bool { return i.waitingKeys(t) == 1 })
	if got := i.sum(t, "sidestep_join_waiting_keys", `subscription="ship"`); got != 1 {
		t.Errorf("the metric says that %v keys wait", got)
	}
	postPart(t, broker, "packed", "order.packed", nil, "Ce-Orderid", "4711")
	await.For(t, "the order to be shipped", func() bool { return shipped.keys() == 1 })
	if parts := partsIn(t, shipped.only(t, "4711")); len(parts) != 2 || !bytes.Equal(parts[0].Event.Data, large) || parts[1].Event.ID != "packed" {
		t.Errorf("the subscriber got %.300s", shipped.only(t, "4711"))
	}
	await.For(t, "the join to be counted", func() bool { return i.sum(t, "sidestep_joins_total", `ending="complete"`) == 2 })
}

type partOfJoined struct {
	Event struct {
		ID   string
		Data []byte `json:"data_base64"`
	}
}

func partsIn(t *testing.T, data []byte) []partOfJoined {
	t.Helper()
	var whole struct{ Parts []partOfJoined }
	if err := json.Unmarshal(data, &whole); err != nil {
		t.Errorf("joined event %.300q: %v", data, err)
	}
	return whole.Parts
}

// A join's waiting keys must survive kill -9 and a move to another backend, even if their events arrive during the kill.
func TestJoinsFireOnceThroughKillsAndMoves(t *testing.T) {
	t.Parallel()
	for name, start := range map[string]func(testing.TB) outside{"nats": startNATS, "kafka": startKafka} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			joinThroughKills(t, name, start(t))
		})
	}
}

func joinThroughKills(t *testing.T, backend string, other outside) {
	keys := scaled(300, 20_000)
	var offers, shipped joinedEvents
	mux := http.NewServeMux()
	for _, name := range []string{"price", "stock"} {
		mux.HandleFunc("/"+name, func(w http.ResponseWriter, r *http.Request) { answerWith(w, name+r.Header.Get("Ce-Id"), name, nil) })
	}
	mux.Handle("/offer", &offers)
	mux.Handle("/ship", &shipped)
	flow := documentedJoins(t, startEndpoint(t, mux))
	key := filepath.Join(t.TempDir(), "key")
	if err := os.WriteFile(key, []byte(base64.RawURLEncoding.EncodeToString(bytes.Repeat([]byte("k"), 32))), 0o600); err != nil {
		t.Fatal(err)
	}
	i := install(t, flow, "")
	i.args = []string{"--key", key}
	broker := i.start(t)
	each := func(from, to int, post func(key string)) (wait func()) {
		var all sync.WaitGroup
		for client := range 8 {
			all.Go(func() {
				for k := from + client; k < to && !t.Failed(); k += 8 {
					post(fmt.Sprint(k))
				}
			})
		}
		return all.Wait
	}
	each(0, keys, func(k string) { postPart(t, broker, "paid"+k, "order.paid", nil, "Ce-Orderid", k) })()
	await.For(t, "all keys to wait", func() bool { return i.waitingKeys(t) == keys })

	dispatchers := []*installation{i}
	for round, config := range []string{embeddedConfig, other.config} {
		i.configure(t, flow+configYAML(config))
		await.For(t, "the logs to have moved", func() bool { return round == 0 || i.home(t, backend) })
		second := broker
		if round > 0 { // add a second dispatcher, so that one must forward events to the join's leader
			sharer := install(t, flow+configYAML(config), "")
			sharer.args = i.args
			second, dispatchers = sharer.start(t), append(dispatchers, sharer)
		}
		from, to := round*keys/2, (round+1)*keys/2
		// Finish the posts to the Parallel before the kill, because a retried post would be joined twice.
		each(from, to, func(k string) { postPart(t, i.parallel(), k, "request", nil) })()
		posted := each(from, to, func(k string) {
			postPart(t, []string{broker, second}[k[len(k)-1]%2], "packed"+k, "order.packed", nil, "Ce-Orderid", k)
		})
		await.For(t, "some joins", func() bool { return shipped.keys() > from+keys/20 })
		i.kill()
		i.start(t)
		posted()
		await.For(t, "all joins", func() bool { return shipped.keys() == to && offers.keys() == to })
	}
	await.For(t, "no key to wait", func() bool {
		return slices.ContainsFunc(dispatchers, func(d *installation) bool { return d.waitingKeys(t) == 0 })
	})
	for k := range keys {
		key := fmt.Sprint(k)
		for want, data := range map[string][]byte{"paidK packedK": shipped.only(t, key), "priceK stockK": offers.only(t, key)} {
			if parts := partsIn(t, data); len(parts) != 2 || parts[0].Event.ID+" "+parts[1].Event.ID != strings.ReplaceAll(want, "K", key) {
				t.Errorf("key %s went on as %s", key, data)
			}
		}
	}
}
