package adminapi_test

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
)

// replayer is a fake Replayer that records its arguments.
type replayer struct {
	choice adminapi.Choice
	replay adminapi.Replay
	rate   float64
}

func (r *replayer) Delivered(_ context.Context, c adminapi.Choice, p adminapi.Replay) ([]adminapi.Delivered, error) {
	r.choice, r.replay = c, p
	return []adminapi.Delivered{{Flow: "shop/greet", Events: 7}}, nil
}

func (r *replayer) Replay(_ context.Context, c adminapi.Choice, p adminapi.Replay, rate float64, report func(adminapi.Progress)) error {
	r.choice, r.replay, r.rate = c, p, rate
	report(adminapi.Progress{Of: 7, Done: 3})
	return errors.New("nobody is there")
}

func TestDaysAreDurations(t *testing.T) {
	t.Parallel()
	r := new(replayer)
	s := httptest.NewServer(adminapi.ReplayHandler(r, nil))
	defer s.Close()
	resp, err := http.Get(s.URL + adminapi.DeliveredPath + "?older-than=1d&since=2d")
	if err != nil {
		t.Fatal(err)
	}
	resp.Body.Close()
	if ago := time.Since(r.replay.Since); r.choice.OlderThan != 24*time.Hour || ago < 48*time.Hour || ago > 49*time.Hour {
		t.Errorf("%s: asked for %+v since %v", resp.Status, r.choice, ago)
	}
}

func TestAReplayArrivesAsItWasAskedFor(t *testing.T) {
	t.Parallel()
	r := new(replayer)
	s := httptest.NewServer(adminapi.ReplayHandler(r, nil))
	defer s.Close()
	api := &adminapi.Client{URL: s.URL}
	choice := adminapi.Choice{Namespace: "shop", Flow: "greet", Type: "a&b=c"}
	p := adminapi.Replay{Since: time.Date(2026, 1, 2, 3, 4, 5, 6, time.UTC), Until: time.Date(2026, 1, 3, 0, 0, 0, 0, time.UTC)}
	kept, err := api.Delivered(t.Context(), choice, p)
	if err != nil || len(kept) != 1 || kept[0].Events != 7 || r.choice != choice || r.replay != p {
		t.Errorf("answered %+v, %v to %+v, %+v", kept, err, r.choice, r.replay)
	}
	p.To = "http://127.0.0.1:1/?a=b"
	for asked, want := range map[float64]float64{0: adminapi.DefaultRate, 0.5: 0.5, adminapi.Unlimited: adminapi.Unlimited} {
		last, err := api.Replay(t.Context(), choice, p, asked, nil)
		if err == nil || err.Error() != "nobody is there" || last.Done != 3 || r.choice != choice || r.replay != p || r.rate != want {
			t.Errorf("answered %+v, %v to %+v, %+v at %v", last, err, r.choice, r.replay, r.rate)
		}
	}
	for query, text := range map[string]string{
		"flow=greet&since=soon":                    "want how long ago",
		"flow=greet&since=1h&until=2h":             "until is before since",
		"flow=greet&to=file:///etc/passwd":         "want an absolute URL",
		"flow=greet&to=/path":                      "want an absolute URL",
		"flow=greet&rate=0":                        "want events a second",
		"flow=greet&form=1":                        "there is no parameter",
		"since=1h":                                 "nothing is chosen",
		"flow=greet&since=1h&since=2h":             "give it once",
		"flow=greet&since=2026-01-31T12:00:00+01Z": "want how long ago",
	} {
		resp, err := http.Post(s.URL+adminapi.ReplayPath+"?"+query, "", nil)
		if err != nil {
			t.Fatal(err)
		}
		var body strings.Builder
		if err := resp.Write(&body); err != nil || resp.StatusCode != http.StatusBadRequest || !strings.Contains(body.String(), text) {
			t.Errorf("%s: %s", query, body.String())
		}
		resp.Body.Close()
	}
}
