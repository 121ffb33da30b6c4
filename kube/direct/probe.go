package direct

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// Limits on probes, and the pauses before a failed probe is repeated.
const (
	probeTimeout  = time.Second
	probePause    = 100 * time.Millisecond
	probePauseMax = 30 * time.Second
	probesAtOnce  = 32
	// steady is how long a server must stay healthy before the backoff between its probes is reset.
	steady = time.Minute
)

// These headers make a request a Knative network probe, as sent by ingresses. A revision's server echoes hashHeader without
// calling the step or counting the request for autoscaling.
const (
	probeHeader = "K-Network-Probe"
	hashHeader  = "K-Network-Hash"
)

// prober checks whether servers can be called directly.
type prober struct {
	client *http.Client
	slots  chan struct{}
	pause  time.Duration // initial backoff
	// failed is called for each failed probe.
	failed func(error)
}

func newProber(failed func(error)) *prober {
	return &prober{
		client: &http.Client{
			// Probes use no HTTP proxy, because direct calls do not use one either.
			Transport:     &http.Transport{DisableKeepAlives: true, MaxResponseHeaderBytes: 16 << 10},
			CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
			Timeout:       probeTimeout,
		},
		slots: make(chan struct{}, probesAtOnce), pause: probePause, failed: failed,
	}
}

// keep probes s and keeps s.usable up to date until ctx ends.
func (p *prober) keep(ctx context.Context, s *peer) {
	afterLoss := sleep.Backoff{First: p.pause, Max: probePauseMax}
	for {
		betweenProbes := sleep.Backoff{First: p.pause, Max: probePauseMax}
		for !p.reaches(ctx, s) {
			if !betweenProbes.Wait(ctx) {
				return
			}
		}
		since := time.Now()
		s.usable.Store(true)
		select {
		case <-s.lost:
		case <-ctx.Done():
			return
		}
		if time.Since(since) > steady {
			afterLoss.Reset()
		}
		if !afterLoss.Wait(ctx) {
			return
		}
	}
}

func (p *prober) reaches(ctx context.Context, s *peer) bool {
	select {
	case p.slots <- struct{}{}:
		defer func() { <-p.slots }()
	case <-ctx.Done():
		return false
	}
	err := p.ask(ctx, s.address)
	if err != nil && ctx.Err() == nil {
		p.failed(err)
	}
	return err == nil
}

var errProxy = errors.New("a mesh's proxy is in between")

// ask sends one probe to address.
func (p *prober) ask(ctx context.Context, address string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+address+"/", http.NoBody)
	if err != nil {
		return bare(err)
	}
	hash := rand.Text()
	req.Header.Set("User-Agent", "Sidestep")
	req.Header.Set(probeHeader, "probe")
	req.Header.Set(hashHeader, hash)
	resp, err := p.client.Do(req)
	if err != nil {
		return bare(err)
	}
	defer resp.Body.Close()
	switch {
	case strings.Contains(resp.Header.Get("Server"), "envoy") || resp.Header.Get("X-Envoy-Upstream-Service-Time") != "":
		return errProxy
	case resp.StatusCode != http.StatusOK || resp.Header.Get(hashHeader) != hash:
		return fmt.Errorf("a probe was answered with status %d, and not as Knative Serving does", resp.StatusCode)
	}
	return nil
}

// bare strips the address from an error, so that the same failure on many servers is logged only once.
func bare(err error) error {
	if u := (*url.Error)(nil); errors.As(err, &u) {
		err = u.Err
	}
	if op := (*net.OpError)(nil); errors.As(err, &op) {
		err = fmt.Errorf("%s: %w", op.Op, op.Err)
	}
	return err
}
