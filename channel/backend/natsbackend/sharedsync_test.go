package natsbackend

import (
	"os"
	"testing"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/backendtest"
)

// TestSharedSyncs runs the conformance suite on a server whose confirmations and deliveries wait for a shared fsync. The power
// failure tests are in internal/natsserver/store.
func TestSharedSyncs(t *testing.T) {
	if os.Getenv("SIDESTEP_LONG") == "" {
		t.Skip("set SIDESTEP_LONG=1")
	}
	backendtest.Run(t, func(t testing.TB) backendtest.Harness {
		s := startServer(t, ServerConfig{SyncAlways: true})
		return backendtest.Harness{
			Connect: func(t testing.TB) backend.Backend { return connect(t, Config{Server: s, AckWait: testAckWait}) },
			Facts:   backendtest.Facts{AckWait: testAckWait, AckFlush: ackFlush, Dedup: true},
		}
	})
}
