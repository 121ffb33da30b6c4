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
	// onDemand is how long the handshake of an OnDemand pod is tried: the pod may have to
	// start.
	onDemand = time.Minute
)

// pod is a Pod with the result of its handshake.
type pod struct {
	Pod
	target egress.Target
	ports  map[string]uint16 // Ports, and the same by withTLS if the pod has a Certificate
	steps  map[string]string // names in load reports, by the names of ports
	// usable is the sidecar's handshake, or nil while the pod must not be used.
	usable atomic.Pointer[wire.Handshake]
	cancel context.CancelFunc // ends a handshake; guarded by Pods.mu
	// suspensions counts how often the pod went out of use since a chain last succeeded there.
	suspensions atomic.Int32
	full        atomic.Bool               // tellRoom has logged that an event did not fit
	vacated     atomic.Uint64             // counts the chains that ended here while no run waited
	proxied     atomic.Bool               // its last good handshake passed a proxy that speaks HTTP
	heard       atomic.Pointer[time.Time] // when that was
}

func newPod(p Pod) *pod {
	d := &pod{Pod: p, ports: maps.Clone(p.Ports), steps: make(map[string]string, len(p.Ports))}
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
	return p.ID == q.ID && p.UID == q.UID && p.Namespace == q.Namespace && p.Sidecar == q.Sidecar && p.Certificate == q.Certificate &&
		p.Zone == q.Zone && p.Weight == q.Weight && p.OnDemand == q.OnDemand && maps.Equal(p.Ports, q.Ports)
}

// pauseHandshake waits before the next handshake with a pod that answered the last one well, but then no
// chain. It waits longer each time, or every chain would be sent there for nothing first.
func (p *pod) pauseHandshake(ctx context.Context) bool {
	n := p.suspensions.Load()
	if n < 2 {
		return ctx.Err() == nil
	}
	return sleepAbout(ctx, sleep.Doubled(handshakePause, int(n-2), handshakePauseMax))
}

// sleepAbout waits about d, and reports whether it did to the end.
func sleepAbout(ctx context.Context, d time.Duration) bool {
	return sleep.For(ctx, d/2+rand.N(d/2))
}

// handshaker asks sidecars.
type handshaker struct {
	slots chan struct{}
}

func newHandshaker() *handshaker { return &handshaker{slots: make(chan struct{}, handshakesAtOnce)} }

// transport trusts the pod's own certificate alone, and keeps no connection.
func (p *pod) transport() *http.Transport {
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(p.Certificate))
	return &http.Transport{
		DisableKeepAlives: true, MaxResponseHeaderBytes: 16 << 10,
		TLSClientConfig: &tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS13}, TLSHandshakeTimeout: handshakeTimeout,
	}
}

// untilUsable repeats the handshake until it succeeds or ctx ends. told is called with each
// failure that differs from the one before.
func (h *handshaker) untilUsable(ctx context.Context, p *pod, told func(error)) (*wire.Handshake, bool) {
	last := ""
	backoff := sleep.Backoff{First: handshakePause, Max: handshakePauseMax}
	for {
		select {
		case h.slots <- struct{}{}:
		case <-ctx.Done():
			return nil, false
		}
		shake, err := h.ask(ctx, p, handshakeTimeout)
		<-h.slots
		if err == nil {
			return shake, true
		}
		if ctx.Err() != nil {
			return nil, false
		}
		if err.Error() != last {
			last = err.Error()
			told(err)
		}
		if !sleepAbout(ctx, backoff.Next()) {
			return nil, false
		}
	}
}

// ask makes one handshake.
func (h *handshaker) ask(ctx context.Context, p *pod, timeout time.Duration) (*wire.Handshake, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	url := strings.TrimSuffix(p.Sidecar, "/") + wire.HandshakePath
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, http.NoBody)
	if err != nil {
		return nil, err
	}
	resp, err := p.transport().RoundTrip(req) // it follows no redirect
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

// accepts returns an error if the handshake is not of this pod's sidecar.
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
