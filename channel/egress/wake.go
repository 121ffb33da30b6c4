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
	// Wake sends a request that has no data or credentials, and counts against no limit. The request is a GET of Target.Wake if
	// set, and otherwise a probe that Knative Serving answers itself. With the zero Activator, it goes to the target's URL.
	Wake(ctx context.Context, t *Target, via Activator) error
}

// Activator is the host and port of a Knative activator, with the headers that name a revision.
type Activator struct {
	Address string
	Headers []event.Attribute
}

const (
	// The activator counts a request with probeAgent as demand, and queue-proxy answers it without calling the step. Serving does
	// not document this, so the method is OPTIONS, which is harmless if it gets through.
	probeAgent = "Knative-Activator-Probe"
	// hangUpAfter is how long a wake-up request stays open: long enough for a gateway to forward it. If it stayed open until the
	// pod is ready, it would count as load in addition to the event, and could start a second pod.
	hangUpAfter = 250 * time.Millisecond
	// hangUpAtActivator is shorter than hangUpAfter, so that the wake-up requests of two dispatchers rarely overlap.
	hangUpAtActivator = 50 * time.Millisecond
)

// Wake implements Waker.
func (c *Client) Wake(ctx context.Context, t *Target, via Activator) error {
	e, err := c.endpoint(t)
	if err != nil {
		return err
	}
	stay := hangUpAtActivator
	if !e.lean || via.Address == "" { // use the URL, as the events do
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
			return nil // we hung up
		}
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode > http.StatusBadRequest { // queue-proxy answers 400
		return fmt.Errorf("%w: status %d", ErrStatus, resp.StatusCode)
	}
	return nil
}
