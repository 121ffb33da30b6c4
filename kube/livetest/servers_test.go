package livetest

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"testing"

	"github.com/nats-io/nats.go"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/backends"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

// servers provides a test's in-memory brokers and its payload store.
type servers struct {
	claims string // directory of the payload store

	mu     sync.Mutex
	stores map[string]*membackend.Store // keyed by backend ID
	down   map[string]error             // simulated connection errors, keyed by backend ID
}

func newServers(t *testing.T) *servers {
	return &servers{claims: t.TempDir(), stores: make(map[string]*membackend.Store), down: make(map[string]error)}
}

func (s *servers) Open(_ context.Context, spec backends.Spec, _ *slog.Logger) (backend.Backend, error) {
	return s.connect(spec.ID())
}

func (s *servers) connect(id string) (backend.Backend, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.down[id]; err != nil {
		return nil, errors.Join(err, backend.ErrUnavailable)
	}
	if s.stores[id] == nil {
		s.stores[id] = membackend.NewStore(membackend.Options{})
	}
	return s.stores[id].Connect(), nil
}

// setDown makes new connections to a broker fail with err. A nil err ends the outage.
func (s *servers) setDown(id string, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.down[id] = err
}

func (*servers) Renew(context.Context, backends.Spec) error { return nil }

func (*servers) Dial() (*nats.Conn, error) { return nil, errors.New("there is no JetStream here") }

func (s *servers) ClaimStore(c *manifest.ClaimCheck) string {
	if c.Store != "" {
		return c.Store
	}
	return "file://" + s.claims
}

func (*servers) CompleteClaimStore(_ context.Context, url, secret string) (string, error) {
	if secret != "" {
		return "", fmt.Errorf("there is no Secret %s here", secret)
	}
	return url, nil
}
