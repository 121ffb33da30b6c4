package balance

import (
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"
)

// Config configures a [Balancer]. The zero value is useful.
type Config struct {
	// Policy chooses among the replicas of a set; LeastRequest if zero. See
	// SetPolicy.
	Policy Policy
	// Zone is this process's zone, whose replicas are preferred. If empty, no zone is preferred. See SetZone.
	Zone string
	// Outlier configures when a failing replica is ejected, and for how long.
	Outlier Outlier
	// MaxRetryAfter caps how long a saturated replica is skipped, even if it asked for longer; 1s if zero.
	MaxRetryAfter time.Duration
	// RoundTrip and BytesPerSecond are the assumed latency and bandwidth to a pod until measured; 1ms and 100e6 if zero.
	RoundTrip      time.Duration
	BytesPerSecond float64
	// Ejected, if not nil, is called when a failing replica is ejected for d. It must return quickly, and must not call into this
	// package.
	Ejected func(replica string, d time.Duration)
	// Now is the clock; time.Now if nil.
	Now func() time.Time
	// Rand returns 64 random bits; math/rand/v2 if nil. It must be safe for
	// concurrent use.
	Rand func() uint64
}

// Validate checks the configuration.
func (c *Config) Validate() error {
	switch {
	case !c.Policy.valid():
		return fmt.Errorf("policy: %d is unknown", c.Policy)
	case c.MaxRetryAfter < 0:
		return fmt.Errorf("longest Retry-After: %v, must not be negative", c.MaxRetryAfter)
	case c.RoundTrip < 0:
		return fmt.Errorf("assumed round trip: %v, must not be negative", c.RoundTrip)
	case !(c.BytesPerSecond >= 0):
		return fmt.Errorf("assumed rate: %v bytes per second, must not be negative", c.BytesPerSecond)
	}
	if err := c.Outlier.validate(); err != nil {
		return fmt.Errorf("outliers: %w", err)
	}
	return nil
}

func (c *Config) setDefaults() {
	c.MaxRetryAfter = or(c.MaxRetryAfter, time.Second)
	c.RoundTrip = or(c.RoundTrip, time.Millisecond)
	c.BytesPerSecond = or(c.BytesPerSecond, 100e6)
	c.Outlier.setDefaults()
	if c.Now == nil {
		c.Now = time.Now
	}
	if c.Rand == nil {
		c.Rand = rand.Uint64
	}
}

func or[T comparable](v, otherwise T) T {
	var zero T
	if v == zero {
		return otherwise
	}
	return v
}

// Balancer tracks the load of all pods that a process uses. It is safe for concurrent use.
type Balancer struct {
	cfg    Config
	epoch  time.Time
	policy atomic.Uint32
	zone   atomic.Pointer[string]

	mu   sync.Mutex
	pods map[string]*pod // the pods that are in at least one set, keyed by id
}

// New returns a Balancer without pods.
func New(c Config) (*Balancer, error) {
	if err := c.Validate(); err != nil {
		return nil, err
	}
	c.setDefaults()
	b := &Balancer{cfg: c, epoch: c.Now(), pods: map[string]*pod{}}
	b.policy.Store(uint32(c.Policy))
	b.zone.Store(&c.Zone)
	return b, nil
}

// SetPolicy changes how all sets choose from now on. The replicas' statistics are kept. It fails
// when p is unknown.
func (b *Balancer) SetPolicy(p Policy) error {
	if !p.valid() {
		return fmt.Errorf("policy: %d is unknown", p)
	}
	b.policy.Store(uint32(p))
	return nil
}

// SetZone sets this process's zone. It takes effect for each set at the set's next Update.
func (b *Balancer) SetZone(zone string) { b.zone.Store(&zone) }

// now returns the time since the Balancer was created. This package stores all times as such offsets, which fit in an atomic.
func (b *Balancer) now() time.Duration { return b.cfg.Now().Sub(b.epoch) }

// acquire returns the pod with the given id, creating it if needed, and increments its reference count.
func (b *Balancer) acquire(id string) *pod {
	b.mu.Lock()
	defer b.mu.Unlock()
	p := b.pods[id]
	if p == nil {
		p = &pod{id: id, link: link{
			roundTrip: b.cfg.RoundTrip.Seconds(),
			perByte:   1 / b.cfg.BytesPerSecond,
		}}
		b.pods[id] = p
	}
	p.sets++
	return p
}

// release decrements p's reference count, and forgets p when no set contains it.
func (b *Balancer) release(p *pod) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if p.sets--; p.sets == 0 {
		delete(b.pods, p.id)
	}
}
