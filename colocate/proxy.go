package colocate

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// While a chain runs, the sidecar sends heartbeats (102 Processing) to show that it is alive. An HTTP proxy, as in a service mesh, forwards
// only the first. So behind a proxy, the dispatcher polls the handshake endpoint as a liveness check. All sidecar versions serve it.

// errSilent ends a chain whose sidecar has stopped answering handshakes.
var errSilent = errors.New("no sign of life: the sidecar answers no handshake")

// viaProxy reports whether a sidecar's response came through an HTTP proxy. Sidecars never set the Date or Server header, so either must
// come from a proxy. Proxies are required to add a missing Date (RFC 9110, 6.6.1).
func viaProxy(h http.Header) bool { return h.Get("Date") != "" || h.Get("Server") != "" }

// whileAlive polls d's sidecar, and cancels the returned context if the sidecar does not answer for the duration p.quiet. The first poll
// comes after a third of that time, so a short chain starts no goroutine. Call stop to cancel the context and wait for polling to end.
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
