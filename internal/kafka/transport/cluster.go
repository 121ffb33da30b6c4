package transport

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/segmentio/kafka-go/compress"
	"github.com/segmentio/kafka-go/protocol"
	"github.com/segmentio/kafka-go/protocol/findcoordinator"
	"github.com/segmentio/kafka-go/protocol/metadata"
	"github.com/segmentio/kafka-go/sasl"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// TopicsPerRequest bounds the topics in one administrative request.
const TopicsPerRequest = 500

// usedRequests lists the request types that kafka-go encodes for us. Types that this package encodes itself are in rawRequests.
var usedRequests = map[protocol.ApiKey]bool{
	protocol.Produce: true, protocol.Fetch: true, protocol.ListOffsets: true, protocol.Metadata: true,
	protocol.OffsetCommit: true, protocol.OffsetFetch: true, protocol.FindCoordinator: true,
	protocol.SaslHandshake: true, protocol.SaslAuthenticate: true, protocol.CreateTopics: true,
	protocol.DeleteTopics: true, protocol.DeleteGroups: true, protocol.IncrementalAlterConfigs: true,
	protocol.DescribeConfigs: true, protocol.ListGroups: true, protocol.DescribeGroups: true,
}

// Partition names a partition of a topic.
type Partition struct {
	Topic string
	Index int32
}

// Cluster knows the brokers, and which partitions and groups each is responsible for.
type Cluster struct {
	dialer     *dialer
	seeds      []*Broker
	timeout    time.Duration
	goroutines *Goroutines
	life       context.Context // cancelled when the backend is closed
	codec      compress.Codec  // compresses published batches; nil for no compression

	lookups Batcher[*topicLookup]
	offsets Batcher[*offsetLookup]

	mu           sync.Mutex
	brokers      map[int32]*Broker
	former       []*Broker // brokers that have moved to another address
	controller   int32
	leaders      map[string][]int32 // by topic, the broker ID of each partition's leader, or -1
	coordinators map[string]int32
}

// Options say how to reach a cluster. Dial and Timeout are required.
type Options struct {
	Brokers     []string // bootstrap brokers, as host:port
	Dial        func(ctx context.Context, network, address string) (net.Conn, error)
	TLS         *TLSFiles // nil for unencrypted connections
	Login       Login
	Timeout     time.Duration // timeout of one request to a broker
	Compression string        // codec for produced batches; see CodecOf

	// TLSConfig and SASL are the alternatives to TLS and Login for credentials that are in memory.
	TLSConfig *tls.Config
	SASL      sasl.Mechanism
	// Untrusted is for a tenant's brokers. It checks their answers, and allows only the requests in checkedAnswers.
	Untrusted bool
}

// New returns a Cluster. It checks that the files named in o are readable, but does not connect yet. The Cluster's goroutines run
// in the given group, and stop when the given context ends.
func New(life context.Context, o *Options, group *Goroutines) (*Cluster, error) {
	d, err := newDialer(o)
	if err != nil {
		return nil, err
	}
	codec, err := CodecOf(o.Compression)
	if err != nil {
		return nil, err
	}
	c := &Cluster{
		dialer: d, timeout: o.Timeout, goroutines: group, life: life, codec: codec, brokers: make(map[int32]*Broker), controller: -1,
		leaders: make(map[string][]int32), coordinators: make(map[string]int32),
	}
	for _, a := range o.Brokers {
		c.seeds = append(c.seeds, c.newBroker(-1, a))
	}
	c.lookups = Batcher[*topicLookup]{Lanes: 1, Most: TopicsPerRequest, Run: c.lookUp, Goroutines: group}
	c.offsets = Batcher[*offsetLookup]{Lanes: 2, Most: 4 * TopicsPerRequest, Run: c.askOffsets, Goroutines: group}
	return c, nil
}

// AskAny sends msg to one broker after another until one responds.
func (c *Cluster) AskAny(ctx context.Context, msg protocol.Message) (answer protocol.Message, err error) {
	var errs []error
	for _, b := range c.candidates() {
		if answer, err = b.Call(ctx, msg); err == nil {
			return answer, nil
		}
		errs = append(errs, err)
		if ctx.Err() != nil || c.life.Err() != nil {
			break
		}
	}
	return nil, errors.Join(errs...)
}

// AskController sends msg to the cluster's controller. In KRaft mode, any broker forwards the request to it.
func (c *Cluster) AskController(ctx context.Context, msg protocol.Message) (protocol.Message, error) {
	c.mu.Lock()
	b := c.brokers[c.controller]
	c.mu.Unlock()
	if b == nil || b.hasLeft() || b.isSilent() {
		return c.AskAny(ctx, msg)
	}
	return b.Call(ctx, msg)
}

// topicLookup is a pending request for a topic's partitions and their leaders.
type topicLookup struct {
	topic string
	err   error // ErrNotFound if the topic does not exist
	done  chan struct{}
}

// Refresh fetches a topic's metadata, and returns the leaders of its partitions.
func (c *Cluster) Refresh(ctx context.Context, topic string) ([]int32, error) {
	w := &topicLookup{topic: topic, done: make(chan struct{})}
	c.lookups.Add(w)
	select {
	case <-w.done:
	case <-ctx.Done():
		return nil, ContextError(ctx)
	}
	if w.err != nil {
		return nil, w.err
	}
	if leaders := c.KnownLeaders(topic); leaders != nil {
		return leaders, nil
	}
	return c.Refresh(ctx, topic) // another goroutine has called Forget meanwhile
}

// RefreshAll is Refresh for many topics at once. Topics without an answer keep their cached metadata.
func (c *Cluster) RefreshAll(ctx context.Context, topics []string) {
	requests := make([]*topicLookup, len(topics))
	for i, t := range topics {
		requests[i] = &topicLookup{topic: t, done: make(chan struct{})}
	}
	c.lookups.Add(requests...)
	for _, w := range requests {
		select {
		case <-w.done:
		case <-ctx.Done():
			return
		}
	}
}

// KnownLeaders returns the cached, possibly stale leaders of a topic's partitions, or nil if the topic is not cached.
func (c *Cluster) KnownLeaders(topic string) []int32 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.leaders[topic]
}

// Leaders returns the leaders of a topic's partitions. It queries the brokers only on a cache miss.
func (c *Cluster) Leaders(ctx context.Context, topic string) ([]int32, error) {
	if l := c.KnownLeaders(topic); l != nil {
		return l, nil
	}
	return c.Refresh(ctx, topic)
}

func (c *Cluster) lookUp(requests []*topicLookup) {
	r := &metadata.Request{TopicNames: make([]string, 0, len(requests))}
	seen := make(map[string]error, len(requests))
	for _, w := range requests {
		if _, ok := seen[w.topic]; !ok {
			seen[w.topic] = fmt.Errorf("topic %s: %w", w.topic, backend.ErrNotFound)
			r.TopicNames = append(r.TopicNames, w.topic)
		}
	}
	answer, err := c.AskAny(c.life, r)
	if err == nil {
		m, _ := answer.(*metadata.Response)
		c.learn(m, seen)
	}
	for _, w := range requests {
		if w.err = err; err == nil {
			w.err = seen[w.topic]
		}
		close(w.done)
	}
}

// learn updates the cached metadata from m, and stores each topic's error, or nil, in result.
func (c *Cluster) learn(m *metadata.Response, result map[string]error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, b := range m.Brokers {
		address := net.JoinHostPort(b.Host, strconv.Itoa(int(b.Port)))
		old := c.brokers[b.NodeID]
		if old != nil && old.address != address {
			old.left.Store(new(time.Now()))
			c.former = append(c.former, old)
		}
		if old == nil || old.address != address {
			c.brokers[b.NodeID] = c.newBroker(b.NodeID, address)
		}
	}
	c.noteListed(m.Brokers)
	c.controller = m.ControllerID
	for _, t := range m.Topics {
		if result[t.Name] = ErrorOf(t.ErrorCode); t.ErrorCode != 0 {
			delete(c.leaders, t.Name)
			continue
		}
		leaders := make([]int32, len(t.Partitions))
		for i := range leaders {
			leaders[i] = -1
		}
		for _, p := range t.Partitions {
			if i := int(p.PartitionIndex); i >= 0 && i < len(leaders) {
				leaders[i] = p.LeaderID
			}
		}
		c.leaders[t.Name] = leaders
	}
}

// UnknownToAll reports whether at least one broker answers, and none of them knows the topic. A
// single broker may lag behind and not know a new topic yet.
func (c *Cluster) UnknownToAll(ctx context.Context, topic string) bool {
	answered := false
	for _, b := range c.Brokers() {
		answer, err := b.Call(ctx, &metadata.Request{TopicNames: []string{topic}})
		if err != nil {
			continue
		}
		m, _ := answer.(*metadata.Response)
		result := map[string]error{topic: backend.ErrNotFound}
		if c.learn(m, result); !errors.Is(result[topic], backend.ErrNotFound) {
			return false
		}
		answered = true
	}
	return answered
}

// Size returns how many brokers there are, including brokers that have left.
func (c *Cluster) Size() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return max(1, len(c.brokers))
}

// AllowedOperations returns the bit mask of operations that this client may perform on the cluster (KIP-430). It is negative if
// the broker does not report them.
func (c *Cluster) AllowedOperations(ctx context.Context) (int32, error) {
	answer, err := c.AskAny(ctx, &metadata.Request{TopicNames: []string{}, IncludeClusterAuthorizedOperations: true})
	if err != nil {
		return 0, err
	}
	m, _ := answer.(*metadata.Response)
	c.learn(m, make(map[string]error))
	return m.ClusterAuthorizedOperations, nil
}

// Forget drops a topic's cached metadata, so that the brokers are asked again.
func (c *Cluster) Forget(topic string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.leaders, topic)
}

// Leader returns the leader of a partition, and asks the brokers if it is not known.
func (c *Cluster) Leader(ctx context.Context, p Partition) (*Broker, error) {
	leaders, err := c.Leaders(ctx, p.Topic)
	if err != nil {
		return nil, err
	}
	if int(p.Index) >= len(leaders) {
		return nil, fmt.Errorf("partition %d of topic %s: %w", p.Index, p.Topic, backend.ErrNotFound)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if b := c.brokers[leaders[p.Index]]; b != nil && !b.hasLeft() {
		return b, nil
	}
	delete(c.leaders, p.Topic)
	return nil, ErrorOf(int16(kafka.LeaderNotAvailable))
}

// Coordinator returns the broker that keeps a consumer group's offsets.
func (c *Cluster) Coordinator(ctx context.Context, group string) (*Broker, error) {
	c.mu.Lock()
	id, ok := c.coordinators[group]
	b := c.brokers[id]
	c.mu.Unlock()
	if ok && b != nil && !b.hasLeft() {
		return b, nil
	}
	answer, err := c.AskAny(ctx, &findcoordinator.Request{Key: group})
	if err != nil {
		return nil, err
	}
	f, _ := answer.(*findcoordinator.Response)
	if err := ErrorOf(f.ErrorCode); err != nil {
		return nil, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if b = c.brokers[f.NodeID]; b == nil {
		b = c.newBroker(f.NodeID, net.JoinHostPort(f.Host, strconv.Itoa(int(f.Port))))
		c.brokers[f.NodeID] = b
	}
	c.coordinators[group] = f.NodeID
	return b, nil
}

// AtCoordinator calls the given function with the broker that coordinates a consumer group, and retries on transient errors.
func (c *Cluster) AtCoordinator(ctx context.Context, group string, do func(*Broker) error) error {
	return c.Retry(ctx, "", func() error {
		at, err := c.Coordinator(ctx, group)
		if err == nil {
			err = do(at)
		}
		if err != nil {
			c.ForgetCoordinator(group)
		}
		return err
	})
}

func (c *Cluster) ForgetCoordinator(group string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.coordinators, group)
}

// Retry calls the given function, and retries with backoff on transient errors, such as a leader change. Before each retry it drops the
// topic's cached metadata.
func (c *Cluster) Retry(ctx context.Context, topic string, do func() error) error {
	err := do()
	if err == nil || !Retriable(err) {
		return err
	}
	ctx, cancel := context.WithTimeoutCause(ctx, c.timeout, fmt.Errorf("no leader within %v", c.timeout))
	defer cancel()
	backoff := sleep.Backoff{First: 5 * time.Millisecond, Max: 200 * time.Millisecond}
	for Retriable(err) {
		c.Forget(topic)
		select {
		case <-time.After(backoff.Next()):
		case <-ctx.Done():
			return errors.Join(err, ContextError(ctx))
		case <-c.life.Done():
			return backend.ErrClosed
		}
		err = do()
	}
	return err
}

// brokerLost drops the cached metadata of the topics that an unresponsive broker leads, because they may have new leaders.
func (c *Cluster) brokerLost(b *Broker) {
	now := new(time.Now())
	b.silent.CompareAndSwap(nil, now)
	b.failed.Store(now)
	c.mu.Lock()
	defer c.mu.Unlock()
	for topic, leaders := range c.leaders {
		for _, id := range leaders {
			if id == b.id {
				delete(c.leaders, topic)
				break
			}
		}
	}
}

func (c *Cluster) Close() {
	c.mu.Lock()
	former := c.former
	c.mu.Unlock()
	for _, b := range slices.Concat(c.everListed(), c.seeds, former) {
		b.services().producer.close()
		b.closeIdle()
	}
}
