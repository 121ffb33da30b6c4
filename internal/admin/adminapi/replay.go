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

// The routes of events that were delivered and are kept, as their channel has spec.retain.
const (
	DeliveredPath = "/api/v1/delivered"
	ReplayPath    = "/api/v1/delivered/replay"
)

// Delivered sums up the delivered events of a step that a choice selects.
type Delivered struct {
	// Flow, Kind, Channel, Subscription and Destination identify the step, as in Step.
	Flow         string `json:"flow,omitempty"`
	Kind         string `json:"kind,omitempty"`
	Channel      string `json:"channel"`
	Subscription string `json:"subscription"`
	Destination  string `json:"destination,omitempty"`
	// Step is the Name of the Step.
	Step string `json:"step,omitempty"`
	// Retain is how long events are kept.
	Retain time.Duration `json:"retainNs"`
	// Events have so many Bytes of data. First and Last are when they were delivered, nil if there is
	// none.
	Events int64      `json:"events"`
	Bytes  int64      `json:"bytes"`
	First  *time.Time `json:"first,omitempty"`
	Last   *time.Time `json:"last,omitempty"`
}

// Replay says, beside a Choice, which events are sent again, and where to. For a flow without a
// step, the events that entered the flow are meant.
type Replay struct {
	// Since and Until bound when they were delivered. Zero: any time.
	Since, Until time.Time
	// To is a URL that gets the events, and no step does; "": they go through the flow.
	To string
}

// Replayer sends events again that were delivered. An *Error that it returns sets the answer's status.
type Replayer interface {
	// Delivered sums up the selected events, for each step that keeps any.
	Delivered(ctx context.Context, c Choice, r Replay) ([]Delivered, error)
	// Replay sends it, and tells how far it is. It ends as Operator.Redrive does.
	Replay(ctx context.Context, c Choice, r Replay, rate float64, tell func(Progress)) error
}

func (r *Replay) query(q url.Values) {
	for name, at := range map[string]time.Time{"since": r.Since, "until": r.Until} {
		if !at.IsZero() {
			q.Set(name, at.Format(time.RFC3339Nano))
		}
	}
	if r.To != "" {
		q.Set("to", r.To)
	}
}

// parseReplay undoes query.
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
	if r.To = q.Get("to"); r.To != "" {
		at, err := url.Parse(r.To)
		if err != nil || at.Host == "" || at.Scheme != "http" && at.Scheme != "https" {
			return r, bad("to is %.80q: want an absolute URL with http or https", r.To)
		}
	}
	return r, nil
}

// ParseTime reads a time in RFC 3339, or how long before now it was.
func ParseTime(text string, now time.Time) (time.Time, error) {
	if ago, err := notation.ParseDuration(text); err == nil && ago >= 0 {
		return now.Add(-ago), nil
	}
	return time.Parse(time.RFC3339, text)
}

// ReplayHandler serves both routes. A nil guard admits every caller.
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
	}, "since", "until"))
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
		follow(w, req, func(ctx context.Context, tell func(Progress)) error { return of.Replay(ctx, c, r, rate, tell) })
		return nil
	}, "since", "until", "to", "rate"))
	return mux
}

// Delivered sums up the delivered events that are kept, for each chosen step.
func (c *Client) Delivered(ctx context.Context, choice Choice, r Replay) ([]Delivered, error) {
	q := choice.Query()
	r.To = ""
	r.query(q)
	return list[Delivered](ctx, c, http.MethodGet, DeliveredPath, q)
}

// Replay sends events again that were delivered. See Redrive.
func (c *Client) Replay(ctx context.Context, choice Choice, r Replay, rate float64, tell func(Progress)) (Progress, error) {
	q := choice.Query()
	r.query(q)
	if rate < 0 {
		q.Set("rate", "unlimited")
	} else {
		q.Set("rate", strconv.FormatFloat(cmp.Or(rate, DefaultRate), 'g', -1, 64))
	}
	return c.follow(ctx, ReplayPath, q, tell)
}
