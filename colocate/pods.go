package colocate

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/colocate/balance"
	"github.com/sidestep-dev/sidestep/colocate/wire"
)

// Config configures Pods. Key and Sender are required.
type Config struct {
	// Key signs routing slips. The sidecars must trust its public key.
	Key ed25519.PrivateKey
	// Sender sends requests to sidecars. It may be shared with the engine.
	Sender egress.Sender
	// Token issues tokens for steps that need one, like egress.Config.Token. It defaults to the Sender's Token if the Sender is
	// an egress.Client.
	Token func(ctx context.Context, identity, audience string) (string, error)
	// Balance says how replicas are chosen, see balance.Config.
	Balance balance.Config
	// Balancer is an optional shared balancer, so that a pod's load includes both chains and other calls. If it is set, Balance is
	// ignored.
	Balancer *balance.Balancer
	Logger   *slog.Logger
}

// Pods runs chains in pods. It is safe for concurrent use.
type Pods struct {
	sender   egress.Sender
	token    func(ctx context.Context, identity, audience string) (string, error)
	signer   atomic.Pointer[wire.Signer]
	balancer *balance.Balancer
	shaker   *handshaker
	quiet    time.Duration // how long a sidecar may go without a heartbeat
	maxWait  time.Duration // how long Run may wait for a busy pod
	logger   *slog.Logger

	waiting waitingRuns

	index atomic.Pointer[index]
	plans atomic.Uint64 // counter that makes the slip cache keys of plans unique

	life  context.Context // parent context of all handshakes; cancelled by Close
	end   context.CancelFunc
	shake sync.WaitGroup

	mu     sync.Mutex
	mapped *Map
	pods   map[string]*pod // by ID
	sets   map[string]*set // keyed by the joined Service names of the set's steps
	closed bool
}

var _ flow.Pods = (*Pods)(nil)

// set is a group of pods that host the same sequence of steps.
type set struct {
	*balance.Set
	services []string
	holders  atomic.Pointer[map[string]*pod] // by ID
	used     atomic.Int64                    // time of last use, in Unix seconds
}

// setIdle is how long an unused set of pods stays cached.
const setIdle = 10 * time.Minute

// New returns a Pods with an empty Map. The caller must Close it.
func New(c Config) (*Pods, error) {
	if c.Sender == nil {
		return nil, errors.New("configure pods: no sender")
	}
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	if client, ok := c.Sender.(*egress.Client); ok && c.Token == nil {
		c.Token = client.Token // a step must get the same token wherever it runs
	}
	if c.Balance.Ejected == nil {
		c.Balance.Ejected = func(id string, d time.Duration) {
			c.Logger.Warn("a pod failed again and again; it is left out", "pod", id, "for", d)
		}
	}
	b, err := balance.New(c.Balance)
	if err != nil {
		return nil, fmt.Errorf("configure pods: %w", err)
	}
	p := &Pods{
		sender: c.Sender, token: c.Token, balancer: cmp.Or(c.Balancer, b), shaker: newHandshaker(), logger: c.Logger,
		quiet: defaultQuiet, maxWait: defaultMaxWait,
		mapped: new(Map), pods: make(map[string]*pod), sets: make(map[string]*set),
	}
	if err := p.SetKey(c.Key); err != nil {
		return nil, fmt.Errorf("configure pods: %w", err)
	}
	p.life, p.end = context.WithCancel(context.Background())
	p.index.Store(&index{})
	return p, nil
}

// SetPolicy changes how replicas are chosen from now on.
func (p *Pods) SetPolicy(policy balance.Policy) error { return p.balancer.SetPolicy(policy) }

// Usable returns the number of pods that have passed a handshake and are not suspended.
func (p *Pods) Usable() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	n := 0
	for _, d := range p.pods {
		if d.usable.Load() != nil {
			n++
		}
	}
	return n
}

// SetKey changes the key that signs routing slips. Sidecars should already trust the new key. Any sidecar that does not trust it
// yet is bypassed, and its steps are called directly.
func (p *Pods) SetKey(key ed25519.PrivateKey) error {
	if len(key) != ed25519.PrivateKeySize {
		return fmt.Errorf("the key has %d bytes, want %d", len(key), ed25519.PrivateKeySize)
	}
	p.signer.Store(wire.NewSigner(key))
	return nil
}

// Close forgets all pods, so that later calls of Run do nothing. It waits for the handshake goroutines to exit.
func (p *Pods) Close() {
	p.mu.Lock()
	p.closed = true
	p.mapped = new(Map)
	p.keepPods()
	p.publish()
	p.mu.Unlock()
	p.end()
	p.shake.Wait()
}

// SetMap replaces the Map. New pods are used once their sidecars have answered; unchanged ones
// stay in use. An error changes nothing.
func (p *Pods) SetMap(m *Map) error {
	if err := m.Validate(); err != nil {
		return fmt.Errorf("map of pods: %w", err)
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.closed {
		return errors.New("map of pods: closed")
	}
	p.mapped = m
	p.balancer.SetZone(m.Zone)
	p.keepPods()
	p.publish()
	return nil
}

// keepPods syncs p.pods with the Map. Unchanged pods keep their state. The caller must hold p.mu.
func (p *Pods) keepPods() {
	wanted := make(map[string]*Pod, len(p.mapped.Pods))
	for i := range p.mapped.Pods {
		wanted[p.mapped.Pods[i].ID] = &p.mapped.Pods[i]
	}
	for id, old := range p.pods {
		if w := wanted[id]; w == nil || !old.same(w) {
			old.stop()
			delete(p.pods, id)
		}
	}
	for id, w := range wanted {
		if p.pods[id] == nil {
			p.pods[id] = newPod(*w)
			if !w.OnDemand {
				p.startHandshake(p.pods[id])
			}
		}
	}
}

// stop cancels the pod's handshake, if one is in progress.
func (p *pod) stop() {
	p.endAsking()
	if p.cancel != nil {
		p.cancel()
		p.cancel = nil
	}
}

// wakeOnDemand starts up the scaled-to-zero workloads that the plan could use, by sending them a handshake request. It skips a workload
// that hosts only one of the steps, because we would call that step directly. Pod.StandIn explains the exception.
func (p *Pods) wakeOnDemand(x *index, l *plan) {
	for _, d := range x.sleeping[l.calls[0].service] {
		if len(l.in(d)) < 2 && !d.StandIn {
			continue
		}
		p.mu.Lock()
		if p.pods[d.ID] == d && !p.closed && d.cancel == nil && d.usable.Load() == nil {
			p.startHandshake(d)
		}
		p.mu.Unlock()
	}
}

// startHandshake begins the handshake with a pod's sidecar. It is called with p.mu held.
func (p *Pods) startHandshake(d *pod) {
	limit := time.Duration(math.MaxInt64)
	if d.OnDemand {
		limit = onDemand
	}
	ctx, cancel := context.WithTimeout(p.life, limit)
	d.cancel = cancel
	p.shake.Go(func() {
		defer cancel()
		defer d.endAsking()
		if d.OnDemand {
			defer p.resetOnDemand(d)
		}
		if !d.pauseHandshake(ctx) {
			return
		}
		shake, ok := p.shaker.untilUsable(ctx, d, func(err error) {
			d.endAsking()
			p.logger.Warn("a pod's sidecar cannot be used; its steps are called by their addresses",
				"pod", d.ID, "sidecar", d.Sidecar, "error", err)
		})
		if !ok {
			return
		}
		p.mu.Lock()
		defer p.mu.Unlock()
		if p.pods[d.ID] != d || p.closed {
			return
		}
		d.cancel = nil
		d.usable.Store(shake)
		p.logger.Info("a pod's sidecar is used", "pod", d.ID, "sidecar", d.Sidecar)
		p.publish()
	})
}

// askAgain repeats the handshake in the background. Call it when a sidecar lacks a feature, or an event exceeds its size limit. The sidecar
// may have restarted with other flags, and only a new handshake would show that.
func (p *Pods) askAgain(d *pod, was *wire.Handshake) {
	last, now := d.askedAgain.Load(), time.Now().UnixNano()
	if now-last < int64(askAgainAfter) || !d.askedAgain.CompareAndSwap(last, now) {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.closed {
		p.shake.Go(func() {
			if shake, err := p.shaker.askInTurn(p.life, d); err == nil {
				d.usable.CompareAndSwap(was, shake)
			}
		})
	}
}

// resetOnDemand forgets the failed handshake of a pod that scales to zero, so that the next chain for that pod tries again.
func (p *Pods) resetOnDemand(d *pod) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.pods[d.ID] == d && !p.closed && d.usable.Load() == nil {
		d.cancel = nil
		p.publish()
	}
}

// suspend stops using a pod until its sidecar has answered again.
func (p *Pods) suspend(d *pod, handshake *wire.Handshake) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.pods[d.ID] != d || p.closed || !d.usable.CompareAndSwap(handshake, nil) {
		return
	}
	p.publish()
	d.suspensions.Add(1)
	p.startHandshake(d)
}

// publish stores a new snapshot of the usable pods, and updates the balancer's sets to match. The caller must hold p.mu.
func (p *Pods) publish() {
	x := &index{
		generation: p.index.Load().generation + 1,
		hosts:      hostsOf(p.mapped),
		holders:    make(map[string][]*pod),
		sleeping:   make(map[string][]*pod),
	}
	ids := make([]string, 0, len(p.pods))
	for id, d := range p.pods {
		if d.usable.Load() != nil {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	for _, d := range p.pods {
		if d.OnDemand && d.usable.Load() == nil {
			for name := range d.ports {
				x.sleeping[name] = append(x.sleeping[name], d)
			}
		}
	}
	for _, id := range ids {
		for name := range p.pods[id].ports {
			x.holders[name] = append(x.holders[name], p.pods[id])
		}
	}
	p.index.Store(x)
	now := time.Now()
	for key, s := range p.sets {
		if now.Sub(time.Unix(s.used.Load(), 0)) > setIdle {
			s.Close()
			delete(p.sets, key)
			continue
		}
		s.update(x)
	}
}

// set returns the set of pods that host all the services, creating it if needed.
func (p *Pods) set(services []string) *set {
	key := strings.Join(services, "\n")
	p.mu.Lock()
	defer p.mu.Unlock()
	s := p.sets[key]
	if s == nil {
		s = &set{Set: p.balancer.NewSet(), services: slices.Clone(services)}
		s.used.Store(time.Now().Unix())
		s.update(p.index.Load())
		p.sets[key] = s
	}
	return s
}

func (s *set) update(x *index) {
	holders := make(map[string]*pod)
	var replicas []balance.Replica
	for _, d := range x.holders[s.services[0]] {
		if d.holds(s.services) < len(s.services) {
			continue
		}
		holders[d.ID] = d
		replicas = append(replicas, balance.Replica{ID: d.ID, Zone: d.Zone, Weight: d.Weight, Steps: d.steps})
	}
	s.holders.Store(&holders)
	s.Update(replicas)
}

// holds counts the services that the pod hosts, from the start of the list up to the first that it lacks.
func (p *pod) holds(services []string) int {
	for i, name := range services {
		if _, ok := p.ports[name]; !ok {
			return i
		}
	}
	return len(services)
}
