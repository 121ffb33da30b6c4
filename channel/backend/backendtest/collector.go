package backendtest

import (
	"context"
	"sync"
	"testing"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// collector gathers the records that the members of a group receive.
type collector struct {
	t    testing.TB
	stop context.CancelFunc
	done context.Context // cancelled once enough records have been received

	mu   sync.Mutex
	got  []string
	seen map[string]int
	more chan struct{} // closed and replaced at every record
}

func newCollector(f *fixture) *collector {
	c := &collector{t: f, seen: make(map[string]int), more: make(chan struct{})}
	c.done, c.stop = context.WithCancel(f.Context())
	f.Cleanup(c.stop)
	return c
}

// receiveAndAck receives and acks records from sub until ctx ends or the collector stops.
func (c *collector) receiveAndAck(ctx context.Context, sub backend.Subscription) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(c.done, cancel)()
	for {
		d, err := sub.Receive(ctx)
		if err != nil {
			if ctx.Err() == nil {
				c.t.Errorf("Receive: %v", err)
			}
			return
		}
		c.add(idOf(d))
		if err := sub.Ack(d); err != nil {
			c.t.Errorf("Ack: %v", err)
		}
	}
}

// join starts a goroutine that receives and acks sub's records until the returned function is called.
func (c *collector) join(sub backend.Subscription) (leave func()) {
	ctx, cancel := context.WithCancel(c.done)
	var member sync.WaitGroup
	member.Go(func() { c.receiveAndAck(ctx, sub) })
	return func() {
		cancel()
		member.Wait()
	}
}

func (c *collector) add(id string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.got = append(c.got, id)
	c.seen[id]++
	close(c.more)
	c.more = make(chan struct{})
}

func (c *collector) distinct() (int, <-chan struct{}) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.seen), c.more
}

// wait blocks until n distinct records have been received. It fails the test if ctx ends first.
func (c *collector) wait(ctx context.Context, n int) bool {
	for {
		have, more := c.distinct()
		if have >= n {
			return true
		}
		select {
		case <-more:
		case <-ctx.Done():
			c.t.Errorf("%d different records received, want %d", have, n)
			return false
		}
	}
}

// waitFor waits for n distinct records, and then stops the receivers.
func (c *collector) waitFor(ctx context.Context, n int) {
	defer c.stop()
	c.wait(ctx, n)
}

// collect receives and acks records until it has n distinct ids. The given ids count as already received.
func (f *fixture) collect(sub backend.Subscription, n int, seen ...string) *collector {
	f.Helper()
	c := newCollector(f)
	for _, id := range seen {
		c.add(id)
	}
	defer c.join(sub)()
	c.wait(f.ctx(), n)
	return c
}

func (c *collector) ids() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return append([]string(nil), c.got...)
}

// unique returns each received id once.
func (c *collector) unique() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	var s []string
	for id := range c.seen {
		s = append(s, id)
	}
	return s
}
