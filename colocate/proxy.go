package colocate

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// An HTTP proxy, such as a service mesh's, forwards only a chain's first heartbeat (102 Processing). While a long chain runs
// behind a proxy, the dispatcher therefore checks liveness with handshakes, which all sidecar versions answer.

// errSilent ends a chain whose sidecar has stopped answering handshakes.
var errSilent = errors.New("no sign of life: the sidecar answers no handshake")

// viaProxy reports whether a handshake response came through an HTTP proxy. A sidecar sends neither Date nor Server, and a proxy
// must add Date (RFC 9110, 6.6.1).
func viaProxy(h http.Header) bool { return h.Get("Date") != "" || h.Get("Server") != "" }

// whileAlive detects a dead sidecar by polling it with handshakes. The returned context is cancelled after p.quiet without an answer. Call
// stop to cancel the context and wait for polling to end. Polling starts late, so a short chain needs no goroutine.
func (p *Pods) whileAlive(ctx context.Context, d *pod) (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	every, asked := p.quiet/3, make(chan struct{})
	timer := time.AfterFunc(every, func() {
		defer close(asked)
		for heard := time.Now().Add(-every); time.Since(heard) < p.quiet; {
			// Reuse a recent handshake, which another chain in this pod may have made.
			if last := d.heard.Load(); last != nil && time.Since(*last) < every {
				heard = *last
			} else if _, err := p.shaker.ask(ctx, d, p.quiet-time.Since(heard)); err == nil {
				heard = time.Now()
			}
			if !sleep.For(ctx, every/4) {
				return
			}
		}
		cancel(errSilent)
	})
	return ctx, func() {
		cancel(nil)
		if !timer.Stop() {
			<-asked
		}
	}
}
