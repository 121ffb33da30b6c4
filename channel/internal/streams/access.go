package streams

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"sync"
	"sync/atomic"

	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/stream"
	"github.com/sidestep-dev/sidestep/internal/stream/driver"
)

// access is what one Reader or Writer was granted.
type access struct {
	driver.Access
	driver   driver.Driver
	deps     *Deps
	endpoint *stream.Endpoint
	servers  sync.Map     // has each server that was allowed as a key
	held     atomic.Int64 // bytes of the memory budget
}

func (d *Deps) grant(ctx context.Context, e *stream.Endpoint, logger *slog.Logger) (_ *access, err error) {
	a := &access{driver: d.Kafka, deps: d, endpoint: e}
	if e.IsNATS() {
		a.driver = d.NATS
	}
	if a.driver == nil {
		return nil, stream.Problemf(stream.Unsupported, "this program was built without the client for these servers: "+
			"use the whole dispatcher, or in a program of your own sidestep.Config.KafkaTopics")
	}
	a.Access = driver.Access{Allow: a.allow, Reserve: a.reserve, Logger: logger}
	for _, server := range e.Servers() {
		if err := a.allow(server); err != nil {
			return nil, err
		}
	}
	if a.Secret, err = a.readSecret(ctx); err != nil {
		return nil, stream.Problemf(stream.SecretUnusable, "the Secret %s cannot be read: %v", e.Secret, err)
	}
	return a, nil
}

func (a *access) readSecret(ctx context.Context) (map[string]string, error) {
	switch {
	case a.endpoint.Secret == "":
		return nil, nil
	case a.deps.Secrets == nil:
		return nil, errors.New("run with --secrets FOLDER, which has the files NAMESPACE/NAME/KEY")
	}
	return a.deps.Secrets(ctx, a.endpoint.Namespace, a.endpoint.Secret)
}

func (a *access) allow(server string) error {
	if a.deps.Allow == nil {
		return nil
	}
	if err := a.deps.Allow(a.endpoint.Namespace, server); err != nil {
		return stream.Problemf(stream.ServerNotAllowed, "%v", err)
	}
	a.servers.Store(server, nil)
	return nil
}

func (a *access) reserve(ctx context.Context, n int64) (release func(), err error) {
	if held := a.held.Load(); held > 0 {
		err = a.deps.Budget.Grow(ctx, held, n) // Acquire could wait for the client's own bytes
	} else {
		err = a.deps.Budget.Acquire(ctx, a.endpoint.Namespace, n)
	}
	if err != nil {
		return nil, err
	}
	a.held.Add(n)
	return sync.OnceFunc(func() { a.held.Add(-n); a.deps.Budget.Release(n) }), nil
}

// isOutdated reports whether the Secret has changed, or a server is no longer allowed.
func (a *access) isOutdated(ctx context.Context) bool {
	for server := range a.servers.Range {
		if a.allow(server.(string)) != nil {
			return true
		}
	}
	now, err := a.readSecret(ctx)
	return !errors.Is(err, flow.ErrSecretsAway) && (err != nil || !maps.Equal(now, a.Secret))
}
