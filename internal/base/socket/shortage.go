package socket

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// This file makes Dial and Accept wait, rather than fail, when the process runs out of file descriptors or socket memory.

// pause is how long Dial and Accept wait before they retry during a shortage.
const pause = 50 * time.Millisecond

// IsShortage reports whether err means that the process or system is out of file descriptors or socket memory.
func IsShortage(err error) bool {
	for _, e := range []syscall.Errno{syscall.EMFILE, syscall.ENFILE, syscall.ENOMEM, syscall.ENOBUFS} {
		// DNS errors do not wrap the errno, so also compare the text.
		if err != nil && (errors.Is(err, e) || strings.Contains(err.Error(), e.Error())) {
			return true
		}
	}
	return false
}

// Dial calls dial, and retries for as long as IsShortage is true of the error.
func Dial(
	ctx context.Context, dial func(ctx context.Context, network, address string) (net.Conn, error), network, address string,
) (net.Conn, error) {
	for {
		c, err := dial(ctx, network, address)
		if !IsShortage(err) || !sleep.For(ctx, pause) {
			return c, err
		}
	}
}

// Listener wraps l so that Accept logs a resource shortage and waits it out. Meanwhile clients wait in the listen backlog.
func Listener(l net.Listener, log *slog.Logger) net.Listener {
	return &listener{Listener: l, log: log}
}

type listener struct {
	net.Listener
	log *slog.Logger
}

// Accept implements net.Listener.
func (l *listener) Accept() (net.Conn, error) {
	for {
		c, err := l.Listener.Accept()
		if !IsShortage(err) {
			return c, err
		}
		logShortage(l.log, "the process has run out of file descriptors or memory, and takes no connection until there are some: "+
			"allow it more (ulimit -n, LimitNOFILE), or have clients hold fewer connections", "address", l.Addr(), "error", err)
		time.Sleep(pause)
	}
}

// Clients is like Listener, for clients that send events. It also caps their connections, to leave some descriptors for files,
// the admin server and outgoing connections.
func Clients(l net.Listener, log *slog.Logger) net.Listener {
	return &clients{Listener: Listener(l, log), log: log, maxClients: maxClients(limit())}
}

type clients struct {
	net.Listener
	log        *slog.Logger
	maxClients int64 // 0 means unlimited
	closed     atomic.Bool
}

// taken counts the open client connections of the whole process.
var taken atomic.Int64

// maxSpare caps the number of descriptors reserved for uses other than client connections.
const maxSpare = 512

// maxClients returns how many client connections to allow under a descriptor limit, or 0 for unlimited.
func maxClients(limit uint64) int64 {
	if limit == 0 || limit > 1<<30 {
		return 0
	}
	return int64(limit - min(limit/4, maxSpare))
}

// Accept implements net.Listener.
func (l *clients) Accept() (net.Conn, error) {
	for l.maxClients > 0 && taken.Load() >= l.maxClients && !l.closed.Load() {
		logShortage(l.log, "clients hold as many connections as the process can have beside its own: more clients have to wait; "+
			"allow it more file descriptors (ulimit -n, LimitNOFILE), or have clients hold fewer connections",
			"address", l.Addr(), "connections", l.maxClients)
		time.Sleep(pause)
	}
	c, err := l.Listener.Accept()
	tcp, ok := c.(*net.TCPConn)
	if !ok {
		return c, err
	}
	taken.Add(1)
	return &client{TCP: Of(tcp)}, nil
}

// Close implements net.Listener.
func (l *clients) Close() error {
	l.closed.Store(true)
	return l.Listener.Close()
}

// client is a connection that counts towards the cap on clients until it is closed.
type client struct {
	*TCP
	closed atomic.Bool
}

// Close implements net.Conn.
func (c *client) Close() error {
	if !c.closed.Swap(true) {
		defer taken.Add(-1)
	}
	return c.TCP.Close()
}

// shortageGap is how long a shortage must have been over before a new one is logged.
const shortageGap = time.Minute

var lastShortage struct {
	mu sync.Mutex
	at time.Time
}

// logShortage logs an error once per shortage: it logs nothing if it was last called within shortageGap.
func logShortage(log *slog.Logger, text string, args ...any) {
	lastShortage.mu.Lock()
	now := time.Now()
	first := now.Sub(lastShortage.at) > shortageGap
	lastShortage.at = now
	lastShortage.mu.Unlock()
	if first {
		log.Error(text, args...)
	}
}
