package natsbackend

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// connection is a Backend's client connection to NATS. It knows nothing of logs or subscriptions.
type connection struct {
	config *Config
	ctx    context.Context // canceled when the Backend is closed
	nc     *nats.Conn
	js     jetstream.JetStream

	mayNotList          atomic.Bool // set if the NATS user is not permitted to list connections
	subscriptionRefused atomic.Bool // set when the server refuses a subscription because of its limit
}

const (
	// The reconnect delay starts at reconnectFirst and doubles up to reconnectMax.
	reconnectFirst = 20 * time.Millisecond
	reconnectMax   = 500 * time.Millisecond
	// pingInterval is how often the server is pinged to detect a silently dropped connection.
	pingInterval = 5 * time.Second
)

// open connects to the server, and calls setUp. With Config.Persist it retries both until they succeed or ctx is done.
func (c *connection) open(ctx context.Context, setUp func(context.Context) error) error {
	for attempts := 0; ; attempts++ {
		err := c.connect()
		if err == nil {
			err = setUp(ctx)
		}
		if err == nil {
			return nil
		}
		if c.nc != nil {
			// A missing permission shows up as a timeout, which looks like a leader election. Report the real cause.
			if denied := c.nc.LastError(); errors.Is(err, ErrNoLeader) && errors.Is(denied, nats.ErrPermissionViolation) {
				err = fmt.Errorf("%w: grant the subjects of docs/administration/backends.md#nats-permissions: %w", denied, backend.ErrUnavailable)
			}
			c.nc.Close()
			c.nc = nil
		}
		if !c.config.Persist {
			return err
		}
		c.config.Logger.Warn("JetStream cannot be used yet", "error", err)
		if !sleep.For(ctx, pause(attempts)) {
			return errors.Join(err, contextError(ctx))
		}
	}
}

// pause returns the time to wait before a broken connection is tried again.
func pause(attempts int) time.Duration {
	return sleep.Doubled(reconnectFirst, attempts, reconnectMax)
}

func (c *connection) connect() error {
	d := &dialer{config: c.config, ctx: c.ctx, records: true}
	options, err := c.options(d)
	if err != nil {
		return err
	}
	if c.nc, err = nats.Connect(c.config.URL, options...); err != nil {
		return errors.Join(err, backend.ErrUnavailable)
	}
	d.conn.Store(c.nc)
	c.followMajority(c.nc)
	c.js, err = jetstream.NewWithAPIPrefix(c.nc, c.config.api(), jetstream.WithDefaultTimeout(c.config.RequestTimeout))
	return err
}

// dial opens another client connection to the same servers.
func (c *connection) dial(name string) (*nats.Conn, error) {
	return c.dialWith(&dialer{config: c.config, ctx: c.ctx}, name)
}

func (c *connection) dialWith(d *dialer, name string) (*nats.Conn, error) {
	options, err := c.options(d)
	if err != nil {
		return nil, err
	}
	nc, err := nats.Connect(c.config.URL, append(options, nats.Name(name))...)
	if err != nil {
		return nil, fmt.Errorf("connect %s: %w", name, errors.Join(err, backend.ErrUnavailable))
	}
	d.conn.Store(nc)
	c.followMajority(nc)
	return nc, nil
}

func (c *connection) options(d *dialer) ([]nats.Option, error) {
	o, err := c.config.authentication()
	if err != nil {
		return nil, err
	}
	// Make the client library insist on TLS, unless Config.Plain is set. In that case our dialer decides whether plain text is acceptable.
	if c.config.secure() && c.config.Plain == nil {
		if _, err := c.config.tls(); err != nil {
			return nil, err
		}
		o = append(o, nats.Secure())
	}
	if c.config.Server != nil {
		o = append(o, nats.InProcessServer(d))
	} else {
		o = append(o, nats.SetCustomDialer(d), nats.SkipHostLookup())
	}
	if c.config.OnlyURL {
		o = append(o, nats.IgnoreDiscoveredServers())
	}
	if c.config.InboxPrefix != "" {
		o = append(o, nats.CustomInboxPrefix(c.config.InboxPrefix))
	}
	return append(o,
		nats.Name(c.config.connectionName()),
		nats.MaxReconnects(-1),
		nats.CustomReconnectDelay(pause),
		// Keep reconnecting after an authentication error, because client and server rotate a secret at different times.
		nats.IgnoreAuthErrorAbort(),
		// While the connection is down a publish fails at once: the caller decides whether to retry.
		nats.ReconnectBufSize(-1),
		nats.PingInterval(pingInterval),
		nats.MaxPingsOutstanding(3),
		nats.Timeout(c.config.RequestTimeout),
		nats.ErrorHandler(func(_ *nats.Conn, _ *nats.Subscription, err error) {
			if d.records && errors.Is(err, nats.ErrMaxSubscriptionsExceeded) {
				c.subscriptionRefused.Store(true)
				return
			}
			if c.aboutGiving(err) {
				c.config.Logger.Info("steps begin when their event is stored, and not before: the account has no permission for that", "error", err)
				return
			}
			if strings.Contains(err.Error(), listConnections) {
				c.mayNotList.Store(true)
				return
			}
			c.config.Logger.Warn("JetStream connection", "error", err)
		}),
	), nil
}

// drain waits until the broker has received the last acks and naks, and closes the connection.
func (c *connection) drain(ctx context.Context) error {
	defer c.nc.Close()
	if !c.nc.IsConnected() {
		return nil // nothing can be flushed; records whose acks were lost will be redelivered
	}
	ctx, cancel := context.WithTimeout(ctx, c.config.RequestTimeout)
	defer cancel()
	if err := c.nc.FlushWithContext(ctx); err != nil && c.nc.IsConnected() {
		return fmt.Errorf("close: the last acks may not have arrived: %w", errors.Join(err, backend.ErrUnavailable))
	}
	return nil
}
