package egress

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"time"

	"github.com/sidestep-dev/sidestep/channel/event"
)

// NoWake is the Target.Wake of a step that must not be woken.
const NoWake = "false"

// Waker is an optional extension of Sender that starts a server which has scaled to zero.
type Waker interface {
	// Wake makes a server start by sending it a request without data or credentials. No rate or concurrency limit applies. The request is a
	// GET of the path Target.Wake or, by default, a probe that Knative Serving answers itself.
	//
	// Set "via" to send it straight to Knative's activator rather than to the host in the target's URL.
	Wake(ctx context.Context, t *Target, via Activator) error
}

// Activator is the host and port of a Knative activator, with the headers that name a revision.
type Activator struct {
	Address string
	Headers []event.Attribute
}

const (
	// probeAgent is a User-Agent that makes Knative start a pod without calling the step: queue-proxy answers the request itself. That is
	// undocumented, so we use OPTIONS, which is harmless if it does reach the step.
	probeAgent = "Knative-Activator-Probe"
	// hangUpAfter is how long a wake-up request stays open: long enough for a gateway to forward it. If it stayed open until the
	// pod is ready, it would count as load in addition to the event, and could start a second pod.
	hangUpAfter = 250 * time.Millisecond
	// hangUpAtActivator is how long a wake-up request sent straight to Knative's activator stays open. It is short, so that two
	// dispatchers' requests rarely overlap and start two pods.
	hangUpAtActivator = 50 * time.Millisecond
)

// Wake implements Waker.
func (c *Client) Wake(ctx context.Context, t *Target, via Activator) error {
	e, err := c.endpoint(t)
	if err != nil {
		return err
	}
	stay := hangUpAtActivator
	if !e.lean || via.Address == "" { // send the request to the target's URL, like an event, instead of to the activator
		via, stay = Activator{}, hangUpAfter
	}
	request, hangUp := context.WithCancel(ctx)
	defer hangUp()
	method, agent := http.MethodGet, "Sidestep-Wake"
	if t.Wake == "" {
		method, agent = http.MethodOptions, probeAgent
		request = httptrace.WithClientTrace(request, &httptrace.ClientTrace{WroteHeaders: func() { time.AfterFunc(stay, hangUp) }})
	}
	u, _ := url.Parse(t.URL) // c.endpoint has checked it
	req, err := http.NewRequestWithContext(request, method, u.Scheme+"://"+cmp.Or(via.Address, u.Host)+cmp.Or(t.Wake, "/"), http.NoBody)
	if err != nil {
		return err
	}
	req.Host = e.host
	req.Header.Set("User-Agent", agent)
	for _, h := range via.Headers {
		req.Header.Set(h.Name, h.Value)
	}
	resp, err := e.standard.once.RoundTrip(req)
	if err != nil {
		if request.Err() != nil && ctx.Err() == nil {
			return nil // not a failure: we cancelled the request on purpose after sending it
		}
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode > http.StatusBadRequest { // 400 counts as success, because Knative's queue-proxy answers the probe with it
		return fmt.Errorf("%w: status %d", ErrStatus, resp.StatusCode)
	}
	return nil
}
