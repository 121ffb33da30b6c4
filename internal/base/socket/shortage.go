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

// This file has a process that runs out of file descriptors, or of memory for its connections, wait
// until there are some again.

// pause is the time between two attempts.
const pause = 50 * time.Millisecond

// IsShortage reports whether err says that the process, or the system, has no more descriptors or no memory for
// another connection.
func IsShortage(err error) bool {
	for _, e := range []syscall.Errno{syscall.EMFILE, syscall.ENFILE, syscall.ENOMEM, syscall.ENOBUFS} {
		// Errors of the resolver have the text alone.
		if err != nil && (errors.Is(err, e) || strings.Contains(err.Error(), e.Error())) {
			return true
		}
	}
	return false
}

// Dial calls dial, again and again while there is a shortage.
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

// Listener returns l with an Accept that waits while there is a shortage, and says so once in a while.
// Clients wait in the system's queue meanwhile.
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
		tell(l.log, "the process has run out of file descriptors or memory, and takes no connection until there are some: "+
			"allow it more (ulimit -n, LimitNOFILE), or have clients hold fewer connections", "address", l.Addr(), "error", err)
		time.Sleep(pause)
	}
}

// Clients is Listener for the clients that send events. They get most descriptors of the process, and leave
// some for its files, its admin address and its connections to others.
func Clients(l net.Listener, log *slog.Logger) net.Listener {
	return &clients{Listener: Listener(l, log), log: log, most: most(limit())}
}

type clients struct {
	net.Listener
	log    *slog.Logger
	most   int64 // 0: any number
	closed atomic.Bool
}

// taken counts the connections of all clients.
var taken atomic.Int64

// spareMost is the most descriptors that are left for all but clients.
const spareMost = 512

// most returns how many clients there may be with so many descriptors.
func most(limit uint64) int64 {
	if limit == 0 || limit > 1<<30 {
		return 0
	}
	return int64(limit - min(limit/4, spareMost))
}

// Accept implements net.Listener.
func (l *clients) Accept() (net.Conn, error) {
	for l.most > 0 && taken.Load() >= l.most && !l.closed.Load() {
		tell(l.log, "clients hold as many connections as the process can have beside its own: more clients have to wait; "+
			"allow it more file descriptors (ulimit -n, LimitNOFILE), or have clients hold fewer connections",
			"address", l.Addr(), "connections", l.most)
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

// client is a connection that counts until it is closed.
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

// toldFor is how long nothing is said of a shortage that goes on, or comes back.
const toldFor = time.Minute

var told struct {
	mu sync.Mutex
	at time.Time // when there was a shortage last
}

// tell logs the beginning of a shortage.
func tell(log *slog.Logger, text string, args ...any) {
	told.mu.Lock()
	now := time.Now()
	first := now.Sub(told.at) > toldFor
	told.at = now
	told.mu.Unlock()
	if first {
		log.Error(text, args...)
	}
}
