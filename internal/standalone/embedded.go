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

// embeddedAckWait is how long the records that were in flight wait after a restart. Nothing but
// this process has to keep up with it.
const embeddedAckWait = 5 * time.Second

// openEmbedded starts the embedded server, with its files under a folder, and connects
// to it. The time that a backend has to open is for servers elsewhere, which answer or do
// not; this one answers once it has read its log. So only the end of life, the process's,
// ends it.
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

// lacksEmbeddedFiles reports whether the state has a log in the embedded server, and the server's folder is gone.
func (s *state) lacksEmbeddedFiles() bool {
	for _, place := range s.Places {
		if s.Brokers[place.Home].Kind == manifest.BackendEmbedded {
			_, err := os.Stat(filepath.Dir(s.copyPath()))
			return errors.Is(err, os.ErrNotExist)
		}
	}
	return false
}

// lockStore waits until no other server has the files under a data folder. The former server may still be closing
// them, if the backend was changed and changed back.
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

// connectEmbedded goes on trying while the server is too slow to answer in time.
func connectEmbedded(life context.Context, server *natsbackend.Server, s *backends.Spec, logger *slog.Logger) (*natsbackend.Backend, error) {
	for {
		b, err := natsbackend.Connect(life, natsbackend.Config{
			Server: server, Replicas: 1, Memory: s.NATS.Memory, AckWait: embeddedAckWait, Logger: logger,
			// Where each write is synced, a group is on the disk long before its first record.
			LateGroups: !s.NATS.SyncAlways,
		})
		if err == nil || life.Err() != nil || !errors.Is(err, context.DeadlineExceeded) {
			return b, err
		}
		logger.Warn("the embedded server has not answered in time; asking again", "error", err)
	}
}

// headStart returns channel.Config.HeadStart. Only this process reads the embedded store, and a
// head start is worth while where the store syncs each write. c is the configuration at the start:
// another one would need a restart of the store.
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

// embedded is a backend with the server that it is connected to.
type embedded struct {
	*natsbackend.Backend
	server *natsbackend.Server
	unlock func() // of the server's files
	logger *slog.Logger
}

// Close implements backend.Backend.
func (e *embedded) Close(ctx context.Context) error {
	err := e.Backend.Close(ctx)
	if late := e.closeServer(ctx); late != nil {
		e.logger.Debug("leaving before the embedded server has closed all files", "error", late)
	}
	return err
}

// closeServer stops the server. Its files stay locked until it has closed them, also if ctx ends first.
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
