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

// Settings for moving logs from one backend to another.
const (
	// movePoll is the poll interval while logs are being moved.
	movePoll = 50 * time.Millisecond
	// moveLimit is the maximum number of moves that are advanced concurrently.
	moveLimit = 256
	// reopenInterval is the pause between attempts to open a backend.
	reopenInterval = 5 * time.Second
)

// brokers manages the backends that store the logs, and runs the loop that moves logs between them.
//
//	config-sidestep changes
//	  --> brokers.use opens the backends that it names (if that fails, brokers.run retries)
//	  --> the configuration becomes active, and says which backend each log should be on
//	  --> brokers.run moves the logs there in stages, and saves each stage in the state file before it reroutes the log
//	  --> backends that are no longer needed are closed
type brokers struct {
	swap       *swapbackend.Backend
	pool       *backends.Pool
	state      *state
	reconciler *reconciler // reconciler.mu guards state
	payloads   atomic.Pointer[claimcheck.Checkroom]
	logger     *slog.Logger

	// wanted is the configuration in the YAML files. Once all its backends are open, it is copied to active. homes says which backend each
	// log should be on, according to the active configuration.
	wanted, active atomic.Pointer[manifest.Config]
	homes          atomic.Pointer[backends.Homes]
	opening        sync.Mutex    // held while backends are opened or closed, and while active changes
	wake           chan struct{} // capacity 1; wakes run
	// specs maps the ID of every backend that may store a log to its backends.Spec. Entries are never deleted, because a log that
	// is being moved may still need a backend that is no longer configured.
	specs sync.Map
	// absent lists the IDs of previously used backends that could not be opened at startup. Only brokers.open and brokers.run use it.
	absent                  []string
	unreachable, formerDown atomic.Bool
	// pinned is the ID of the backend whose server also stores payloads, or nil. That backend is never closed as unused.
	pinned atomic.Pointer[string]
	// held counts the logs that stay on their old backend, because their channels were removed and nothing reads them.
	held atomic.Int64
	// behind mirrors len(state.behind) for the metrics: the number of namespaces that other processes have moved to another backend.
	behind  atomic.Int64
	leaving singleflight.Group // deduplicates concurrent calls of leaveTombstone
	// complained is the last time that a failed move was logged.
	complained time.Time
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

// open opens the configured backends, and any previously configured backends that still store logs.
func (b *brokers) open(ctx context.Context, c *manifest.Config) error {
	b.wanted.Store(c)
	if err := b.openWanted(ctx); err != nil {
		// The configuration may name a new backend that is down. Start with the previous backends, as we would keep them after a live
		// reload.
		former := b.state.withFormerBackends(c)
		if former == nil || !errors.Is(err, backend.ErrUnavailable) || b.activate(ctx, former) != nil {
			return err
		}
	}
	failed := make(map[string]error)
	for log, p := range b.state.Places {
		for _, id := range p.All() {
			if b.swap.Member(id) == nil && failed[id] == nil {
				failed[id] = b.openEarlier(ctx, id, c)
			}
			// A backend that cannot be opened normally stops startup. The exception is a backend that an unordered log is moving away from.
			// New events may overtake the events left there, so we can start now and retry that backend later.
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
	b.formerDown.Store(len(b.absent) > 0)
	return b.openPayloadServer(ctx, c)
}

// withFormerBackends returns a copy of c with the backends that were last in use, or nil if c names no new backend.
func (s *state) withFormerBackends(c *manifest.Config) *manifest.Config {
	ids, wanted := s.Homes.IDs(), backends.HomesOf(c)
	if s.Homes.Default == "" || !slices.ContainsFunc(wanted.IDs(), func(id string) bool { return !slices.Contains(ids, id) }) {
		return nil
	}
	former := *c
	former.Backend, former.Namespaces = s.Brokers[s.Homes.Default].Kind, make(map[string]string)
	for namespace, id := range s.Homes.Namespaces {
		former.Namespaces[namespace] = s.Brokers[id].Kind
	}
	for _, id := range ids {
		if spec := s.Brokers[id]; spec.Kind == manifest.BackendKafka {
			former.Kafka = spec.Kafka
		} else {
			former.NATS = spec.NATS
		}
	}
	return &former
}

var errNoAddress = errors.New("the state file lacks its address")

// openEarlier opens a backend that is no longer selected but still stores logs. It takes the connection settings from the state file. Older
// state files may lack those settings, and it then takes them from c.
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

// openAbsent tries again to open the former backends that were unavailable at startup.
func (b *brokers) openAbsent(ctx context.Context) {
	b.opening.Lock()
	defer b.opening.Unlock()
	b.absent = slices.DeleteFunc(b.absent, func(id string) bool {
		return b.pool.Add(ctx, b.spec(id), b.active.Load().ClaimCheck.Threshold) == nil
	})
	b.formerDown.Store(len(b.absent) > 0)
}

func (b *brokers) spec(id string) backends.Spec {
	known, _ := b.specs.Load(id)
	spec, _ := known.(backends.Spec)
	return spec
}

// instance returns the name that identifies this process to the given backend. The name derives from the key in the data folder.
func (b *brokers) instance(id string) string {
	sum := sha256.Sum256(append([]byte("instance\x00"+id+"\x00"), b.state.identity()...))
	return hex.EncodeToString(sum[:8])
}

// addressKeys names the address setting of each external backend. Errors cite the setting, as an address may contain a password.
var addressKeys = map[string]string{manifest.BackendNATS: "nats.url", manifest.BackendKafka: "kafka.brokers"}

// openWanted opens any backends of the wanted configuration that are not open yet, and makes that configuration the active one.
func (b *brokers) openWanted(ctx context.Context) (err error) {
	b.opening.Lock()
	defer b.opening.Unlock()
	defer func() { b.unreachable.Store(err != nil) }()
	return b.activate(ctx, b.wanted.Load())
}

// activate opens the backends of c, and makes c the active configuration. After startup, the caller holds b.opening.
func (b *brokers) activate(ctx context.Context, c *manifest.Config) error {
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

// use starts to move logs to the backends that c names. It returns an error if a backend cannot be opened. The logs then stay
// where they are, and brokers.run keeps retrying.
func (b *brokers) use(ctx context.Context, c *manifest.Config) error {
	b.wanted.Store(c)
	err := b.openWanted(ctx)
	select {
	case b.wake <- struct{}{}:
	default:
	}
	return err
}

// place records in the state which backend each log of t is on, before the logs are created. The caller holds the reconciler's
// lock, and saves the state afterwards.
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
			p.Growing = c.Partitions // Only note the new count here. b.grown applies it once the partitions exist.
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

// growing reports whether a channel of t has new partitions that receive no records yet.
func (b *brokers) growing(t *channel.Table) bool {
	return slices.ContainsFunc(t.Channels, func(c *channel.Channel) bool { return b.state.Places[c.Log().Name].Growing > 0 })
}

// grown starts routing records to newly added partitions. The partitions and their consumer groups must already exist. The caller holds the
// reconciler's lock.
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

// describe records in the state how to connect to each backend in use.
func (b *brokers) describe() {
	active := b.active.Load()
	specs := backends.Specs(active)
	for _, p := range b.state.Places {
		for _, id := range p.All() {
			if _, known := specs[id]; !known {
				specs[id] = b.spec(id)
			}
		}
	}
	b.state.Brokers, b.state.Homes = specs, backends.HomesOf(active)
}

// run moves logs to their configured backends until ctx ends.
func (b *brokers) run(ctx context.Context) {
	opened := time.Now()
	for {
		if time.Since(opened) >= reopenInterval {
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

func (b *brokers) reopen(ctx context.Context) {
	if b.wanted.Load() != b.active.Load() {
		if err := b.openWanted(ctx); err != nil {
			b.logger.Error("a backend cannot be used; all stays where it is, and it is tried again", "pause", reopenInterval, "error", err)
		}
	}
	if len(b.absent) > 0 {
		b.openAbsent(ctx)
	}
}

// move describes a log that has yet to reach its configured backend.
type move struct {
	log    backend.Log
	groups []string
	paused []string // the groups that are paused
	to     string
	next   swapbackend.Place
	err    error

	namespace string
	stores    []string // state.ClaimStores
	// waitsToReturn is set if the move must wait, because other logs of the namespace are still moving off the target backend.
	waitsToReturn bool
}

// round advances each pending move by one step, and reports whether the next round should follow right away.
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
		if time.Since(b.complained) >= time.Minute {
			b.complained = time.Now()
			b.logger.Error("moving logs between backends; trying again", "error", err)
		}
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
			// Skip the log: its channel was removed, and nothing reads it. The log moves once the channel is declared again.
			held++
			continue
		}
		l.Groups = b.state.groupsToCreate(c) // Create the groups with the log, as another process may publish to it at once.
		m := &move{log: l, to: to, namespace: c.Namespace, stores: b.state.ClaimStores}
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

// savePlaces records in the state file which backends each moving log is now on. It then tells b.swap to route the logs accordingly.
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
			// The channel was removed in the meantime. Delete any log that the move has just created.
			errs = append(errs, b.swap.Forget(ctx, m.log.Name, m.to))
		case !old.Equal(m.next):
			// The partition counts in m.next may be stale, if the YAML files have changed meanwhile. Keep the current ones.
			m.next.Partitions, m.next.Growing = old.Partitions, old.Growing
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

// closeUnused closes the backends that store no log and are no longer configured.
func (b *brokers) closeUnused(ctx context.Context) {
	b.opening.Lock()
	defer b.opening.Unlock()
	if b.wanted.Load() != b.active.Load() || b.pinned.Load() != nil || b.moving() > 0 {
		return
	}
	ids := b.homes.Load().IDs()
	b.pool.Keep(ctx, func(id string) bool { return slices.Contains(ids, id) })
}

// moving counts the logs that have yet to reach their configured backends, even if those backends cannot be opened.
func (b *brokers) moving() int {
	wanted := backends.HomesOf(b.wanted.Load())
	return max(0, b.swap.MovingTo(wanted.OfLog)-int(b.held.Load()))
}

// gauges registers the metrics that are read at each scrape.
func (b *brokers) gauges(reg prometheus.Registerer) {
	telemetry.Backends(reg, b.moving, func() bool {
		return b.unreachable.Load() || b.formerDown.Load() || b.pool.AnyAway()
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
