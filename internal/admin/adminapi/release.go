package adminapi

import (
	"context"
	"net/http"
)

// ReleasePath is for events that are blocked because this process has not seen the flow version that they need. It lets them continue with
// the version that the process has.
const ReleasePath = "/api/v1/release"

// ReleaseHandler serves ReleasePath. A nil guard admits every caller.
func ReleaseHandler(do func(ctx context.Context, c Choice) error, guard Guard) http.Handler {
	h := &handler{guard: guard}
	return h.act(func(w http.ResponseWriter, r *http.Request, c Choice) error {
		if c.Flow+c.Channel == "" {
			return bad("say which by flow=NAMESPACE/NAME, or a workflow by channel=NAMESPACE/NAME")
		}
		err := do(r.Context(), c)
		if err == nil {
			w.WriteHeader(http.StatusOK)
		}
		return err
	})
}

// Release calls ReleasePath.
func (c *Client) Release(ctx context.Context, choice Choice) error {
	_, err := list[struct{}](ctx, c, http.MethodPost, ReleasePath, choice.Query())
	return err
}
