package store

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats-server/v2/server"

	"github.com/sidestep-dev/sidestep/internal/natsserver"
)

// Config configures a store. Dir, Name, Listen, Cluster, User and PasswordFile are required.
type Config struct {
	// Dir holds the files. One process at a time may use it.
	Dir string
	// Name is the server's name. It must be unique among the peers and stable across restarts.
	Name string
	// Listen is the address for clients, Cluster for peers, and Monitor for /healthz. An empty Monitor disables /healthz.
	Listen, Cluster, Monitor string
	// Peers lists the Cluster address (host:port) of every server, including this one. It is empty for a single server.
	Peers []string
	// User and the content of PasswordFile are the credentials of clients and peers.
	User, PasswordFile string
	// Certificates is the directory with the TLS files; see CertificateFile, TrustFile and ModeFile. It is polled for changes,
	// and the files may be missing at first. "" disables TLS.
	Certificates string
	// SyncAlways fsyncs every write before it is confirmed. Concurrent writes share one sync.
	SyncAlways bool
	// MaxPayload is the maximum message size in bytes. 0 means 8 MiB.
	MaxPayload int32
	Logger     *slog.Logger

	// Test hooks: pace overrides certificatesPoll, and running is called with the started server.
	pace    time.Duration
	running func(*server.Server)
}

const (
	defaultMaxPayload = 8 << 20
	readyPoll         = time.Second
	progressInterval  = 10 * time.Second
	minPassword       = 16
	maxPassword       = 1 << 10
	clusterName       = "sidestep"
	anywhere          = "0.0.0.0"
)

func (c *Config) Validate() error {
	var errs []error
	for _, f := range []struct{ name, value string }{
		{"a folder", c.Dir},
		{"a name", c.Name},
		{"an address for clients", c.Listen},
		{"an address for peers", c.Cluster},
		{"a user", c.User},
		{"a file with a password", c.PasswordFile},
	} {
		if f.value == "" {
			errs = append(errs, errors.New("want "+f.name))
		}
	}
	return errors.Join(errs...)
}

// Run runs the store until ctx is done. It starts serving only after it has read the stored records.
func Run(ctx context.Context, c Config) error {
	if err := c.Validate(); err != nil {
		return fmt.Errorf("configure store: %w", err)
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	options, err := c.options()
	if err != nil {
		return fmt.Errorf("configure store: %w", err)
	}
	growth := c.growth(ctx)
	security, err := c.secure(options, growth.admits)
	if err != nil {
		return fmt.Errorf("configure store: %w", err)
	}
	s, err := server.NewServer(options)
	if err != nil {
		return fmt.Errorf("configure store: %w", err)
	}
	l := &logger{log: c.Logger}
	s.SetLoggerV2(l, false, false, false)
	var own self
	if len(c.Peers) > 1 {
		if err := natsserver.CheckBarriers(server.VERSION); err != nil {
			return err
		}
		barriers := natsserver.NewBarriers(s, own.consumerNames, l, c.Logger)
		defer barriers.Close()
		s.SetLoggerV2(barriers, true, false, false)
	}
	stopHealth, err := c.serveHealth(s)
	if err != nil {
		return err
	}
	defer stopHealth()
	started := l.logProgress(progressInterval)
	s.Start() // blocks until recovery has finished or failed
	started()
	defer shutDown(s)
	defer natsserver.ShareSyncs(s, c.Logger)()
	if len(c.Peers) <= 1 {
		companion, err := server.NewServer(companionOptions(options))
		if err != nil {
			return fmt.Errorf("configure the store's companion: %w", err)
		}
		companion.SetLoggerV2(&logger{log: c.Logger}, false, false, false)
		companion.Start()
		defer shutDown(companion)
	}
	for !s.ReadyForConnections(readyPoll) {
		if err := l.fatal.Load(); err != nil {
			return fmt.Errorf("the store in %s does not start: %s", c.Dir, *err)
		}
		if ctx.Err() != nil {
			return nil
		}
	}
	if err := setAccountLimit(s, len(c.Peers)); err != nil {
		return err
	}
	if len(c.Peers) > 1 {
		disconnect, err := own.connect(s, options)
		if err != nil {
			return err
		}
		defer disconnect()
	}
	c.Logger.Info("serving", "clients", s.ClientURL(), "files", c.Dir, "sync", c.SyncAlways, "peers", len(c.Peers))
	if c.running != nil {
		c.running(s)
	}
	var watching sync.WaitGroup
	watching.Go(func() { c.watchSpace(ctx, s) })
	watching.Go(func() { growth.run(ctx, s, own.conn.Load()) })
	security.follow(ctx, s)
	watching.Wait()
	c.Logger.Info("stopping")
	return nil
}

func shutDown(s *server.Server) {
	s.Shutdown()
	s.WaitForShutdown()
}

func (c *Config) options() (*server.Options, error) {
	password, err := readPassword(c.PasswordFile)
	if err != nil {
		return nil, err
	}
	if err := os.MkdirAll(c.Dir, 0o700); err != nil {
		return nil, fmt.Errorf("make folder: %w", err)
	}
	maxBytes, _, err := diskSpace(c.Dir)
	if err != nil {
		return nil, err
	}
	o := &server.Options{
		ServerName:        c.Name,
		JetStream:         true,
		StoreDir:          filepath.Clean(c.Dir),
		SyncAlways:        c.SyncAlways,
		JetStreamMaxStore: maxBytes,
		MaxPayload:        c.MaxPayload,
		Username:          c.User,
		Password:          password,
		NoSigs:            true,
		Cluster:           server.ClusterOpts{Name: clusterName, Username: c.User, Password: password},
	}
	if o.MaxPayload == 0 {
		o.MaxPayload = defaultMaxPayload
	}
	if o.Host, o.Port, err = split(c.Listen); err == nil {
		o.Cluster.Host, o.Cluster.Port, err = split(c.Cluster)
	}
	if err == nil && c.Monitor != "" {
		_, _, err = split(c.Monitor)
	}
	if err != nil {
		return nil, err
	}
	peers := c.Peers
	if len(peers) <= 1 {
		// NATS cluster mode needs at least one route, so a single server lists itself. No other host connects, so loopback is enough.
		if o.Cluster.Host == anywhere {
			o.Cluster.Host = "127.0.0.1"
		}
		peers = []string{net.JoinHostPort(o.Cluster.Host, strconv.Itoa(o.Cluster.Port))}
		if err := beginAlone(o.StoreDir, c.Name); err != nil {
			return nil, err
		}
	}
	for _, p := range peers {
		if _, _, err := split(p); err != nil {
			return nil, fmt.Errorf("peer: %w", err)
		}
		o.Routes = append(o.Routes, &url.URL{Scheme: "nats-route", User: url.UserPassword(c.User, password), Host: p})
	}
	return o, nil
}

func split(address string) (host string, port int, err error) {
	host, p, err := net.SplitHostPort(address)
	if err != nil {
		return "", 0, fmt.Errorf("address %q: want host:port: %w", address, err)
	}
	if port, err = strconv.Atoi(p); err != nil || port < 1 || port > 65535 {
		return "", 0, fmt.Errorf("address %q: want a port from 1 to 65535", address)
	}
	return host, port, nil
}

// readPassword reads a password from a file. Its errors never contain the password.
func readPassword(file string) (string, error) {
	b, err := os.ReadFile(file)
	if err != nil {
		return "", fmt.Errorf("read password: %w", err)
	}
	p := strings.TrimSpace(string(b))
	if len(p) < minPassword || len(p) > maxPassword {
		return "", fmt.Errorf("read password: %s has %d bytes: want %d to %d", file, len(p), minPassword, maxPassword)
	}
	return p, nil
}

// logger passes the server's log to slog, with notices at debug level.
type logger struct {
	log   *slog.Logger
	fatal atomic.Pointer[string] // the first fatal error
	last  atomic.Pointer[string] // the most recent notice
}

// logProgress periodically logs the server's latest notice, which names the stream being read. Call the returned function to stop it.
func (l *logger) logProgress(every time.Duration) (started func()) {
	done := make(chan struct{})
	var saying sync.WaitGroup
	saying.Go(func() {
		tick := time.NewTicker(every)
		defer tick.Stop()
		for {
			select {
			case <-done:
				return
			case <-tick.C:
				if last := l.last.Load(); last != nil {
					l.log.Info("still starting", "progress", strings.TrimSpace(*last))
				}
			}
		}
	})
	return func() {
		close(done)
		saying.Wait()
	}
}

// Noticef logs a notice at debug level and saves it for logProgress.
func (l *logger) Noticef(format string, v ...any) {
	text := fmt.Sprintf(format, v...)
	l.last.Store(&text)
	l.log.Debug(text)
}

// Fatalf logs an error that would make the nats-server binary exit, and saves the first such error in l.fatal.
func (l *logger) Fatalf(format string, v ...any) {
	text := fmt.Sprintf(format, v...)
	l.fatal.CompareAndSwap(nil, &text)
	l.log.Error(text)
}

// Warnf logs a warning. It drops the false warning that routes are not verified: certificates.verifyMember verifies them.
func (l *logger) Warnf(format string, v ...any) {
	if text := fmt.Sprintf(format, v...); !strings.Contains(text, "solicited routes will not be verified") {
		l.log.Warn(text)
	}
}

func (l *logger) Errorf(format string, v ...any) { l.log.Error(fmt.Sprintf(format, v...)) }
func (l *logger) Debugf(string, ...any)          {}
func (l *logger) Tracef(string, ...any)          {}
