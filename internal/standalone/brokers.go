package standalone

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/singleflight"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/swapbackend"
	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/backends"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/telemetry"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

// How logs move from one backend to another.
const (
	// movePoll is how often logs that move are looked at.
	movePoll = 50 * time.Millisecond
	// moveLimit bounds the logs that take a step at once.
	moveLimit = 256
	// openAgain is the pause before a backend is opened again that could not be.
	openAgain = 5 * time.Second
)

// brokers are the backends that logs are on, and the loop that moves logs between them.
//
//	config-sidestep: backend, namespaces --use--> open --> active: where logs are wanted
//	                                                |          |
//	                                             failed        v
//	                                             (again)   run: a step for each log that is elsewhere
//	                                                           |  write down, then swapbackend.Set
//	                                                           v
//	                                                       a backend without logs is closed
type brokers struct {
	swap       *swapbackend.Backend
	pool       *backends.Pool
	state      *state
	reconciler *reconciler // its lock guards state
	payloads   atomic.Pointer[claimcheck.Checkroom]
	logger     *slog.Logger

	// wanted is the configuration in the files, active the last configuration whose backends are all
	// open, and homes where logs belong by that.
	wanted, active atomic.Pointer[manifest.Config]
	homes          atomic.Pointer[backends.Homes]
	opening        sync.Mutex    // held while backends are opened or closed, and while active changes
	wake           chan struct{} // one place
	// specs has the backends.Spec of every backend that a log may be placed on, by ID. A step of a move can end
	// after the files have ceased to name its backend.
	specs sync.Map
	// absent are the IDs of former backends that the start could not open. Only open and run use it.
	absent                  []string
	unreachable, formerAway atomic.Bool
	// pinned is the ID of the backend whose server has payloads too, or nil. It stays open.
	pinned atomic.Pointer[string]
	// held is how many logs stay where they are, as nobody works from them.
	held atomic.Int64
	// behind is the size of state.behind, for the metrics.
	behind  atomic.Int64
	leaving singleflight.Group // calls of leaveTombstone
}

func newBrokers(s *state, embedded backends.Open, kafka backends.Kafka, logger *slog.Logger) *brokers {
	b := &brokers{state: s, logger: logger, wake: make(chan struct{}, 1)}
	c := swapbackend.Config{
		Home: func(log string) string { return b.homes.Load().OfLog(log) }, Logger: logger, Copying: channel.KeepPayloads(b.payloads.Load),
		Refused: func(log string) {
			if b.reconciler != nil {
				b.reconciler.refused.note(log)
			}
		},
	}
	if s.shared != nil {
		c.Left = b.hasLeft
	}
	b.swap = swapbackend.New(c)
	b.pool = backends.NewPool(b.swap, backends.Connect(embedded, kafka, b.instance), logger)
	return b
}

// open opens the backends that the files name, and earlier backends that still have logs.
func (b *brokers) open(ctx context.Context, c *manifest.Config) error {
	b.wanted.Store(c)
	if err := b.openWanted(ctx); err != nil {
		return err
	}
	failed := make(map[string]error)
	for log, p := range b.state.Places {
		for _, id := range p.All() {
			if b.swap.Member(id) == nil && failed[id] == nil {
				failed[id] = b.openEarlier(ctx, id, c)
			}
			// New events need no former backend, unless they must not overtake the events there.
			if err := failed[id]; err != nil && (p.Ordered || !slices.Contains(p.Former, id) || errors.Is(err, errNoAddress)) {
				return fmt.Errorf("channel %s may still have events on an earlier backend: %w", log, err)
			}
		}
		if err := b.swap.Set(log, p); err != nil {
			return err
		}
	}
	for id, err := range failed {
		if err != nil {
			b.logger.Error("a former backend cannot be opened: its events wait, and it is tried again", "error", err)
			b.absent = append(b.absent, id)
		}
	}
	b.formerAway.Store(len(b.absent) > 0)
	return b.openPayloadServer(ctx, c)
}

var errNoAddress = errors.New("the state file lacks its address")

// openEarlier opens a backend that the state file has logs on. Earlier releases could lose its Spec: then an unused
// section of the files may have it.
func (b *brokers) openEarlier(ctx context.Context, id string, c *manifest.Config) error {
	spec := b.state.Brokers[id]
	if spec.Kind == "" {
		kind, _, _ := strings.Cut(id, "-")
		if spec = backends.SpecOf(c, kind); spec.ID() != id {
			return fmt.Errorf("backend %s: %w; put its section %s back into config-sidestep, and leave the key backend as it is", id, errNoAddress, kind)
		}
	}
	b.specs.Store(id, spec)
	return b.pool.Add(ctx, spec, c.ClaimCheck.Threshold)
}

// openAbsent tries again to open the former backends that were away at the start.
func (b *brokers) openAbsent(ctx context.Context) {
	b.opening.Lock()
	defer b.opening.Unlock()
	b.absent = slices.DeleteFunc(b.absent, func(id string) bool {
		return b.pool.Add(ctx, b.spec(id), b.active.Load().ClaimCheck.Threshold) == nil
	})
	b.formerAway.Store(len(b.absent) > 0)
}

func (b *brokers) spec(id string) backends.Spec {
	known, _ := b.specs.Load(id)
	spec, _ := known.(backends.Spec)
	return spec
}

// instance names this process to a backend, and none else: with the data goes the key.
func (b *brokers) instance(id string) string {
	sum := sha256.Sum256(append([]byte("instance\x00"+id+"\x00"), b.state.identity()...))
	return hex.EncodeToString(sum[:8])
}

// addressKeys are the settings that name the servers of external backends. Errors give the key, as an address may have a password.
var addressKeys = map[string]string{manifest.BackendNATS: "nats.url", manifest.BackendKafka: "kafka.brokers"}

// openWanted opens the backends of the wanted configuration that are not open yet, and makes it the active one.
func (b *brokers) openWanted(ctx context.Context) (err error) {
	b.opening.Lock()
	defer b.opening.Unlock()
	defer func() { b.unreachable.Store(err != nil) }()
	c := b.wanted.Load()
	for _, kind := range c.Backends() {
		if err := b.pool.Add(ctx, backends.SpecOf(c, kind), c.ClaimCheck.Threshold); err != nil {
			if key := addressKeys[kind]; key != "" {
				return fmt.Errorf("cannot use the servers of %s in config-sidestep: %w", key, err)
			}
			return err
		}
	}
	if err := b.pool.Fits(c.ClaimCheck.Threshold); err != nil {
		return err
	}
	for id, spec := range backends.Specs(c) {
		b.specs.Store(id, spec)
	}
	homes := backends.HomesOf(c)
	b.homes.Store(&homes)
	b.active.Store(c)
	return nil
}

// use begins to move logs to the backends that the files name. An error says that they stay where
// they are until these can be reached; that is tried again.
func (b *brokers) use(ctx context.Context, c *manifest.Config) error {
	b.wanted.Store(c)
	err := b.openWanted(ctx)
	select {
	case b.wake <- struct{}{}:
	default:
	}
	return err
}

// place writes down where the logs of a table are, before they are made. It is called
// with the reconciler's lock held, and before the state is saved.
func (b *brokers) place(t *channel.Table) error {
	if b.state.Places == nil {
		b.state.Places = make(map[string]swapbackend.Place)
	}
	for _, c := range t.Channels {
		log := c.Log().Name
		p, known := b.state.Places[log]
		switch {
		case !known:
			p = swapbackend.Place{Home: b.homes.Load().Of(c.Namespace), Ordered: c.Ordered, Partitions: c.Partitions}
		case c.Partitions > max(p.Partitions, 1):
			p.Growing = c.Partitions // until they are made: see grown
		default:
			continue
		}
		if err := b.swap.Set(log, p); err != nil {
			return err
		}
		b.state.Places[log] = p
	}
	b.describe()
	return nil
}

// growing reports whether partitions have been made that get no records yet.
func (b *brokers) growing(t *channel.Table) bool {
	return slices.ContainsFunc(t.Channels, func(c *channel.Channel) bool { return b.state.Places[c.Log().Name].Growing > 0 })
}

// grown has records go to partitions that have been made, with all groups. It is called with the
// reconciler's lock held.
func (b *brokers) grown(t *channel.Table) error {
	changed := false
	for _, c := range t.Channels {
		log := c.Log().Name
		p := b.state.Places[log]
		if p.Growing == 0 {
			continue
		}
		p.Partitions, p.Growing = p.Growing, 0
		b.state.Places[log], changed = p, true
	}
	if !changed {
		return nil
	}
	if err := b.state.save(); err != nil {
		return err
	}
	for _, c := range t.Channels {
		log := c.Log().Name
		if p := b.state.Places[log]; p.Partitions > 1 {
			if err := b.swap.Set(log, p); err != nil {
				return err
			}
		}
	}
	return nil
}

// describe notes how the backends are reached that logs are on.
func (b *brokers) describe() {
	specs := backends.Specs(b.active.Load())
	for _, p := range b.state.Places {
		for _, id := range p.All() {
			if _, known := specs[id]; !known {
				specs[id] = b.spec(id)
			}
		}
	}
	b.state.Brokers = specs
}

// run moves logs to where they are wanted, until ctx ends.
func (b *brokers) run(ctx context.Context) {
	opened := time.Now()
	for {
		if time.Since(opened) >= openAgain {
			b.reopen(ctx)
			opened = time.Now()
		}
		pause := time.Second
		if b.round(ctx) {
			pause = movePoll
		}
		select {
		case <-ctx.Done():
			return
		case <-b.wake:
		case <-time.After(pause):
		}
	}
}

// reopen tries again to open the backends that could not be opened.
func (b *brokers) reopen(ctx context.Context) {
	if b.wanted.Load() != b.active.Load() {
		if err := b.openWanted(ctx); err != nil {
			b.logger.Error("a backend cannot be used; all stays where it is, and it is tried again", "pause", openAgain, "error", err)
		}
	}
	if len(b.absent) > 0 {
		b.openAbsent(ctx)
	}
}

// move is a log that is not where it is wanted.
type move struct {
	log    backend.Log
	groups []string
	paused []string // of the groups
	to     string
	next   swapbackend.Place
	err    error

	namespace string
	// waitsToReturn is set while logs of the namespace are still leaving the backend that it is to return to.
	waitsToReturn bool
}

// round moves each log that is not where it is wanted one step further, and reports whether the
// next round is to follow at once.
func (b *brokers) round(ctx context.Context) bool {
	moves, tombstones := b.heedTombstones(ctx, b.moves())
	if len(moves) == 0 {
		b.closeUnused(ctx)
		return false
	}
	var g errgroup.Group
	g.SetLimit(moveLimit)
	for _, m := range moves {
		g.Go(func() error {
			m.next, m.err = b.step(ctx, m, tombstones)
			return nil
		})
	}
	_ = g.Wait()
	if err := b.savePlaces(ctx, moves); err != nil && ctx.Err() == nil {
		b.logger.Error("moving logs between backends; trying again", "error", err)
		return slices.ContainsFunc(moves, func(m *move) bool { return m.err == nil })
	}
	return true
}

func (b *brokers) moves() []*move {
	homes := b.homes.Load()
	b.reconciler.mu.Lock()
	defer b.reconciler.mu.Unlock()
	var moves []*move
	var held int64
	for _, c := range b.state.Table.Channels {
		l := c.Log()
		p, to := b.state.Places[l.Name], homes.Of(c.Namespace)
		if p.Home == "" || p.Home == to && !p.Moving() {
			continue
		}
		if b.state.isHeld(l.Name) {
			held++ // nobody empties it: it moves once it is named again
			continue
		}
		l.Groups = b.state.groupsToMake(c) // another process may publish to the new log as soon as it exists
		m := &move{log: l, to: to, namespace: c.Namespace}
		for _, s := range c.Subscriptions {
			m.groups = append(m.groups, s.UID)
			if b.state.isPaused(s) {
				m.paused = append(m.paused, s.UID)
			}
		}
		moves = append(moves, m)
	}
	b.held.Store(held)
	return moves
}

// savePlaces writes down where the logs are after their steps, and then tells the backend.
func (b *brokers) savePlaces(ctx context.Context, moves []*move) error {
	b.reconciler.mu.Lock()
	defer b.reconciler.mu.Unlock()
	var errs []error
	var changed []*move
	for _, m := range moves {
		if m.err != nil {
			errs = append(errs, m.err)
			continue
		}
		old, known := b.state.Places[m.log.Name]
		switch {
		case !known:
			// The channel was removed meanwhile; the step may have made a log.
			errs = append(errs, b.swap.Forget(ctx, m.log.Name, m.to))
		case !old.Equal(m.next):
			m.next.Partitions, m.next.Growing = old.Partitions, old.Growing // which may have changed meanwhile
			b.state.Places[m.log.Name] = m.next
			b.notePayloadServer(old, m.next)
			changed = append(changed, m)
		}
	}
	if len(changed) == 0 {
		return errors.Join(errs...)
	}
	b.describe()
	if err := b.state.save(); err != nil {
		return errors.Join(append(errs, err)...)
	}
	for _, m := range changed {
		errs = append(errs, b.swap.Set(m.log.Name, m.next))
		if !m.next.Moving() {
			b.logger.Info("a log has moved", "log", m.log.Name, "backend", m.next.Home)
		}
	}
	return errors.Join(errs...)
}

// closeUnused closes the backends that no log is on, and that none is wanted on.
func (b *brokers) closeUnused(ctx context.Context) {
	b.opening.Lock()
	defer b.opening.Unlock()
	if b.wanted.Load() != b.active.Load() || b.pinned.Load() != nil || b.moving() > 0 {
		return
	}
	ids := b.homes.Load().IDs()
	b.pool.Keep(ctx, func(id string) bool { return slices.Contains(ids, id) })
}

// moving returns how many logs have yet to reach the backends that the files name, also while these cannot be opened.
func (b *brokers) moving() int {
	wanted := backends.HomesOf(b.wanted.Load())
	return max(0, b.swap.MovingTo(wanted.OfLog)-int(b.held.Load()))
}

// gauges registers the metrics that are read at each scrape.
func (b *brokers) gauges(reg prometheus.Registerer) {
	telemetry.Backends(reg, b.moving, func() bool {
		return b.unreachable.Load() || b.formerAway.Load() || b.pool.AnyAway()
	})
	reg.MustRegister(behindGauge("backend", func() float64 { return float64(b.behind.Load()) }))
	reg.MustRegister(behindGauge("flow", func() float64 { return float64(b.reconciler.dispatcher.FlowsBehind()) }))
	telemetry.Expiry(reg, b.swap.Expiring, b.swap.Expired, b.swap.Growing)
}

func behindGauge(what string, count func() float64) prometheus.Collector {
	return prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "sidestep_files_behind", ConstLabels: prometheus.Labels{"what": what},
		Help: "Namespaces whose backend, or flows whose version, is newer in another process than in the files of this one.",
	}, count)
}
