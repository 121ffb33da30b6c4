package adminapi

import (
	"context"
	"net/http"
	"time"
)

// HoursPath returns per-minute statistics for the last hour, one Hour per line.
const HoursPath = "/api/v1/hours"

// HourMinutes is how many minutes an Hour has.
const HourMinutes = 60

// Hour counts a subscription's calls in one process for each minute of the last hour. Last is when
// the current minute began.
type Hour struct {
	Channel      string    `json:"channel"`
	Subscription string    `json:"subscription"`
	Last         time.Time `json:"last"`
	// Calls counts the step's calls, and Failed counts its failed calls.
	Calls  [HourMinutes]int64 `json:"calls"`
	Failed [HourMinutes]int64 `json:"failed"`
	// Lag is each minute's backlog, or -1 if unknown. It counts unacked events, and those that await a join or an asynchronous answer.
	Lag [HourMinutes]int64 `json:"lag"`
}

// Join adds another process's counts for the same subscription to h. For Lag it keeps the maximum instead, because all processes
// report the same backlog.
func (h *Hour) Join(more *Hour) {
	if more.Last.After(h.Last) {
		*h, more = *more, &Hour{Last: h.Last, Calls: h.Calls, Failed: h.Failed, Lag: h.Lag}
	}
	late := int(h.Last.Sub(more.Last) / time.Minute) // minutes to shift by, in case the processes were queried in different minutes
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

// Hours returns the last hour's statistics for the chosen subscriptions.
func (c *Client) Hours(ctx context.Context, choice Choice) ([]Hour, error) {
	return list[Hour](ctx, c, http.MethodGet, HoursPath, choice.Query())
}
