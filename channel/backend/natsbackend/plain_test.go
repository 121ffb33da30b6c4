package natsbackend

import (
	"crypto/tls"
	"sync/atomic"
	"testing"

	"github.com/nats-io/nats-server/v2/server"
)

// While Config.Plain returns true, servers work with or without TLS. Once it returns false, a server without TLS is rejected.
func TestTLSIsUsedAsSoonAsAServerOffersIt(t *testing.T) {
	t.Parallel()
	ours := newAuthority(t)
	without := startListening(t, server.Options{})
	offers := startListening(t, server.Options{
		TLS: true, TLSTimeout: 5, AllowNonTLS: true,
		TLSConfig: &tls.Config{Certificates: []tls.Certificate{ours.server(t)}, MinVersion: tls.VersionTLS13},
	})
	var insists atomic.Bool
	c := Config{URL: without, CAFile: ours.file, Plain: func() bool { return !insists.Load() }}
	works(t, c)
	c.URL = offers
	works(t, c)
	insists.Store(true)
	works(t, c)
	c.URL = without
	refused(t, c, "does not offer it")

	c.URL, c.CAFile = offers, "/nonexistent"
	refused(t, c, "read authorities")
	insists.Store(false)
	works(t, c) // a missing CA file is tolerated while plain text is allowed
}
