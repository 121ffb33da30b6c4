package command

import (
	"encoding/json"
	"net/http/httptest"
	"slices"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
)

// memory fakes the event history of one dispatcher with a fixed list of delivery attempts.
type memory []adminapi.Hop

func (m memory) Events(c adminapi.Choice) adminapi.Seen {
	names := c.Events.EventNames()
	var hops []adminapi.Hop
	for _, h := range m {
		if names == nil && c.MeansHop(&h) || slices.Contains(names, adminapi.EventName{h.Source, h.ID}) {
			hops = append(hops, h)
		}
	}
	return adminapi.Seen{Events: adminapi.Ways(hops)}
}

func (m memory) Activity(adminapi.Choice) []adminapi.Activity { return nil }

// The command must assemble an event's full timeline even if steps change its id, so that each dispatcher knows a different id.
func TestAnEventIsFollowedFromDispatcherToDispatcher(t *testing.T) {
	t.Parallel()
	begin := time.Now().Add(-time.Minute)
	hop := func(at time.Duration, id, answer string) adminapi.Hop {
		return adminapi.Hop{Start: begin.Add(at), ID: id, Source: "/s", AnswerID: answer, AnswerSource: "/s", Leg: adminapi.ToStep, Namespace: "shop", Channel: "c", Status: 200}
	}
	f := &Fleet{Namespace: "shop"}
	for _, m := range []memory{{hop(1, "a", "b")}, {hop(2, "b", "c"), hop(9, "x", "")}, {hop(3, "c", "")}} {
		s := httptest.NewServer(adminapi.HistoryHandler(m, nil))
		t.Cleanup(s.Close)
		f.Dispatchers = append(f.Dispatchers, Dispatcher{Name: "d", Client: &adminapi.Client{URL: s.URL}})
	}
	out, notes, status := run(t, "sidestep", f, "events", "a", "-n", "shop", "-o", "json")
	var way adminapi.Event
	if err := json.Unmarshal([]byte(out), &way); err != nil || status != 0 || len(way.Hops) != 3 || way.Hops[2].ID != "c" {
		t.Errorf("%d, %v: %s%s", status, err, out, notes)
	}
}
