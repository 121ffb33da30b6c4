package standalone

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/natsbackend"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/backends"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

// storeFolder is where the embedded server keeps its files, under --data.
const storeFolder = "jetstream"

// embeddedAckWait is how long in-flight records wait for redelivery after a restart. It can be short, because this process is the
// server's only client.
const embeddedAckWait = 5 * time.Second

// openEmbedded returns a function that starts the embedded NATS server in the data folder, and connects to it. The server must first read
// its whole log, so there is no timeout. Only the process's context, life, cancels the wait.
func openEmbedded(life context.Context, data string, p *progress) backends.Open {
	return func(ctx context.Context, s backends.Spec, logger *slog.Logger) (backend.Backend, error) {
		unlock, err := lockStore(ctx, data)
		if err != nil {
			return nil, err
		}
		if s.NATS.Memory && s.NATS.SyncAlways {
			logger.Warn("nats.sync does not keep events while nats.storage is memory: they end with the process; remove storage to keep them")
		}
		impatient := context.AfterFunc(life, func() {
			logger.Warn("told to stop: that is when the log was read; a second signal ends the process at once, and nothing is lost")
		})
		server, err := natsbackend.StartServer(natsbackend.ServerConfig{
			Dir: filepath.Join(data, storeFolder), SyncAlways: s.NATS.SyncAlways, SyncInterval: s.NATS.SyncInterval,
			Progress: p.reading, Logger: logger,
		})
		impatient()
		if err != nil {
			unlock()
			return nil, err
		}
		e := &embedded{server: server, unlock: unlock, logger: logger}
		if e.Backend, err = connectEmbedded(life, server, &s, logger); err != nil {
			closing, cancel := context.WithTimeout(context.WithoutCancel(life), shutdownGrace)
			defer cancel()
			return nil, errors.Join(err, e.closeServer(closing))
		}
		return e, nil
	}
}

// lacksEmbeddedFiles reports whether the state lists a log on the embedded server although the server's folder is missing.
func (s *state) lacksEmbeddedFiles() bool {
	for _, place := range s.Places {
		if s.Brokers[place.Home].Kind == manifest.BackendEmbedded {
			_, err := os.Stat(filepath.Dir(s.copyPath()))
			return errors.Is(err, os.ErrNotExist)
		}
	}
	return false
}

// lockStore locks the embedded server's files, waiting if necessary. The previous server may still be closing them, if the
// backend was changed and changed back.
func lockStore(ctx context.Context, data string) (unlock func(), err error) {
	for {
		if unlock, err = lockFile(filepath.Join(data, storeFolder+".lock")); !errors.Is(err, errLocked) {
			return unlock, err
		}
		if !sleep.For(ctx, movePoll) {
			return nil, fmt.Errorf("the former embedded server has not closed its files yet: %w", ctx.Err())
		}
	}
}

// connectEmbedded connects to the embedded server, and retries after each timeout.
func connectEmbedded(life context.Context, server *natsbackend.Server, s *backends.Spec, logger *slog.Logger) (*natsbackend.Backend, error) {
	for {
		b, err := natsbackend.Connect(life, natsbackend.Config{
			Server: server, Replicas: 1, Memory: s.NATS.Memory, AckWait: embeddedAckWait, Logger: logger,
			// LateGroups saves resources by creating a log's consumers only when its first record arrives. SyncAlways rules that out,
			// because the consumers must already be on disk by then.
			LateGroups: !s.NATS.SyncAlways,
		})
		if err == nil || life.Err() != nil || !errors.Is(err, context.DeadlineExceeded) {
			return b, err
		}
		logger.Warn("the embedded server has not answered in time; asking again", "error", err)
	}
}

// headStart returns a function that says whether a log's events may be delivered while they are still being written. We allow that only on
// the embedded server, which no other process reads, and only if it fsyncs each write. Pass the configuration from startup, because the
// fsync setting changes only on restart.
func (b *brokers) headStart(c *manifest.Config) func(log string) bool {
	embedded := backends.SpecOf(c, manifest.BackendEmbedded).ID()
	if !c.NATS.SyncAlways {
		return nil
	}
	return func(log string) bool {
		if b.active.Load().Dispatch.WaitForStore {
			return false
		}
		p := b.swap.Place(log)
		return p.Home == embedded && !p.Moving()
	}
}

// embedded bundles the in-process NATS server with the backend that connects to it.
type embedded struct {
	*natsbackend.Backend
	server *natsbackend.Server
	unlock func() // releases the lock on the server's files
	logger *slog.Logger
}

func (e *embedded) Close(ctx context.Context) error {
	err := e.Backend.Close(ctx)
	if late := e.closeServer(ctx); late != nil {
		e.logger.Debug("leaving before the embedded server has closed all files", "error", late)
	}
	return err
}

// closeServer stops the server. Even if ctx ends first, the files stay locked until the server has closed them.
func (e *embedded) closeServer(ctx context.Context) error {
	closed := make(chan error, 1)
	go func() {
		err := e.server.Close(context.WithoutCancel(ctx))
		e.unlock()
		closed <- err
	}()
	select {
	case err := <-closed:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
