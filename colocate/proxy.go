package colocate

import (
	"context"
	"errors"
	"net/http"
	"time"

	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// A proxy that speaks HTTP, such as a mesh's, passes on only the first sign of life of a chain. So while a long chain
// runs behind such a proxy, the sidecar is asked for handshakes instead, which sidecars of all versions answer.

// errSilent ends a chain whose sidecar has stopped answering handshakes.
var errSilent = errors.New("no sign of life: the sidecar answers no handshake")

// viaProxy reports whether the answer to a handshake has passed a proxy that speaks HTTP. A sidecar sends neither
// header, and a proxy has to add the date (RFC 9110, 6.6.1).
func viaProxy(h http.Header) bool { return h.Get("Date") != "" || h.Get("Server") != "" }

// whileAlive returns a context that ends when the pod's sidecar has answered no handshake for p.quiet. stop ends it,
// and awaits the asking. A short chain starts no goroutine.
func (p *Pods) whileAlive(ctx context.Context, d *pod) (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancelCause(ctx)
	every, asked := p.quiet/3, make(chan struct{})
	timer := time.AfterFunc(every, func() {
		defer close(asked)
		for heard := time.Now().Add(-every); time.Since(heard) < p.quiet; {
			// The chains of a pod share an answer.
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
