package natsbackend

import (
	"testing"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

func TestALeaderOnAnEmbeddedServerStoresNoLease(t *testing.T) {
	t.Parallel()
	b := connectTo(t, Config{Server: startServer(t, ServerConfig{})})
	log := makeLog(t, b, true, "g")
	publish(t, b, log, "1", "2")
	first := subscribe(t, b, log, "g", backend.Options{})
	ackAll(t, first, receive(t, first))
	second := subscribe(t, b, log, "g", backend.Options{})
	wantError(t, "a second lease", b.newLeaderLease(first.consumer).acquire(ctxOf(t)), errConflict)
	_, err := b.catalog.stream.GetLastMsgForSubject(ctxOf(t), b.names.lease(first.consumer))
	wantError(t, "the stored lease", err, jetstream.ErrMsgNotFound)

	first.end(backend.ErrClosed)
	if d := receive(t, second); string(d.Data) != "2" {
		t.Errorf("the next leader received %q, want the second record", d.Data)
	}
}
