package replica

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/claimcheck/faultstore"
	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/admin/command"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/memstore"
)

// admitting returns a Guard that grants the given tokens access to the namespace "n".
func admitting(tokens ...string) Guard {
	return func(w http.ResponseWriter, r *http.Request, namespace string) bool {
		for _, token := range tokens {
			if namespace == "n" && r.Header.Get("Authorization") == "Bearer "+token {
				return true
			}
		}
		http.Error(w, "may not", http.StatusForbidden)
		return false
	}
}

// pausedFleet starts two replicas that share their stores. The step on their channel n/c is paused.
func pausedFleet(t *testing.T, changes ...func(*Engine)) []*Replica {
	t.Helper()
	return fleetWith(t, memstore.New(), []*channel.Channel{{Namespace: "n", Name: "c", Subscriptions: []*channel.Subscription{
		{UID: "u", Namespace: "n", Name: "s", Subscriber: &egress.Target{URL: "http://step.invalid"}, Step: "charge", Paused: true},
	}}}, changes...)
}

// fleetWith starts two replicas that share their stores. Each channel must have one subscription.
func fleetWith(t *testing.T, payloads claimcheck.Store, table []*channel.Channel, changes ...func(*Engine)) (all []*Replica) {
	t.Helper()
	c, e := config(t)
	for _, change := range changes {
		change(&e)
	}
	keys, err := claimcheck.NewKeys(bytes.Repeat([]byte("k"), 32))
	if err != nil {
		t.Fatal(err)
	}
	room, err := claimcheck.New(claimcheck.Config{Stores: map[string]claimcheck.Store{"main": payloads}, Current: "main", Keys: keys})
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range table {
		if _, err := e.Backend.EnsureLog(t.Context(), backend.Log{Name: c.LogName(), Groups: &backend.Groups{{Name: c.Subscriptions[0].UID}}}); err != nil {
			t.Fatal(err)
		}
	}
	for range 2 {
		if e.Claims, err = channel.NewClaims(channel.ClaimsConfig{Room: room}); err != nil {
			t.Fatal(err)
		}
		e.Links = room.Handler()
		r, err := open(c, e)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := r.Dispatcher.Apply(&channel.Table{Channels: table}); err != nil {
			t.Fatal(err)
		}
		ended := make(chan error, 1)
		go func() {
			ended <- errors.Join(r.Serve(t.Context(), Life{Guard: admitting("viewer", "operator"), Actors: admitting("operator")}), r.Close())
		}()
		t.Cleanup(func() {
			http.DefaultClient.CloseIdleConnections()
			if err := <-ended; err != nil {
				t.Error(err)
			}
		})
		all = append(all, r)
	}
	return all
}

// Step a passes a large answer to step b in memory. Step b fails, and its input cannot be stored, so the record stays in a's log.
func TestARunThatCannotBeStoredIsShownAtTheStepThatItHasReached(t *testing.T) {
	t.Parallel()
	for _, status := range []int{http.StatusInternalServerError, http.StatusBadRequest} {
		t.Run(http.StatusText(status), func(t *testing.T) {
			t.Parallel()
			payloads := faultstore.New(memstore.New())
			steps := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if _, _ = io.Copy(io.Discard, r.Body); r.URL.Path == "/b" {
					payloads.Down(claimcheck.ErrFull)
					w.WriteHeader(status)
					return
				}
				for _, name := range []string{"Ce-Specversion", "Ce-Id", "Ce-Source", "Ce-Type"} {
					w.Header()[name] = r.Header[name]
				}
				_, _ = w.Write(make([]byte, 2<<20))
			}))
			defer steps.Close()
			var table []*channel.Channel
			for _, name := range []string{"a", "b"} {
				table = append(table, &channel.Channel{Namespace: "n", Name: name, ShortCircuit: channel.Always, Subscriptions: []*channel.Subscription{
					{UID: name, Namespace: "n", Name: name, Step: name, Subscriber: &egress.Target{URL: steps.URL + "/" + name}, Policy: egress.Policy{Retry: 5}},
				}})
			}
			table[0].Subscriptions[0].Reply = &channel.Destination{Channel: "n/b"}
			replicas := fleetWith(t, payloads, table, func(e *Engine) { e.Settings.Tuning.CheckpointAfter = time.Hour })
			if err := replicas[0].Dispatcher.Publish(t.Context(), table[0], &event.Event{SpecVersion: "1.0", ID: "1", Source: "/shop", Type: "t"}); err != nil {
				t.Fatal(err)
			}
			fleet := &command.Fleet{Namespace: "n"}
			for _, r := range replicas {
				_, _, admin := r.Addresses()
				fleet.Dispatchers = append(fleet.Dispatchers, command.Dispatcher{Name: admin, Client: &adminapi.Client{URL: "http://" + admin, Token: "viewer"}})
			}
			for _, want := range [][2]string{
				{"runs", `1 +b .*wait for the payload store`},
				{"flows", `(?s) a [^\n]* 0 +- +-\n.* b [^\n]* 1 +\d+ \w+ +-\n`}, // a row ends with its lag, its oldest event's age, and its dead letters
			} {
				await.For(t, want[0], func() error {
					var out bytes.Buffer
					command.Run(t.Context(), command.Program{
						Name: "sidestep", Args: []string{want[0], "-n", "n"}, Stdout: &out, Stderr: &out,
						Connect: func(context.Context, command.Cluster) (*command.Fleet, error) { return fleet, nil },
					})
					if !regexp.MustCompile(want[1]).Match(out.Bytes()) {
						return errors.New(out.String())
					}
					return nil
				})
			}
		})
	}
}

func TestAllDispatchersKnowOfACancellationWhenItReturns(t *testing.T) {
	t.Parallel()
	replicas := pausedFleet(t)
	v := replicas[0].Dispatcher.Hold()
	defer v.Release()
	for _, id := range []string{"order-1", "order-2", "twice", "twice"} {
		if err := replicas[0].Dispatcher.Publish(t.Context(), v.ByLog("n/c"), &event.Event{SpecVersion: "1.0", ID: id, Source: "/shop", Type: "t"}); err != nil {
			t.Fatal(err)
		}
	}
	fleetOf := func(token string) *command.Fleet {
		f := &command.Fleet{Namespace: "n"}
		for _, r := range replicas {
			_, _, admin := r.Addresses()
			f.Dispatchers = append(f.Dispatchers, command.Dispatcher{Name: admin, Client: &adminapi.Client{URL: "http://" + admin, Token: token}})
		}
		return f
	}
	known := func(want int) {
		t.Helper()
		for i, r := range replicas {
			if got := len(r.Dispatcher.Cancellations()); got != want {
				t.Errorf("dispatcher %d knows %d cancellations, want %d", i, got, want)
			}
		}
	}
	says := func(token, line string, status int, want string) {
		t.Helper()
		var out bytes.Buffer
		got := command.Run(t.Context(), command.Program{
			Name: "sidestep", Args: append(strings.Fields(line), "-n", "n"), Stdout: &out, Stderr: &out,
			Connect: func(context.Context, command.Cluster) (*command.Fleet, error) { return fleetOf(token), nil },
		})
		if got != status || !strings.Contains(out.String(), want) {
			t.Errorf("%s of a %s ends with %d and\n%s\nwant %d and %q", line, token, got, &out, status, want)
		}
	}
	says("viewer", "runs", 0, "the step to resume")
	says("viewer", "why order-1", 0, "order-1 is waiting: charge is paused")
	says("viewer", "cancel order-1 --yes", 1, "may not")
	says("operator", "cancel order-1", 2, "add --yes")
	says("operator", "cancel twice --yes", 1, "cancel twice --entry")
	says("operator", "cancel nobody --yes", 1, "no unfinished run")
	says("viewer", "runs --reason late", 1, "want one of turn")
	known(0)
	says("operator", "cancel order-1 --yes", 0, "order-1 is cancelled")
	known(1)
	says("viewer", "flows -o json", 0, `"lag":3,`)
	says("viewer", "why order-1", 0, "order-1 is cancelled")
	says("viewer", "runs --reason cancelled -o json", 0, `"id":"order-1"`)
	says("viewer", "runs --id order-2 --type other", 0, "Found no unfinished run")

	// With wait set, Cancel returns only after the other dispatchers have had time to poll.
	if _, err := fleetOf("operator").Dispatchers[1].Cancel(t.Context(), adminapi.Choice{Namespace: "n", ID: "order-2"}, true); err != nil {
		t.Fatal(err)
	}
	for len(replicas[0].Dispatcher.Cancellations()) < 2 {
		says("viewer", "flows", 0, "charge") // only passes time until replica 0 has seen the cancellation
	}
}
