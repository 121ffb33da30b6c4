package adminapi

import (
	"context"
	"io"
	"net/http"
	"strings"
)

// SendPath is the route that posts an event to the channel that is chosen. The request is a
// CloudEvent, and the response is the same as from the channel's own address.
const SendPath = "/api/v1/send"

// Door posts the event in a request to a channel, "namespace/name", and writes the response.
type Door func(w http.ResponseWriter, r *http.Request, channel string) error

// SendHandler serves SendPath. A nil guard admits every caller.
func SendHandler(door Door, guard Guard) http.Handler {
	h := &handler{guard: guard}
	return h.act(func(w http.ResponseWriter, r *http.Request, c Choice) error {
		namespace, _, whole := strings.Cut(c.Channel, "/")
		if !whole || c.Namespace != "" && c.Namespace != namespace {
			return bad("channel is %.80q: want NAMESPACE/NAME, in the namespace that is chosen", c.Channel)
		}
		return door(w, r, c.Channel)
	})
}

// Message is a CloudEvent in HTTP form. Length is the size of Body, or negative if unknown.
type Message struct {
	Header http.Header
	Body   io.Reader
	Length int64
}

// Send posts an event to choice.Channel. It returns the response even for an error status. The caller must close the body.
func (c *Client) Send(ctx context.Context, choice Choice, e Message) (*http.Response, error) {
	req, err := c.request(ctx, http.MethodPost, SendPath, choice.Query(), e.Body)
	if err != nil {
		return nil, err
	}
	req.ContentLength = e.Length
	for name, values := range e.Header {
		if strings.HasPrefix(name, "Ce-") || name == "Content-Type" || name == "Prefer" {
			req.Header[name] = values
		}
	}
	req.Header.Set("Accept-Encoding", "identity") // keeps net/http from decompressing the response
	return c.client().Do(req)
}
