package egress

import (
	"bytes"
	"context"
	"net/http"
)

// emptyJSONCode is the error with which Fastify, and so a Node function, refuses an empty body of type JSON before it calls the handler.
// An event has such a body if its data comes by reference.
const emptyJSONCode = `"code":"FST_ERR_CTP_EMPTY_JSON_BODY"`

// attempt sends r. If the server refuses an empty JSON body, attempt sends r again without Content-Type. The first request keeps that
// header, because other steps learn the type of their data from it.
func (c *Client) attempt(ctx context.Context, e *endpoint, r *Request, f Format, t clock) Result {
	res := c.post(ctx, e, r, f, t)
	if res.Status != http.StatusBadRequest || r.Event.Size() > 0 || structured(r.Event, f) || !bytes.Contains(res.Body, []byte(emptyJSONCode)) {
		return res
	}
	if r.Once { // the handler may have run, and only have relayed the error of another server
		res.Body = []byte("the step refuses an empty JSON body (" + emptyJSONCode + "); set its delivery.format to json")
		return res
	}
	again, untyped := *r, *r.Event
	again.Event, untyped.DataContentType = &untyped, ""
	return c.post(ctx, e, &again, f, t)
}
