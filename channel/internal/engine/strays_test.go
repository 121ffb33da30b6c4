package engine_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
)

// electing is a backend whose first read of a channel's log times out, as during the election of a NATS leader.
type electing struct {
	*membackend.Backend
	timeout time.Duration
	failed  atomic.Bool
}

func (b *electing) BrowseGroup(ctx context.Context, log, group string, after backend.Position, show func(*backend.Delivery) bool) error {
	if !b.failed.Swap(true) {
		time.Sleep(b.timeout)
		return backend.ErrUnavailable
	}
	return b.Backend.BrowseGroup(ctx, log, group, after, show)
}

// No key is delivered until the search for strays has succeeded once.
func TestStrays_AFailedSearchIsRepeatedSoon(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := &electing{timeout: 20 * time.Second}
		w := NewPayloadWorld(t, func(c *channel.Config) { b.Backend, c.Backend = c.Backend.(*membackend.Backend), b })
		defer w.Stop()
		table := Steps("a", egress.Policy{})
		table[0].Ordered = true
		w.Step("http://a", Accept)
		w.Apply(table...)
		w.Publish(table[0].Name, Keyed("1", "k"))
		w.Sleep(b.timeout - time.Second)
		w.WantCalls("http://a", 0)
		w.Sleep(10 * time.Second)
		w.WantCalls("http://a", 1)
	})
}
