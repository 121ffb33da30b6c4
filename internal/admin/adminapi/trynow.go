package adminapi

import (
	"context"
	"net/http"
)

// TryNowPath is the route that has events be tried at once which wait for another attempt: one Tried.
const TryNowPath = "/api/v1/try-now"

// Tried is how many events are tried at once.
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

// TryNow has the events that wait for another attempt at the steps chosen be tried at once.
func (c *Client) TryNow(ctx context.Context, choice Choice) (events int64, err error) {
	all, err := list[Tried](ctx, c, http.MethodPost, TryNowPath, choice.Query())
	if err != nil || len(all) == 0 {
		return 0, err
	}
	return all[0].Events, nil
}
