package colocate

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/colocate/wire"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// Limits on handshakes, and the pauses before a failed handshake is repeated.
const (
	handshakeTimeout  = 250 * time.Millisecond
	handshakePause    = 250 * time.Millisecond
	handshakePauseMax = 5 * time.Second
	handshakesAtOnce  = 32
	// onDemand is how long we keep trying the handshake with a workload that scales to zero. It allows for a cold start.
	onDemand = time.Minute
	// askAgainAfter is the pause between handshakes with a sidecar that lacks a required feature.
	askAgainAfter = 10 * time.Second
)

// pod is a Pod with the result of its handshake.
type pod struct {
	Pod
	target egress.Target
	ports  map[string]uint16 // Pod.Ports; with a Certificate, each port is also listed under withTLS(name)
	steps  map[string]string // each step's name in load reports, keyed like ports
	// usable is the sidecar's handshake, or nil while the pod must not be used.
	usable atomic.Pointer[wire.Handshake]
	cancel context.CancelFunc // ends a handshake; guarded by Pods.mu
	// suspensions counts how often the pod was suspended since a chain last succeeded in it.
	suspensions atomic.Int32
	full        atomic.Bool               // set once the "event is too large" warning was logged for this pod
	vacated     atomic.Uint64             // counts slots freed while nobody was waiting, to detect a missed wake-up
	proxied     atomic.Bool               // whether the last successful handshake went through an HTTP proxy
	heard       atomic.Pointer[time.Time] // time of the last successful handshake
	askedAgain  atomic.Int64              // time of the last askAgain, in Unix ns
	// asked is closed when the first handshake ends, or the pod leaves the Map. Call endAsking to close it.
	asked     chan struct{}
	endAsking func()
}

func newPod(p Pod) *pod {
	d := &pod{Pod: p, ports: maps.Clone(p.Ports), steps: make(map[string]string, len(p.Ports))}
	d.asked = make(chan struct{})
	d.endAsking = sync.OnceFunc(func() { close(d.asked) })
	d.target = egress.Target{URL: strings.TrimSuffix(p.Sidecar, "/") + wire.ChainPath, CACerts: p.Certificate}
	if p.Certificate != "" {
		for name, port := range p.Ports {
			d.ports[withTLS(name)] = port
		}
	}
	for name, port := range d.ports {
		d.steps[name] = strconv.Itoa(int(port))
	}
	return d
}

// same reports whether nothing about the Pod has changed.
func (p *pod) same(q *Pod) bool {
	return p.ID == q.ID && p.Name == q.Name && p.UID == q.UID && p.Namespace == q.Namespace && p.Sidecar == q.Sidecar && p.Certificate == q.Certificate &&
		p.Zone == q.Zone && p.Weight == q.Weight && p.OnDemand == q.OnDemand && p.StandIn == q.StandIn && maps.Equal(p.Ports, q.Ports)
}

// pauseHandshake backs off before the next handshake with a pod that keeps passing handshakes but failing chains. Otherwise every
// chain would first be sent to that pod in vain. It returns false if ctx ends.
func (p *pod) pauseHandshake(ctx context.Context) bool {
	n := p.suspensions.Load()
	if n < 2 {
		return ctx.Err() == nil
	}
	return sleepAbout(ctx, sleep.Doubled(handshakePause, int(n-2), handshakePauseMax))
}

// sleepAbout sleeps for a random time between d/2 and d. It returns false if ctx ends first.
func sleepAbout(ctx context.Context, d time.Duration) bool {
	return sleep.For(ctx, d/2+rand.N(d/2))
}

// handshaker performs handshakes with sidecars, and limits their concurrency.
type handshaker struct {
	slots chan struct{}
}

func newHandshaker() *handshaker { return &handshaker{slots: make(chan struct{}, handshakesAtOnce)} }

// transport returns an HTTP transport without keep-alives that trusts only the pod's own certificate.
func (p *pod) transport() *http.Transport {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(p.Certificate))
	return &http.Transport{
		DisableKeepAlives: true, MaxResponseHeaderBytes: 16 << 10,
		TLSClientConfig: &tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS13}, TLSHandshakeTimeout: handshakeTimeout,
	}
}

// untilUsable retries the handshake until it succeeds or ctx ends. It calls onError whenever the error changes.
func (h *handshaker) untilUsable(ctx context.Context, p *pod, onError func(error)) (*wire.Handshake, bool) {
	last := ""
	backoff := sleep.Backoff{First: handshakePause, Max: handshakePauseMax}
	for {
		shake, err := h.askInTurn(ctx, p)
		if err == nil {
			return shake, true
		}
		if ctx.Err() != nil {
			return nil, false
		}
		if err.Error() != last {
			last = err.Error()
			onError(err)
		}
		if !sleepAbout(ctx, backoff.Next()) {
			return nil, false
		}
	}
}

// askInTurn is like ask, but limits the number of concurrent handshakes. A Pod.StandIn workload is exempt: it may be scaled to zero, and
// waiting for it to start would hold up the handshakes with other pods.
func (h *handshaker) askInTurn(ctx context.Context, p *pod) (*wire.Handshake, error) {
	if p.StandIn {
		return h.ask(ctx, p, onDemand)
	}
	select {
	case h.slots <- struct{}{}:
		defer func() { <-h.slots }()
		return h.ask(ctx, p, handshakeTimeout)
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// ask fetches and checks the handshake, in which p's sidecar describes itself. It does not retry.
func (h *handshaker) ask(ctx context.Context, p *pod, timeout time.Duration) (*wire.Handshake, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	url := strings.TrimSuffix(p.Sidecar, "/") + wire.HandshakePath
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, http.NoBody)
	if err != nil {
		return nil, err
	}
	resp, err := p.transport().RoundTrip(req) // RoundTrip does not follow redirects
	if err != nil {
		return nil, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("handshake answered with status %d", resp.StatusCode)
	}
	body, err := io.ReadAll(io.LimitReader(resp.Body, wire.MaxHandshakeBytes+1))
	if err != nil {
		return nil, err
	}
	shake, err := wire.ParseHandshake(body)
	if err != nil {
		return nil, err
	}
	if err := p.accepts(shake); err != nil {
		return nil, err
	}
	now := time.Now()
	p.heard.Store(&now)
	p.proxied.Store(viaProxy(resp.Header))
	return shake, nil
}

// accepts returns an error if h comes from another pod's sidecar, or does not allow the ports of all the pod's steps.
func (p *pod) accepts(h *wire.Handshake) error {
	switch {
	case p.UID != "" && h.Pod != p.UID:
		return fmt.Errorf("the sidecar is that of pod %s, want %s", h.Pod, p.UID)
	case h.Namespace != "" && h.Namespace != p.Namespace:
		return fmt.Errorf("the sidecar is in namespace %s, want %s", h.Namespace, p.Namespace)
	}
	var errs []error
	for name, port := range p.Ports {
		if !h.Allows(port) {
			errs = append(errs, fmt.Errorf("the sidecar may not call port %d of %s: it is not on its list", port, name))
		}
	}
	return errors.Join(errs...)
}
