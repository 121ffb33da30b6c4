package natsbackend

import (
	"errors"
	"testing"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// Subscriptions must have an Address. Without one, the conformance suite would silently skip its backend.Giver tests.
func TestMembersHaveAnAddress(t *testing.T) {
	t.Parallel()
	b := connectTo(t, Config{Server: startServer(t, ServerConfig{Dir: t.TempDir()})})
	log := makeLog(t, b, false, "g")
	sub := subscribe(t, b, log, "g", backend.Options{})
	await.For(t, "an address", func() error {
		if !isAddress(sub.Address()) {
			return errors.New("it is " + sub.Address())
		}
		return nil
	})
	for _, bad := range []string{"", "A.B", "A.B.C.D", "A.*.C", "A.>.C", "A.B.C D", "a.b.c\r\nPUB x", "Ä.B.C"} {
		if isAddress(bad) {
			t.Errorf("%q is taken for an address", bad)
		}
	}
}
