package adminapi

import (
	"context"
	"net/http"
)

// TryNowPath immediately retries the events that are waiting for their next attempt. It returns one Tried.
const TryNowPath = "/api/v1/try-now"

// Tried reports how many events are being retried immediately.
type Tried struct {
	Events int64 `json:"events"`
}

// TryNowHandler serves TryNowPath. A nil guard admits every caller.
func TryNowHandler(do func(ctx context.Context, c Choice) (int64, error), guard Guard) http.Handler {
	h := &handler{guard: guard}
	return h.act(func(w http.ResponseWriter, r *http.Request, c Choice) error {
		events, err := do(r.Context(), c)
		if err == nil {
			lines(w, []Tried{{events}})
		}
		return err
	})
}

// TryNow immediately retries the events that are waiting for their next attempt at the chosen steps.
func (c *Client) TryNow(ctx context.Context, choice Choice) (events int64, err error) {
	all, err := list[Tried](ctx, c, http.MethodPost, TryNowPath, choice.Query())
	if err != nil || len(all) == 0 {
		return 0, err
	}
	return all[0].Events, nil
}
