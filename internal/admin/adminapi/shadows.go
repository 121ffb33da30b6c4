package adminapi

import (
	"cmp"
	"context"
	"math"
	"net/http"
	"slices"
	"time"
)

// ShadowsPath returns one Shadow per line. With data=true, it includes the event data in which the answers differ.
const ShadowsPath = "/api/v1/shadows"

// Shadow compares a step with its shadow, a second service that receives the same events. Each process reports only the events
// that it sent itself.
type Shadow struct {
	// Flow, Kind, Channel, Subscription and Destination identify the step, as in Step.
	Flow         string `json:"flow,omitempty"`
	Kind         string `json:"kind,omitempty"`
	Channel      string `json:"channel"`
	Subscription string `json:"subscription"`
	Destination  string `json:"destination"`
	// Shadow is the shadow's address, and Share is the fraction of events that it should receive.
	Shadow string  `json:"shadow"`
	Share  float64 `json:"share"`
	// Name and ShadowName are the display names of the step and the shadow. If empty, the address serves as the name.
	Name       string `json:"name,omitempty"`
	ShadowName string `json:"shadowName,omitempty"`
	// Since is when the comparison began.
	Since time.Time `json:"since"`
	// Compared counts the events that both services answered. Different is how many of them got different answers. Failed counts
	// the events that the shadow did not answer; Problem is the latest such error. Skipped counts the events not sent to the
	// shadow for lack of capacity.
	Compared  int64  `json:"compared"`
	Different int64  `json:"different"`
	Failed    int64  `json:"failed"`
	Skipped   int64  `json:"skipped"`
	Problem   string `json:"problem,omitempty"`
	// StepTook and ShadowTook are the latencies for the compared events.
	StepTook   Times `json:"stepTook"`
	ShadowTook Times `json:"shadowTook"`
	// Differences lists the fields in which the answers differ, the most frequent first.
	Differences []Difference `json:"differences,omitempty"`
}

// Difference is a field in which two answers differ: the step's, and that of a second service that gets the same events (Shadow).
type Difference struct {
	// At names the part that differs: "status", "type" or "data". If data was requested, it is a full path such as "data.price".
	At     string `json:"at"`
	Events int64  `json:"events"`
	// ID and Source identify the last event with this difference. Step and Shadow are the values that each returned.
	ID     string `json:"id"`
	Source string `json:"source"`
	Step   string `json:"step,omitempty"`
	Shadow string `json:"shadow,omitempty"`
}

// Times summarises call latencies, accurate to within 5 %.
type Times struct {
	P50 time.Duration `json:"p50Ns"`
	P99 time.Duration `json:"p99Ns"`
	// Calls is the latency histogram.
	Calls []Calls `json:"calls,omitempty"`
}

// Calls is a histogram bucket: the number of calls with a given duration.
type Calls struct {
	Took  time.Duration `json:"tookNs"`
	Calls int64         `json:"calls"`
}

// NewTimes computes the Times of some calls, which may come from several processes.
func NewTimes(calls []Calls) Times {
	calls = slices.Clone(calls)
	slices.SortFunc(calls, func(a, b Calls) int { return cmp.Compare(a.Took, b.Took) })
	joined := calls[:0]
	all := int64(0)
	for _, c := range calls {
		all += c.Calls
		if n := len(joined); n > 0 && joined[n-1].Took == c.Took {
			joined[n-1].Calls += c.Calls
			continue
		}
		joined = append(joined, c)
	}
	at := func(part float64) time.Duration {
		left := int64(math.Ceil(part * float64(all)))
		for _, c := range joined {
			if left -= c.Calls; left <= 0 {
				return c.Took
			}
		}
		return 0
	}
	return Times{P50: at(0.5), P99: at(0.99), Calls: joined}
}

// Join adds another process's report of the same shadow.
func (s *Shadow) Join(more *Shadow) {
	if more.Since.Before(s.Since) {
		s.Since = more.Since
	}
	s.Compared += more.Compared
	s.Different += more.Different
	s.Failed += more.Failed
	s.Skipped += more.Skipped
	s.Problem = cmp.Or(s.Problem, more.Problem)
	s.StepTook = NewTimes(slices.Concat(s.StepTook.Calls, more.StepTook.Calls))
	s.ShadowTook = NewTimes(slices.Concat(s.ShadowTook.Calls, more.ShadowTook.Calls))
	for _, d := range more.Differences {
		if i := slices.IndexFunc(s.Differences, func(o Difference) bool { return o.At == d.At }); i >= 0 {
			s.Differences[i].Events += d.Events
		} else {
			s.Differences = append(s.Differences, d)
		}
	}
	slices.SortStableFunc(s.Differences, func(a, b Difference) int { return cmp.Compare(b.Events, a.Events) })
}

// ShadowHandler serves ShadowsPath. The callback may include event data only if payloads is set. A nil guard admits every caller.
func ShadowHandler(of func(c Choice, payloads bool) []Shadow, guard Guard) http.Handler {
	h := &handler{guard: guard}
	return h.read(func(w http.ResponseWriter, r *http.Request, c Choice) error {
		data, err := wantsData(r)
		if err == nil {
			lines(w, of(c, data))
		}
		return err
	}, "data")
}

// Shadows returns the reports of the chosen steps' shadows, with events' data if data is true.
func (c *Client) Shadows(ctx context.Context, choice Choice, data bool) ([]Shadow, error) {
	q := choice.Query()
	if data {
		q.Set("data", "true")
	}
	return list[Shadow](ctx, c, http.MethodGet, ShadowsPath, q)
}
