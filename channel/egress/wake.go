package egress

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"slices"
	"sync"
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

// Lister is an optional extension of Replicas, with which Wake reaches every pod.
type Lister interface {
	// Each calls visit with the Address and Host (see Replica) of each pod. visit must not block.
	Each(visit func(address, host string))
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
	var pods []endpoint
	if all, ok := c.routeTo(e, 0).replicas.(Lister); ok && t.Wake != "" && via.Address == "" {
		all.Each(func(address, host string) {
			at := *e
			at.server = address
			at.setHost(host)
			pods = append(pods, at)
		})
	}
	if len(pods) < 2 {
		return e.wake(ctx, t, via)
	}
	// Wake every pod, because the event's pod is chosen only when the event comes.
	errs := make([]error, len(pods))
	var waking sync.WaitGroup
	for i := range pods {
		waking.Go(func() { errs[i] = pods[i].wake(ctx, t, via) })
	}
	if waking.Wait(); slices.Contains(errs, nil) {
		return nil
	}
	return errs[0]
}

func (e *endpoint) wake(ctx context.Context, t *Target, via Activator) error {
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
	req, err := http.NewRequestWithContext(request, method, u.Scheme+"://"+cmp.Or(via.Address, e.server, u.Host)+cmp.Or(t.Wake, "/"), http.NoBody)
	if err != nil {
		return err
	}
	req.Host = e.host
	req.Header.Set("User-Agent", agent)
	for _, h := range via.Headers {
		req.Header.Set(h.Name, h.Value)
	}
	resp, err := e.transport(true).RoundTrip(req)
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
