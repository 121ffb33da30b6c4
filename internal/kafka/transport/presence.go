package transport

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/segmentio/kafka-go/protocol/metadata"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// A broker that has lost its controller still answers clients, and still claims to lead its partitions. Fetches from that broker find
// nothing, and never fail. The only sign is that the other brokers stop listing it, so we keep asking them for their lists.

// returnTime is how long a broker that has left the cluster is expected to come back.
const returnTime = time.Hour

var errLeft = errors.New("the broker has left the cluster")

// presence tracks whether a broker belongs to the cluster, and whether it answers this process.
type presence struct {
	left    atomic.Pointer[time.Time] // when the cluster stopped listing the broker; nil while it is listed
	silent  atomic.Pointer[time.Time] // when the first unanswered request began; nil while the broker answers
	failed  atomic.Pointer[time.Time] // when a request last failed; nil if none has
	probing atomic.Bool
}

func (p *presence) hasLeft() bool  { return p.left.Load() != nil }
func (p *presence) isSilent() bool { return p.silent.Load() != nil }

func (p *presence) mayReturn() bool {
	left := p.left.Load()
	return left != nil && time.Since(*left) < returnTime
}

// mayReuse reports whether an idle connection is fit for another request. It is not if a request has failed since its last use: the
// broker's machine may have been replaced, and each old connection would then cost another timeout.
func (p *presence) mayReuse(l *link) bool {
	failed := p.failed.Load()
	return !l.stale() && (failed == nil || l.used.After(*failed))
}

// Watch asks the brokers in turn for the list of brokers, until the backend is closed. Silent brokers are asked in every round.
func (c *Cluster) Watch() {
	for turn := 0; sleep.For(c.life, c.timeout/5); turn++ {
		brokers := c.Brokers()
		for i, b := range brokers {
			if (i == turn%len(brokers) || b.isSilent()) && !b.probing.Swap(true) {
				c.goroutines.Go(b.probe)
			}
		}
	}
}

func (b *Broker) probe() {
	defer b.probing.Store(false)
	began := time.Now()
	answer, err := b.Call(b.c.life, &metadata.Request{TopicNames: []string{}})
	if err != nil {
		// Another request may have failed meanwhile, and noted a later time.
		if since := b.silent.Load(); since == nil || since.After(began) {
			b.silent.CompareAndSwap(since, &began)
		}
		b.failed.Store(new(time.Now()))
	} else if m, _ := answer.(*metadata.Response); !b.hasLeft() {
		b.c.learn(m, make(map[string]error))
	}
}

// noteListed records which brokers belong to the cluster. c.mu must be held.
func (c *Cluster) noteListed(listed []metadata.ResponseBroker) {
	if len(listed) == 0 {
		return // a starting broker lists nobody
	}
	for id, b := range c.brokers {
		if !slices.ContainsFunc(listed, func(l metadata.ResponseBroker) bool { return l.NodeID == id }) {
			b.left.CompareAndSwap(nil, new(time.Now()))
		} else if b.left.Swap(nil) != nil {
			b.silent.Store(nil)
		}
	}
}

// Brokers returns the brokers that belong to the cluster, in the order of their IDs.
func (c *Cluster) Brokers() []*Broker { return slices.DeleteFunc(c.everListed(), (*Broker).hasLeft) }

func (c *Cluster) everListed() []*Broker {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.SortedFunc(maps.Values(c.brokers), func(a, b *Broker) int { return int(a.id - b.id) })
}

// candidates returns the brokers to try for a request that any broker can answer, the most promising first.
func (c *Cluster) candidates() []*Broker {
	c.mu.Lock()
	defer c.mu.Unlock()
	var answering, silent, left []*Broker
	for _, b := range c.brokers {
		switch {
		case b.mayReturn():
			left = append(left, b)
		case b.hasLeft():
		case b.isSilent():
			silent = append(silent, b)
		default:
			answering = append(answering, b)
		}
	}
	return slices.Concat(answering, silent, c.seeds, left)
}

// AnySilent reports whether a broker of the cluster has left the last request of this process unanswered.
func (c *Cluster) AnySilent() bool { return slices.ContainsFunc(c.Brokers(), (*Broker).isSilent) }

// Unreachable returns the brokers that belong to the cluster, but have not answered this process for longer than the cluster needs to
// notice a dead broker. It returns nil if no broker answers.
func (c *Cluster) Unreachable() (unreachable []*Broker) {
	answering := false
	for _, b := range c.Brokers() {
		if since := b.silent.Load(); since == nil {
			answering = true
		} else if time.Since(*since) > c.timeout*3/2 {
			unreachable = append(unreachable, b)
		}
	}
	if !answering {
		return nil
	}
	return unreachable
}

// Address returns the broker's host and port.
func (b *Broker) Address() string { return b.address }

// offsetsTopic stores the offsets of all consumer groups.
const offsetsTopic = "__consumer_offsets"

// Coordinators returns brokers that together coordinate all consumer groups. It fails if a broker that has left may hold the only copy of
// a group's offsets.
func (c *Cluster) Coordinators(ctx context.Context) ([]*Broker, error) {
	all, listed := c.everListed(), c.Brokers()
	if len(all) == len(listed) {
		return listed, nil
	}
	leaders, err := c.Refresh(ctx, offsetsTopic)
	// Hosted services hide the topic. There we can only give the broker time to return.
	if err != nil && slices.ContainsFunc(all, (*Broker).mayReturn) {
		return nil, fmt.Errorf("a broker has left the cluster in the last hour, and topic %s cannot be described: %w", offsetsTopic, err)
	}
	for partition, id := range leaders {
		if !slices.ContainsFunc(listed, func(b *Broker) bool { return b.id == id }) {
			return nil, fmt.Errorf("partition %d of topic %s has no leader: start its broker", partition, offsetsTopic)
		}
	}
	return listed, nil
}
