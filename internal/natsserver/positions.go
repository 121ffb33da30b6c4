package natsserver

import (
	"math/rand/v2"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/nats-io/nats-server/v2/server"
)

// positionInterval is how often a busy stream's consumers save their progress to disk. NATS would save ten times as often, with two fsyncs
// each, which can cost more than storing the messages. The delay is safe: nothing waits for a save, and acked messages are deleted anyway.
const positionInterval = time.Second

// positions limits how often a busy stream's consumers save their state to disk. A consumer requests a save by signalling its writer
// goroutine on a Go channel. We swap in our own channel, and pass the signal on once per positionInterval.
type positions struct {
	mu        *sync.RWMutex // guards consumers
	consumers *[]server.ConsumerStore

	paced map[server.ConsumerStore]pacedConsumer
	calls int  // number of calls to tend
	busy  bool // whether the stream was busy during the current interval
}

// pacedConsumer points to private fields of one of the server's consumerFileStores.
type pacedConsumer struct {
	mu      *sync.Mutex    // guards changed
	changed *chan struct{} // the channel on which the consumer signals a position change
	writer  chan struct{}
}

const callsOfATurn = int(positionInterval / tendInterval)

func positionsOf(files reflect.Value) *positions {
	return &positions{
		mu: pointer[sync.RWMutex](files, "cmu"), consumers: pointer[[]server.ConsumerStore](files, "cfs"),
		calls: rand.IntN(callsOfATurn), // so that not all streams write at once
	}
}

// tend limits how often consumers save their positions to disk while the stream is busy, and lifts the limit once it is idle. Call it
// every tendInterval.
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

// paceAll starts throttling new consumers, and forgets deleted ones.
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

// passOn lets the consumer save its state to disk now, if it has asked to. If release is true, later saves are no longer delayed.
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

// wake sends on a channel of capacity 1 without blocking.
func wake(signal chan struct{}) {
	select {
	case signal <- struct{}{}:
	default:
	}
}
