package replica

import (
	"bytes"
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/claimcheck/faultstore"
	"github.com/sidestep-dev/sidestep/internal/testing/memstore"
)

// /healthz must fail once a workflow computation is stuck and another run has waited a minute behind it. No known input causes
// such a hang. To simulate one, the test blocks the first run in mid-computation, at a write to the payload store.
func TestHealthzFailsWhileComputingHangsAndOtherRunsWait(t *testing.T) {
	must := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	r, err := open(config(t))
	must(r, err)
	defer r.Close()
	handler, opened := r.adminHandler(new(Life)), r.Dispatcher
	defer func() { r.Dispatcher = opened }()
	synctest.Test(t, func(t *testing.T) {
		store, goOn, key := faultstore.New(memstore.New()), make(chan struct{}), bytes.Repeat([]byte("k"), 32)
		store.SetPlan(func(op faultstore.Op, _ string) error {
			if op == faultstore.Put {
				<-goOn
			}
			return nil
		})
		keys, err := claimcheck.NewKeys(key)
		must(keys, err)
		room, err := claimcheck.New(claimcheck.Config{Stores: map[string]claimcheck.Store{"s": store}, Current: "s", Keys: keys, TTL: time.Hour})
		must(room, err)
		claims, err := channel.NewClaims(channel.ClaimsConfig{Room: room, LinkBase: "http://dispatcher"})
		must(claims, err)
		b := membackend.New(membackend.Options{})
		must(b.EnsureLog(t.Context(), backend.Log{Name: "n/w", Groups: &backend.Groups{{Name: "u"}}}))
		post := func() {
			must(nil, b.Publish(t.Context(), "n/w", new(event.ToRecord(&event.Event{SpecVersion: "1.0", ID: "a", Source: "/", Type: "t"}))))
		}
		after := func(d time.Duration, status int, text string) {
			t.Helper()
			time.Sleep(d)
			w := httptest.NewRecorder()
			if handler.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/healthz", nil)); w.Code != status || !strings.Contains(w.Body.String(), text) {
				t.Errorf("got %d %q, want %d %q", w.Code, w.Body, status, text)
			}
		}
		post()
		time.Sleep(time.Minute)
		r.Dispatcher, err = channel.New(channel.Config{Backend: b, Sender: opened.Sender, Key: key, Claims: claims})
		must(r.Dispatcher, err)
		defer r.Dispatcher.Close(context.Background())
		const definition = `{"document":{"dsl":"1.0.3","namespace":"n","name":"w","version":"1.0.0"},"do":[{"a":{"set":{"b":1}}}]}`
		must(r.Dispatcher.Apply(&channel.Table{Channels: []*channel.Channel{{Namespace: "n", Name: "w", Subscriptions: []*channel.Subscription{{
			UID: "u", Namespace: "n", Name: "w", Workflow: &flow.Workflow{Definition: definition},
		}}}}}))
		after(5*time.Minute, http.StatusOK, "ok")
		post()
		after(59*time.Second, http.StatusOK, "ok")
		after(2*time.Second, http.StatusServiceUnavailable, "n/w has been computing for 6m1s")
		close(goOn)
		after(time.Second, http.StatusOK, "ok")
	})
}
