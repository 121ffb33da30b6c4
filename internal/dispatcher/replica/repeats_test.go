package replica

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/admin/command"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

func TestWhyTellsOfRepeatsBesideTheirRun(t *testing.T) {
	t.Parallel()
	step := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusNoContent) }))
	t.Cleanup(step.Close)
	r := pausedFleet(t)[0]
	events, _, admin := r.Addresses()
	apply := func(paused bool) {
		t.Helper()
		charge := func(uid string) []*channel.Subscription {
			return []*channel.Subscription{{UID: uid, Namespace: "n", Name: uid, Subscriber: &egress.Target{URL: step.URL}, Step: "charge", Paused: paused}}
		}
		table := &channel.Table{Channels: []*channel.Channel{
			{Namespace: "n", Name: "d", Deduplicate: time.Hour, Subscriptions: charge("s")},
			{Namespace: "n", Name: "b-kn-broker", Deduplicate: time.Hour, Broker: true},
			{Namespace: "n", Name: "t-kn-trigger", Trigger: &channel.Trigger{Broker: "n/b-kn-broker"}, Subscriptions: charge("t")},
		}}
		for _, c := range table.Channels {
			groups := backend.Groups{}
			for _, s := range c.Subscriptions {
				groups = append(groups, backend.Group{Name: s.UID})
			}
			if _, err := r.Dispatcher.Backend.EnsureLog(t.Context(), backend.Log{Name: c.LogName(), Groups: &groups}); err != nil {
				t.Fatal(err)
			}
		}
		if _, err := r.Dispatcher.Apply(table); err != nil {
			t.Fatal(err)
		}
	}
	says := func(id, state string) {
		t.Helper()
		await.For(t, "why "+id, func() error {
			var out strings.Builder
			command.Run(t.Context(), command.Program{
				Name: "kubectl-sidestep", Args: []string{"why", id}, In: strings.NewReader(""), Stdout: &out, Stderr: &out,
				Connect: func(context.Context, command.Cluster) (*command.Fleet, error) {
					return &command.Fleet{Namespace: "n", Dispatchers: []command.Dispatcher{{Client: &adminapi.Client{URL: "http://" + admin, Token: "viewer"}}}}, nil
				},
			})
			if text := out.String(); !strings.HasPrefix(text, id+" is "+state) || strings.Count(text, id+" is ") != 1 || !strings.Contains(text, id+" was posted again 2 times") {
				return fmt.Errorf("it says:\n%s", text)
			}
			return nil
		})
	}

	apply(true)
	orders := map[string]string{"d": "to-channel", "b-kn-broker": "to-broker"}
	for to, id := range orders {
		for range 3 {
			req, _ := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+events+"/n/"+to, nil)
			req.Header = http.Header{"Ce-Specversion": {"1.0"}, "Ce-Id": {id}, "Ce-Source": {"/shop"}, "Ce-Type": {"order"}}
			resp, err := http.DefaultClient.Do(req)
			if err != nil || resp.Body.Close() != nil || resp.StatusCode != http.StatusAccepted {
				t.Fatal(resp, err)
			}
		}
		says(id, "waiting")
	}
	apply(false)
	for _, id := range orders {
		says(id, "completed")
	}
}
