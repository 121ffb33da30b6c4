package streams_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/event"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/tables"
	"github.com/sidestep-dev/sidestep/internal/stream"
	"github.com/sidestep-dev/sidestep/internal/stream/driver"
	"github.com/sidestep-dev/sidestep/sequence"
)

const (
	partitions = 3
	sourceLog  = "ns/in-kn-source"
	sinkLog    = "ns/out-kn-sink"
)

// server simulates a server with a topic to read and a topic to write. The real clients have their own tests.
type server struct {
	sync.Mutex
	dice      *rand.Rand
	failOneIn int   // 0 means that no call fails at random
	down      error // fails every call
	topicID   int
	records   [partitions][]driver.Record // a record without an Event is a transaction marker
	committed [partitions]int64
	written   []*event.Event
	keys      []string // the Idempotency-Keys of written
	password  string   // of the last Reader
	initial   string   // its InitialOffset
	knownID   string   // the ID of the topic that it was told
	readError error    // fails the next Read
	clients   int
}

func (s *server) with(f func()) {
	s.Lock()
	defer s.Unlock()
	f()
}

// call runs f after a delay. A random failure comes before or after f.
func (s *server) call(ctx context.Context, f func()) error {
	if !sleep.For(ctx, 2*time.Millisecond) {
		return ctx.Err()
	}
	s.Lock()
	defer s.Unlock()
	if s.down != nil {
		return s.down
	}
	fails := s.failOneIn > 0 && s.dice.IntN(s.failOneIn) == 0
	if !fails || s.dice.IntN(2) == 0 {
		f()
	}
	if fails {
		return errors.New("connection reset")
	}
	return nil
}

func (s *server) produce(partition int, r driver.Record) {
	s.with(func() {
		r.Offset = int64(len(s.records[partition]))
		r.Name = fmt.Sprint(s.topicID, partition, r.Offset)
		s.records[partition] = append(s.records[partition], r)
	})
}

// produceKeyed writes the events with the ids from first to end-1. Each has its id modulo keys as its key.
func (s *server) produceKeyed(first, end, keys int) {
	for i := first; i < end; i++ {
		s.produce(i%keys%partitions, driver.Record{Event: Keyed(fmt.Sprint(i), fmt.Sprint(i%keys)), Wrapped: true})
	}
}

func (s *server) lag() (n int64) {
	s.with(func() {
		for p := range partitions {
			n += int64(len(s.records[p])) - s.committed[p]
		}
	})
	return n
}

type reader struct {
	*server
	access  driver.Access
	next    [partitions]int64
	release func()
}

func (s *server) OpenReader(ctx context.Context, spec *stream.Source, a driver.Access) (driver.Reader, error) {
	r := &reader{server: s, access: a, release: func() {}}
	if err := errors.Join(a.Allow("advertised:9092"), s.call(ctx, func() { r.next = s.committed })); err != nil {
		return nil, err
	}
	s.with(func() { s.clients, s.password, s.initial = s.clients+1, a.Secret["password"], spec.InitialOffset })
	s.with(func() { s.knownID = a.TopicIDs["orders"] })
	return r, nil
}

func (s *server) Lag(ctx context.Context, _ *stream.Source, _ driver.Access) (int64, error) {
	return s.lag(), s.call(ctx, func() {})
}

func (r *reader) Read(ctx context.Context) (b driver.Batch, err error) {
	r.release()
	for {
		if r.with(func() { err, r.readError = r.readError, nil }); err != nil {
			return b, err
		}
		if err := r.call(ctx, func() { b = r.take() }); err != nil {
			return b, err
		}
		if b.Next > 0 {
			release, err := r.access.Reserve(ctx, 1<<20)
			if err == nil {
				r.release = release
			}
			return b, err
		}
		sleep.For(ctx, 500*time.Millisecond)
	}
}

func (r *reader) take() (b driver.Batch) {
	for _, p := range r.dice.Perm(partitions) {
		if rest := r.records[p][r.next[p]:]; len(rest) > 0 {
			for _, record := range rest[:min(len(rest), 1+r.dice.IntN(40))] {
				if r.next[p]++; record.Event != nil {
					b.Records = append(b.Records, record)
				}
			}
			b.Partition.Number, b.Next = int32(p), r.next[p]
			break
		}
	}
	return b
}

func (r *reader) Commit(ctx context.Context, offsets map[driver.Partition]int64) error {
	return r.call(ctx, func() {
		for p, next := range offsets {
			r.committed[p.Number] = next
		}
	})
}

func (r *reader) Check(ctx context.Context) (driver.Progress, error) {
	return driver.Progress{Lag: r.lag(), TopicIDs: map[string]string{"orders": fmt.Sprint(r.topicID)}}, r.call(ctx, func() {})
}

func (r *reader) Close() {
	r.release()
	r.server.Close()
}

func (s *server) OpenWriter(context.Context, *stream.Sink, driver.Access) (driver.Writer, error) {
	s.with(func() { s.clients++ })
	return s, nil
}

func (s *server) Write(ctx context.Context, e *event.Event, key string) error {
	if len(e.Data) > 4*Threshold {
		return fmt.Errorf("%w: it is too large", driver.ErrRejected)
	}
	return s.call(ctx, func() { s.written, s.keys = append(s.written, e), append(s.keys, key) })
}

func (s *server) Check(ctx context.Context) error { return s.call(ctx, func() {}) }
func (s *server) Close()                          { s.with(func() { s.clients-- }) }

// world is a dispatcher with a server.
type world struct {
	*PayloadWorld
	server    *server
	secret    string // guarded by server, like forbidden
	forbidden string
}

func newWorld(t *testing.T, seed uint64) *world {
	w := &world{server: &server{dice: rand.New(rand.NewPCG(seed, 1))}, secret: "first"}
	w.PayloadWorld = NewPayloadWorld(t, w.configure)
	w.Step("http://s0", PassOn(0))
	w.Step("http://s1", PassOn(1))
	return w
}

func (w *world) configure(c *channel.Config) {
	if w.PayloadWorld != nil {
		c.Claims = w.Claims
	}
	c.Streams.Kafka, c.Streams.NATS = w.server, w.server
	c.Streams.Secrets = func(context.Context, string, string) (keys map[string]string, _ error) {
		w.server.with(func() { keys = map[string]string{"password": w.secret} })
		return keys, nil
	}
	c.Streams.Allow = func(_, server string) (err error) {
		w.server.with(func() {
			if server == w.forbidden {
				err = errors.New(server + " is not listed")
			}
		})
		return err
	}
}

func (w *world) stop() {
	w.Stop()
	if used := w.Dispatcher.Budget.Used(); used != 0 || w.server.clients != 0 {
		w.T.Errorf("%d bytes and %d clients are left", used, w.server.clients)
	}
}

func inWorld(t *testing.T, test func(*testing.T, *world)) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 0)
		defer w.stop()
		test(t, w)
	})
}

func (w *world) written() (all []*event.Event) {
	w.server.with(func() { all = w.server.written })
	return all
}

// withEnds adds a sink, and a source that feeds the first channel. The source comes last.
func withEnds(table ...*channel.Channel) []*channel.Channel {
	newChannel := func(name string) (*channel.Channel, *channel.Subscription) {
		s := &channel.Subscription{UID: name, Namespace: "ns", Name: name}
		return &channel.Channel{Namespace: "ns", Name: name, Ordered: true, Subscriptions: []*channel.Subscription{s}}, s
	}
	at := stream.Endpoint{Namespace: "ns", BootstrapServers: []string{"kafka:9092"}, Secret: "login"}
	sink, writes := newChannel(sequence.SinkChannel("out"))
	tables.AsSink(sink, writes, &stream.Sink{Endpoint: at, Topic: "bills"})
	source, reads := newChannel(sequence.SourceChannel("in"))
	reads.Reply = &channel.Destination{Channel: table[0].LogName()}
	tables.AsSource(source, reads, &stream.Source{Endpoint: at, Topics: []string{"orders"}})
	return append(table, sink, source)
}

// topicToTopic returns an ordered Sequence of two steps, a sink and a source.
func topicToTopic() []*channel.Channel {
	table := AsSequence("flow", Sequence(2, channel.Always, func(_ int, s *channel.Subscription) {
		s.Policy.Retry, s.Policy.Delay, s.Policy.MaxDelay = 1000, 100*time.Millisecond, 5*time.Second
	}))
	table[0].Ordered, table[1].Ordered, table[1].Subscriptions[0].Reply = true, true, &channel.Destination{Channel: sinkLog}
	return withEnds(table...)
}
