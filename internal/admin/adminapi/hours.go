package adminapi

import (
	"context"
	"net/http"
	"time"
)

// HoursPath is the route of the last hour: one Hour a line.
const HoursPath = "/api/v1/hours"

// HourMinutes is how many minutes an Hour has.
const HourMinutes = 60

// Hour counts a subscription's calls in one process for each minute of the last hour. Last is when
// the current minute began.
type Hour struct {
	Channel      string    `json:"channel"`
	Subscription string    `json:"subscription"`
	Last         time.Time `json:"last"`
	// Calls were made of the step, and Failed of them failed.
	Calls  [HourMinutes]int64 `json:"calls"`
	Failed [HourMinutes]int64 `json:"failed"`
	// Lag is how many events had yet to be settled, or waited for a late answer or in a join; -1: that is not known.
	Lag [HourMinutes]int64 `json:"lag"`
}

// Join adds another process's numbers for the same subscription. All of them tell the same Lag.
func (h *Hour) Join(more *Hour) {
	if more.Last.After(h.Last) {
		*h, more = *more, &Hour{Last: h.Last, Calls: h.Calls, Failed: h.Failed, Lag: h.Lag}
	}
	late := int(h.Last.Sub(more.Last) / time.Minute) // it was asked before the minute was over
	for i := late; i < HourMinutes; i++ {
		at := i - late
		h.Calls[at] += more.Calls[i]
		h.Failed[at] += more.Failed[i]
		h.Lag[at] = max(h.Lag[at], more.Lag[i])
	}
}

// HoursHandler serves HoursPath. A nil guard admits every caller.
func HoursHandler(of func(c Choice) []Hour, guard Guard) http.Handler {
	h := &handler{guard: guard}
	return h.read(func(w http.ResponseWriter, _ *http.Request, c Choice) error {
		lines(w, of(c))
		return nil
	})
}

// Hours tells of the last hour of the subscriptions chosen.
func (c *Client) Hours(ctx context.Context, choice Choice) ([]Hour, error) {
	return list[Hour](ctx, c, http.MethodGet, HoursPath, choice.Query())
}
