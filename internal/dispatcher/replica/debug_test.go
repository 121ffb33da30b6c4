package replica

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
)

// A caller who is authorized for one namespace must not see events of another, even by naming one of its channels.
func TestDebugPagesShowWhatTheGuardAllows(t *testing.T) {
	step := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusUnprocessableEntity)
	}))
	defer step.Close()
	c, e := config(t)
	r, err := open(c, e)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	table := &channel.Table{}
	for _, namespace := range []string{"theirs", "mine"} {
		log := namespace + "/c"
		if _, err := e.Backend.EnsureLog(t.Context(), backend.Log{Name: log}); err != nil {
			t.Fatal(err)
		}
		if err := e.Backend.EnsureGroup(t.Context(), log, backend.Group{Name: namespace}); err != nil {
			t.Fatal(err)
		}
		table.Channels = append(table.Channels, &channel.Channel{
			Namespace: namespace, Name: "c",
			Subscriptions: []*channel.Subscription{{UID: namespace, Namespace: namespace, Name: "s", Subscriber: &egress.Target{URL: step.URL}}},
		})
	}
	if _, err := r.Dispatcher.Apply(table); err != nil {
		t.Fatal(err)
	}
	allow := func(w http.ResponseWriter, _ *http.Request, namespace string) bool {
		if namespace != "mine" {
			http.Error(w, "not yours", http.StatusForbidden)
		}
		return namespace == "mine"
	}
	admin := httptest.NewServer(r.adminHandler(&Life{Guard: allow}))
	defer admin.Close()
	defer http.DefaultClient.CloseIdleConnections()
	for query, want := range map[string]int{
		"": 403, "?namespace=theirs": 403, "?channel=theirs/c": 403, "?channel=mine/c": 200, "?namespace=mine": 200,
		"?namespace=theirs&namespace=mine": 403, "?channel=theirs/c&namespace=mine": 200,
	} {
		if got := get(t, admin.URL+"/debug/dead-letters"+query); got != want {
			t.Errorf("dead letters%s: answered %d, want %d", query, got, want)
		}
		if want == http.StatusForbidden && get(t, admin.URL+"/debug/hops"+query) != want {
			t.Errorf("hops%s are shown", query)
		}
	}

	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	watch, err := http.NewRequestWithContext(ctx, http.MethodGet, admin.URL+"/debug/hops?namespace=mine", nil)
	if err != nil {
		t.Fatal(err)
	}
	hops, err := http.DefaultClient.Do(watch)
	if err != nil {
		t.Fatal(err)
	}
	defer hops.Body.Close()
	for _, c := range table.Channels {
		v := r.Dispatcher.Hold()
		err := r.Dispatcher.Publish(ctx, v.ByName(c.Namespace, c.Name), &event.Event{SpecVersion: "1.0", ID: "1", Source: "s", Type: "t"})
		v.Release()
		if err != nil {
			t.Fatal(err)
		}
		for {
			letters, err := r.Dispatcher.DeadLetters(ctx, channel.DeadLetterQuery{Namespace: c.Namespace})
			if err != nil {
				t.Fatal(err)
			}
			if len(letters) > 0 {
				break
			}
			time.Sleep(10 * time.Millisecond)
		}
	}
	var h adminapi.Hop
	line, err := bufio.NewReader(hops.Body).ReadBytes('\n')
	if err != nil || json.Unmarshal(line, &h) != nil || h.Namespace != "mine" {
		t.Errorf("the first hop is %s, %v", line, err)
	}
	for query, want := range map[string]int{"?namespace=mine": 1, "?channel=theirs/c&namespace=mine": 0} {
		resp, err := http.Get(admin.URL + "/debug/dead-letters" + query)
		if err != nil {
			t.Fatal(err)
		}
		defer resp.Body.Close()
		n := 0
		for all := json.NewDecoder(resp.Body); ; n++ {
			var l channel.DeadLetter
			if err := all.Decode(&l); errors.Is(err, io.EOF) {
				break
			} else if err != nil || l.Channel != "mine/c" {
				t.Fatalf("%s: listed is %+v, %v", query, l, err)
			}
		}
		if n != want {
			t.Errorf("%s: %d are listed, want %d", query, n, want)
		}
	}
}
