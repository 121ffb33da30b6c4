package natsbackend

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// Each member needs a NATS subscription for its inbox, and a server may limit the subscriptions of a connection. The server tells us
// neither the limit, nor which subscription it has refused. So after a refusal we open one more connection, and spread all inboxes anew.
// The extra connections carry only pull requests and their records.

const (
	maxInboxConnections = 64
	// refusalPause is how long we collect refusals before we open a connection, because they come in bursts.
	refusalPause = 500 * time.Millisecond
)

// inboxConnections holds the extra connections.
type inboxConnections struct {
	mu    sync.Mutex
	extra []*nats.Conn
}

func (c *inboxConnections) list() []*nats.Conn {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.extra
}

// inboxConnection returns the connection with the fewest subscriptions.
func (b *Backend) inboxConnection() *nats.Conn {
	return slices.MinFunc(append([]*nats.Conn{b.nc}, b.inboxes.list()...), func(x, y *nats.Conn) int { return x.NumSubscriptions() - y.NumSubscriptions() })
}

// watchRefusals adds connections while the server refuses subscriptions, and closes them when the Backend is closed.
func (b *Backend) watchRefusals() {
	for sleep.For(b.ctx, refusalPause) {
		if !b.subscriptionRefused.Load() {
			continue
		}
		if err := b.addInboxConnection(); err != nil {
			b.config.Logger.Error("NATS refuses subscriptions, so some steps get no events: raise max_subscriptions or max_connections", "error", err)
			sleep.For(b.ctx, b.config.RequestTimeout)
			continue
		}
		b.subscriptionRefused.Store(false)
		b.eachMember((*member).pullAnew)
	}
	for _, nc := range b.inboxes.list() {
		nc.Close()
	}
}

func (b *Backend) addInboxConnection() error {
	if len(b.inboxes.list()) == maxInboxConnections {
		return fmt.Errorf("%d more connections are not enough", maxInboxConnections)
	}
	nc, err := b.dialWith(&dialer{config: &b.config, ctx: b.ctx, records: true}, b.config.connectionName())
	if err != nil {
		return err
	}
	nc.SetReconnectHandler(func(*nats.Conn) { b.eachMember((*member).pullAnew) })
	b.config.Logger.Info("NATS limits the subscriptions of a connection, so one more connection is opened")
	b.inboxes.mu.Lock()
	defer b.inboxes.mu.Unlock()
	b.inboxes.extra = append(b.inboxes.extra, nc)
	return nil
}
