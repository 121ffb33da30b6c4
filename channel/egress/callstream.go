package egress

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptrace"

	"github.com/sidestep-dev/sidestep/channel/event"
)

// callPayload is the body of a Call that has a Payload. Its methods do nothing on a nil receiver.
type callPayload struct {
	*outgoing
	sent *upload
}

// attachPayload returns req with the Payload as its body.
func (x *callExchange) attachPayload(req *http.Request) (_ *http.Request, err error) {
	if x.Payload == nil || x.Payload.Size() == 0 {
		return req, nil
	}
	ctx, p := req.Context(), &callPayload{&outgoing{stream: &event.Event{Payload: x.Payload}, length: x.Payload.Size()}, newUpload()}
	req.ContentLength, req.GetBody = p.length, func() (io.ReadCloser, error) { return p.open(ctx) }
	if req.Body, err = p.open(ctx); err != nil {
		return nil, err
	}
	x.payload = p
	return req.WithContext(httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		WroteHeaders: p.sent.begin, WroteRequest: func(i httptrace.WroteRequestInfo) { p.sent.end(i.Err) },
	})), nil
}

// failure returns the error from reading the payload, if any. Such an error overrides the response, as the request was incomplete.
func (p *callPayload) failure() error {
	if p == nil {
		return nil
	}
	return p.broken()
}

// finish waits for the upload to complete if the server accepted the call before reading the whole body. See lingeringConn.
func (p *callPayload) finish(ctx context.Context, resp *http.Response) error {
	if p == nil || resp.StatusCode >= http.StatusMultipleChoices || resp.Close || resp.TLS != nil {
		return nil
	}
	if err := p.sent.await(ctx); !errors.Is(err, context.DeadlineExceeded) { // on a timeout, trust the success status
		return err
	}
	return nil
}
