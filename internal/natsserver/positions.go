package natsserver

import (
	"math/rand/v2"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/nats-io/nats-server/v2/server"
)

// positionInterval is how often the consumers of a busy stream write their positions. The server would do it ten
// times as often, with two syncs each time, which for many flows is more than their messages take. No message waits for
// a position, and a message that all consumers have acked is gone whatever their positions say.
const positionInterval = time.Second

// positions paces the writes of a stream's consumers. Each consumer has a writer, which it wakes by a channel when its
// position changes. While the stream is busy, the consumer has another channel, whose signal is passed on from here.
type positions struct {
	mu        *sync.RWMutex // guards consumers
	consumers *[]server.ConsumerStore

	paced map[server.ConsumerStore]pacedConsumer
	calls int  // of tend
	busy  bool // since the last turn
}

// pacedConsumer leads into a consumerFileStore of the server.
type pacedConsumer struct {
	mu      *sync.Mutex    // guards changed
	changed *chan struct{} // what the consumer signals on
	writer  chan struct{}
}

const callsOfATurn = int(positionInterval / tendInterval)

func positionsOf(files reflect.Value) *positions {
	return &positions{
		mu: pointer[sync.RWMutex](files, "cmu"), consumers: pointer[[]server.ConsumerStore](files, "cfs"),
		calls: rand.IntN(callsOfATurn), // so that not all streams write at once
	}
}

// tend is to be called every tendInterval. The consumers of a stream at rest write each change at once, as ever.
func (p *positions) tend(busy bool) {
	p.busy = p.busy || busy
	if p.calls++; p.calls%callsOfATurn != 0 {
		return
	}
	for _, c := range p.paced {
		c.passOn(!p.busy)
	}
	if p.busy {
		p.paceAll()
	} else {
		p.paced = nil
	}
	p.busy = false
}

// paceAll takes in the new consumers, and forgets the deleted ones.
func (p *positions) paceAll() {
	p.mu.RLock()
	stores := slices.Clone(*p.consumers)
	p.mu.RUnlock()
	paced := make(map[server.ConsumerStore]pacedConsumer, len(stores))
	for _, store := range stores {
		if c, known := p.paced[store]; known {
			paced[store] = c
		} else if store.Type() == server.FileStorage {
			paced[store] = pace(reflect.ValueOf(store).Elem())
		}
	}
	p.paced = paced
}

func pace(store reflect.Value) pacedConsumer {
	c := pacedConsumer{mu: pointer[sync.Mutex](store, "mu"), changed: pointer[chan struct{}](store, "fch")}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.writer, *c.changed = *c.changed, make(chan struct{}, 1)
	return c
}

// passOn wakes the writer if the position has changed. With release the consumer does that by itself again.
func (c pacedConsumer) passOn(release bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(*c.changed) > 0 {
		<-*c.changed
		wake(c.writer)
	}
	if release {
		*c.changed = c.writer
	}
}

// wake signals on a channel of capacity 1, unless a signal is waiting there.
func wake(signal chan struct{}) {
	select {
	case signal <- struct{}{}:
	default:
	}
}
