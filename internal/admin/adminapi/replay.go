package adminapi

import (
	"cmp"
	"context"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/sidestep-dev/sidestep/internal/base/notation"
)

// The routes for delivered events, which a channel retains if it sets spec.retain.
const (
	DeliveredPath = "/api/v1/delivered"
	ReplayPath    = "/api/v1/delivered/replay"
)

// Delivered summarises one step's retained events that match a Choice.
type Delivered struct {
	// Flow, Kind, Channel, Subscription and Destination identify the step, as in Step.
	Flow         string `json:"flow,omitempty"`
	Kind         string `json:"kind,omitempty"`
	Channel      string `json:"channel"`
	Subscription string `json:"subscription"`
	Destination  string `json:"destination,omitempty"`
	// Step is the step's display name.
	Step string `json:"step,omitempty"`
	// Retain is how long events are kept.
	Retain time.Duration `json:"retainNs"`
	// Events counts the events, and Bytes is their total data size. First and Last are the earliest and latest delivery times, or
	// nil if there are no events.
	Events int64      `json:"events"`
	Bytes  int64      `json:"bytes"`
	First  *time.Time `json:"first,omitempty"`
	Last   *time.Time `json:"last,omitempty"`
}

// Replay holds the options for resending delivered events, in addition to a Choice. Choosing a flow without a step resends the events that
// entered the flow.
type Replay struct {
	// Since and Until bound the delivery time. A zero value leaves that end open.
	Since, Until time.Time
	// To is a URL that receives the events instead of the flow's steps. If it is empty, the events go through the flow.
	To string
	// Resume, if set, is the last Progress.Resume of the same replay, which then continues from there.
	Resume string
}

// Replayer resends delivered events. An *Error that it returns sets the response status.
type Replayer interface {
	// Delivered returns one summary of the selected events for each step that retains delivered events.
	Delivered(ctx context.Context, c Choice, r Replay) ([]Delivered, error)
	// Replay resends the selected events and reports its progress. It stops under the same conditions as Operator.Redrive.
	Replay(ctx context.Context, c Choice, r Replay, rate float64, report func(Progress)) error
}

func (r *Replay) query(q url.Values) {
	for name, at := range map[string]time.Time{"since": r.Since, "until": r.Until} {
		if !at.IsZero() {
			q.Set(name, at.Format(time.RFC3339Nano))
		}
	}
	if r.Resume != "" {
		q.Set("resume", r.Resume)
	}
	if r.To != "" {
		q.Set("to", r.To)
	}
}

// parseReplay is the inverse of Replay.query.
func parseReplay(q url.Values) (r Replay, err error) {
	for name, to := range map[string]*time.Time{"since": &r.Since, "until": &r.Until} {
		if text := q.Get(name); text != "" {
			if *to, err = ParseTime(text, time.Now()); err != nil {
				return r, bad("%s is %.40q: want how long ago, such as 2h, or a time such as 2026-01-31T12:00:00Z", name, text)
			}
		}
	}
	if !r.Since.IsZero() && !r.Until.IsZero() && r.Until.Before(r.Since) {
		return r, bad("until is before since: nothing was delivered between them")
	}
	r.Resume = q.Get("resume")
	if r.To = q.Get("to"); r.To != "" {
		at, err := url.Parse(r.To)
		if err != nil || at.Host == "" || at.Scheme != "http" && at.Scheme != "https" {
			return r, bad("to is %.80q: want an absolute URL with http or https", r.To)
		}
	}
	return r, nil
}

// ParseTime parses an RFC 3339 time, or a duration such as "2h", which means that long before now.
func ParseTime(text string, now time.Time) (time.Time, error) {
	if ago, err := notation.ParseDuration(text); err == nil && ago >= 0 {
		return now.Add(-ago), nil
	}
	return time.Parse(time.RFC3339, text)
}

// ReplayHandler serves DeliveredPath and ReplayPath. A nil guard admits every caller.
func ReplayHandler(of Replayer, guard Guard) http.Handler {
	h := &handler{guard: guard}
	mux := http.NewServeMux()
	mux.HandleFunc("GET "+DeliveredPath, h.read(func(w http.ResponseWriter, req *http.Request, c Choice) error {
		r, err := parseReplay(req.URL.Query())
		if err != nil {
			return err
		}
		all, err := of.Delivered(req.Context(), c, r)
		if err == nil {
			lines(w, all)
		}
		return err
	}, "since", "until", "resume"))
	mux.HandleFunc("POST "+ReplayPath, h.act(func(w http.ResponseWriter, req *http.Request, c Choice) error {
		q := req.URL.Query()
		r, err := parseReplay(q)
		if err != nil {
			return err
		}
		rate, err := parseRate(q.Get("rate"))
		if err != nil {
			return err
		}
		follow(w, req, func(ctx context.Context, report func(Progress)) error { return of.Replay(ctx, c, r, rate, report) })
		return nil
	}, "since", "until", "resume", "to", "rate"))
	return mux
}

// Delivered summarises the retained events of each chosen step.
func (c *Client) Delivered(ctx context.Context, choice Choice, r Replay) ([]Delivered, error) {
	q := choice.Query()
	r.To = ""
	r.query(q)
	return list[Delivered](ctx, c, http.MethodGet, DeliveredPath, q)
}

// Replay resends delivered events. See Redrive for rate and report.
func (c *Client) Replay(ctx context.Context, choice Choice, r Replay, rate float64, report func(Progress)) (Progress, error) {
	q := choice.Query()
	r.query(q)
	if rate < 0 {
		q.Set("rate", "unlimited")
	} else {
		q.Set("rate", strconv.FormatFloat(cmp.Or(rate, DefaultRate), 'g', -1, 64))
	}
	return c.follow(ctx, ReplayPath, q, report)
}
