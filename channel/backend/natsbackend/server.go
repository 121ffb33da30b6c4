package natsbackend

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats-server/v2/server"

	"github.com/sidestep-dev/sidestep/internal/base/sleep"
	"github.com/sidestep-dev/sidestep/internal/natsserver"
)

// ServerConfig configures an embedded JetStream server. Dir is required.
type ServerConfig struct {
	// Dir holds the server's files. The caller must ensure that only one process uses it at a time.
	Dir string
	// SyncAlways fsyncs every record before it is confirmed or delivered. Concurrent records share one sync. Without SyncAlways,
	// a record survives a process crash but not a power failure.
	SyncAlways bool
	// SyncInterval is how often files are synced if SyncAlways is false. 0 means 2 minutes.
	SyncInterval time.Duration
	// MaxPayload bounds a message, in bytes. 0 means 8 MiB.
	MaxPayload int32
	// Progress is called a few times a second while a starting server reads Dir, with the approximate bytes
	// read and the total. After a kill the server reads all logs, which can take long. It may be nil.
	Progress func(read, of int64)
	// Logger receives the server's warnings and errors. If it is nil, nothing is logged.
	Logger *slog.Logger
}

// defaultMaxPayload is the largest max_payload that the server accepts without a warning.
const defaultMaxPayload = 8 << 20

// ackFlush is a little more than the server takes to write a consumer's
// acks to its file.
const ackFlush = 150 * time.Millisecond

// Server is a JetStream server embedded in this process. It does not listen on the network; connect to it with Config.Server.
type Server struct {
	config ServerConfig
	disk   *disk

	mu      sync.Mutex
	current *server.Server
	stopped bool

	stop context.CancelFunc
	done sync.WaitGroup
	// stopSharing stops the batching of fsyncs on the current server. It needs no lock, as starts and shutdown never overlap.
	stopSharing func()

	// shards has one lock per stream, which keeps updates of that stream from overlapping. Creating a consumer takes the lock too, because
	// the server then reads the stream's configuration without locking it. A mutex is enough, as all clients are in this process.
	shards [shardCount]sync.RWMutex
	fresh  sync.Once // clears the previous process's leases when the first client connects
	late   *lateLogs
	acks   *ackFiles
	leases localLeases

	// creating is read-locked while a side log is being created, from the check of its main log until its catalog entry is written.
	// DeleteIf takes the write lock to wait for those side logs, so that it can block writes to them too.
	creating sync.RWMutex
}

// StartServer starts a server and waits, without a timeout, until it has recovered all records in Dir. Call Close to stop it.
func StartServer(c ServerConfig) (*Server, error) {
	if c.Dir == "" {
		return nil, errors.New("nats: the embedded server needs a folder")
	}
	if c.MaxPayload == 0 {
		c.MaxPayload = defaultMaxPayload
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	if err := os.MkdirAll(c.Dir, 0o700); err != nil {
		return nil, fmt.Errorf("nats: make folder of the embedded server: %w", err)
	}
	s := &Server{config: c, disk: newDisk(c.Dir), late: newLateLogs()}
	var err error
	if s.acks, err = openAckFiles(c.Dir, c.SyncAlways, c.Logger); err != nil {
		return nil, fmt.Errorf("nats: %w", err)
	}
	if s.current, err = s.start(); err != nil {
		return nil, err
	}
	var ctx context.Context
	ctx, s.stop = context.WithCancel(context.Background())
	s.done.Go(func() { s.watch(ctx) })
	s.done.Go(func() { s.boundCache(ctx) })
	s.done.Go(func() { s.acks.run(ctx) })
	return s, nil
}

func (s *Server) start() (*server.Server, error) {
	if err := repairFiles(s.config.Dir, s.config.Logger); err != nil {
		return nil, fmt.Errorf("nats: look through the files of the embedded server: %w", err)
	}
	n, err := server.NewServer(&server.Options{
		ServerName:   "sidestep-embedded",
		DontListen:   true,
		JetStream:    true,
		StoreDir:     filepath.Clean(s.config.Dir),
		SyncAlways:   s.config.SyncAlways,
		SyncInterval: s.config.SyncInterval,
		MaxPayload:   s.config.MaxPayload,
		// Set no real limit, because s.disk already keeps space free. By default the server would use only part of the disk.
		JetStreamMaxStore: 1 << 62,
		NoSigs:            true,
		// The only client is this process, so do not disconnect it for reading slowly.
		WriteDeadline: time.Minute,
	})
	if err != nil {
		return nil, fmt.Errorf("nats: configure the embedded server: %w", err)
	}
	l := &logger{log: s.config.Logger}
	n.SetLoggerV2(l, false, false, false)
	stop := followReading(s.config.Dir, s.config.Progress)
	n.Start() // blocks until recovery has finished or failed
	stop()
	if l.fatal.Load() != nil || !n.JetStreamEnabled() {
		n.Shutdown()
		return nil, fmt.Errorf("nats: the embedded server in %s does not start: %w", s.config.Dir, l.why())
	}
	s.stopSharing = natsserver.ShareSyncs(n, s.config.Logger)
	return n, nil
}

// InProcessConn implements nats.InProcessConnProvider. After a restart it connects to the new server instance.
func (s *Server) InProcessConn() (net.Conn, error) {
	s.mu.Lock()
	n := s.current
	s.mu.Unlock()
	if n == nil || !n.Running() {
		return nil, errors.New("nats: the embedded server is not running")
	}
	return n.InProcessConn()
}

// watch monitors free disk space. If a full disk has broken the server, watch restarts it once there is space again.
func (s *Server) watch(ctx context.Context) {
	tick := time.NewTicker(diskInterval)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		s.disk.measure()
		if s.disk.outside() != nil {
			continue
		}
		s.mu.Lock()
		n, stopped := s.current, s.stopped
		s.mu.Unlock()
		if stopped {
			return
		}
		if err := broken(n); err != nil {
			s.restart(err)
		}
	}
}

// cacheInterval is how often the server's cache is trimmed. In between, the cache grows with every record written.
const cacheInterval = 250 * time.Millisecond

// boundCache periodically trims the server's cache of stored records, to limit memory use.
func (s *Server) boundCache(ctx context.Context) {
	for sleep.For(ctx, cacheInterval) {
		s.mu.Lock()
		n := s.current
		s.mu.Unlock()
		if n == nil {
			continue
		}
		if err := natsserver.BoundCache(n); err != nil {
			s.config.Logger.Warn("the embedded server may keep the records of the last ten seconds in memory", "reason", err)
			return
		}
	}
}

// broken returns the reason why n can no longer store records, or nil if it still can. After one write error a stream silently
// ignores all publishes while the server keeps running. Only the health check reveals this.
func broken(n *server.Server) error {
	switch {
	case n == nil:
		return errors.New("it did not start")
	case !n.JetStreamEnabled():
		return errors.New("it has turned its store off")
	}
	for _, e := range n.Healthz(&server.HealthzOptions{Details: true}).Errors {
		// Report only write errors. Other errors either go away by themselves or would survive a restart.
		if e.Type == server.HealthzErrorStream && strings.Contains(e.Error, "write error") {
			return errors.New(e.Error)
		}
	}
	return nil
}

func (s *Server) restart(why error) {
	s.config.Logger.Warn("starting the embedded server again", "reason", why)
	s.stopSharing()
	s.mu.Lock()
	old := s.current
	s.current = nil
	s.mu.Unlock()
	if old != nil {
		old.Shutdown()
		old.WaitForShutdown()
	}
	n, err := s.start()
	if err != nil {
		s.config.Logger.Error("the embedded server does not start; trying again", "error", err)
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.stopped {
		n.Shutdown()
		return
	}
	s.current = n
}

// Close stops the server. If ctx is done first, Close returns and the server keeps closing its files in the background. Nothing
// is lost if the process exits before that finishes.
func (s *Server) Close(ctx context.Context) error {
	s.mu.Lock()
	again := s.stopped
	s.stopped = true
	s.mu.Unlock()
	if again {
		return nil
	}
	s.stop()
	down := make(chan struct{})
	go func() {
		defer close(down)
		s.done.Wait() // wait for the background goroutines, one of which may be restarting the server
		s.shutdown(ctx)
	}()
	// Shutdown takes about 10 ms per consumer, so let ctx cut the wait short.
	select {
	case <-down:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("nats: the embedded server is still closing its files: %w", context.Cause(ctx))
	}
}

// shutdown stops the server. It first waits for received acks to be written, so that they survive an interrupted shutdown.
func (s *Server) shutdown(ctx context.Context) {
	s.stopSharing()
	s.mu.Lock()
	n := s.current
	s.mu.Unlock()
	if n == nil {
		return
	}
	select {
	case <-time.After(ackFlush):
	case <-ctx.Done():
	}
	n.Shutdown()
	n.WaitForShutdown()
}

// logger passes the server's log to slog, with notices at debug level.
type logger struct {
	log   *slog.Logger
	fatal atomic.Pointer[string] // the first fatal error
}

// why returns the error that kept the server from starting.
func (l *logger) why() error {
	if text := l.fatal.Load(); text != nil {
		return errors.New(*text)
	}
	return errors.New("its log says why")
}

// Fatalf records an error that would end a stand-alone server.
func (l *logger) Fatalf(format string, v ...any) {
	text := fmt.Sprintf(format, v...)
	l.fatal.CompareAndSwap(nil, &text)
	l.log.Error(text)
}

// Warnf logs a warning. It drops the warning about rebuilding an index, which is normal after a crash.
func (l *logger) Warnf(format string, v ...any) {
	if text := fmt.Sprintf(format, v...); !strings.Contains(text, "state is outdated; attempting to recover") {
		l.log.Warn(text)
	}
}

func (l *logger) Noticef(format string, v ...any) { l.log.Debug(fmt.Sprintf(format, v...)) }
func (l *logger) Errorf(format string, v ...any)  { l.log.Error(fmt.Sprintf(format, v...)) }
func (l *logger) Debugf(string, ...any)           {}
func (l *logger) Tracef(string, ...any)           {}
