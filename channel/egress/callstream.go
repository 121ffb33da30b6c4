package egress

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptrace"

	"github.com/sidestep-dev/sidestep/channel/event"
)

// callPayload is the body of a Call that has a Payload. Its methods do nothing if it is nil.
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

// failure says why the payload could not be read. The server has not got it then, whatever it answers.
func (p *callPayload) failure() error {
	if p == nil {
		return nil
	}
	return p.broken()
}

// finish lets a server read on that has accepted the call before it had all of the body: see lingeringConn.
func (p *callPayload) finish(ctx context.Context, resp *http.Response) error {
	if p == nil || resp.StatusCode >= http.StatusMultipleChoices || resp.Close || resp.TLS != nil {
		return nil
	}
	if err := p.sent.await(ctx); !errors.Is(err, context.DeadlineExceeded) { // else it has had its time, and its word counts
		return err
	}
	return nil
}
