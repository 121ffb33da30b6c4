package transport

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/segmentio/kafka-go/protocol"
)

const (
	// adminLinks bounds the connections to one broker for short requests.
	adminLinks = 4
	// linkAge is how long a connection may be idle and still be used again: brokers close idle
	// ones after 10 minutes.
	linkAge = 4 * time.Minute
)

// Broker is one broker of the cluster, with our connections to it.
type Broker struct {
	presence

	c       *Cluster
	id      int32
	address string
	slots   chan struct{}
	idle    chan *link

	once     sync.Once
	producer *producer
	fetcher  *Fetcher
}

func (c *Cluster) newBroker(id int32, address string) *Broker {
	return &Broker{
		c: c, id: id, address: address,
		slots: make(chan struct{}, adminLinks), idle: make(chan *link, adminLinks),
	}
}

// Call sends one short request, and returns the answer.
func (b *Broker) Call(ctx context.Context, msg protocol.Message) (protocol.Message, error) {
	var answer protocol.Message
	err := b.withLink(ctx, func(ctx context.Context, l *link) (err error) {
		answer, err = l.roundTrip(ctx, msg)
		return err
	})
	return answer, err
}

// withLink calls do() with a pooled connection. If do() fails on a reused connection, which the broker may have closed, withLink
// retries on another connection. The function must therefore be safe to repeat.
func (b *Broker) withLink(ctx context.Context, do func(context.Context, *link) error) error {
	ctx, cancel := context.WithTimeoutCause(ctx, b.c.timeout, fmt.Errorf("no answer within %v", b.c.timeout))
	defer cancel()
	defer context.AfterFunc(b.c.life, cancel)()
	select {
	case b.slots <- struct{}{}:
		defer func() { <-b.slots }()
	case <-ctx.Done():
		return ContextError(ctx)
	}
	for {
		l, fresh, err := b.link(ctx)
		if err != nil {
			return err
		}
		if err = do(ctx, l); err == nil {
			b.silent.Store(nil)
			b.idle <- l // never blocks: idle has the same capacity as slots
			return nil
		}
		l.close()
		if fresh || ctx.Err() != nil {
			return err
		}
	}
}

func (b *Broker) link(ctx context.Context) (l *link, fresh bool, err error) {
	for {
		select {
		case l := <-b.idle:
			if b.mayReuse(l) {
				return l, false, nil
			}
			l.close()
			continue
		default:
		}
		l, err := b.c.dialer.connect(ctx, b.address)
		return l, true, err
	}
}

// closeIdle closes the connections that nobody uses.
func (b *Broker) closeIdle() {
	for {
		select {
		case l := <-b.idle:
			l.close()
		default:
			return
		}
	}
}

// Fetcher returns the fetcher that reads the partitions which this broker leads.
func (b *Broker) Fetcher() *Fetcher { return b.services().fetcher }

// services creates b's producer and fetcher on first use, and returns b.
func (b *Broker) services() *Broker {
	b.once.Do(func() {
		b.producer = &producer{b: b, timeout: b.c.timeout}
		b.fetcher = newFetcher(b)
	})
	return b
}
