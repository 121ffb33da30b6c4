package swapbackend

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// Config configures a Backend.
type Config struct {
	// Home returns the name of the backend that stores a log by default. Backend.Set overrides it.
	Home func(log string) string
	// Refused is called when a Publish fails because its log is missing or closed for writes. It must not block, and may be nil.
	Refused func(log string)
	// Copying, if set, is called before a record is copied to another backend. The record may refer to large event data in the payload
	// store. The copy can outlive the original, so Copying may have to keep that data longer. If it fails, the copy is retried later.
	Copying func(ctx context.Context, log string, r *backend.Record) error
	// Left asks the broker whether a log has begun to move off the named backend. Set it only if one process may move a log without telling
	// the others. It must already return true by the time the move blocks writes on that backend.
	Left func(ctx context.Context, log, member string) (bool, error)
	// Logger receives failures that will be retried. If it is nil, nothing is logged.
	Logger *slog.Logger
}

// Backend implements backend.Backend on top of several other backends, called members. It tracks which members store each log (see Place).
// Side logs are stored with their main log, so the maps below are keyed by the main log's name.
type Backend struct {
	home    func(string) string
	refused func(string)
	copying func(context.Context, string, *backend.Record) error
	logger  *slog.Logger
	hasLeft func(context.Context, string, string) (bool, error)

	carriers idleCarriers
	doubts   sync.Map // a *doubt per main log and backend, to detect a log recreated after it moved away

	mu      sync.RWMutex
	members map[string]backend.Backend
	places  map[string]*placed
	former  map[string][]*placed // earlier placements that a Publish in flight may still use
	subs    map[string]map[*subscription]struct{}
	quota   int64 // bytes allowed per namespace on each backend
	closed  bool
}

var (
	_ backend.SideFinder = (*Backend)(nil)
	_ backend.Browser    = (*Backend)(nil)
	_ backend.Quoter     = (*Backend)(nil)
)

// New makes a Backend without member backends.
func New(c Config) *Backend {
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	return &Backend{
		home: c.Home, refused: c.Refused, copying: c.Copying, logger: c.Logger, hasLeft: c.Left,
		members: make(map[string]backend.Backend),
		places:  make(map[string]*placed),
		former:  make(map[string][]*placed),
		subs:    make(map[string]map[*subscription]struct{}),
	}
}

// Add makes m a member backend. From then on b owns m, and closes it in Remove or Close.
func (b *Backend) Add(name string, m backend.Backend) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch {
	case b.closed:
		return backend.ErrClosed
	case b.members[name] != nil:
		return fmt.Errorf("add backend %q: there is one of that name", name)
	}
	b.members[name] = m
	if q, ok := m.(backend.Quoter); ok {
		q.SetQuota(b.quota)
	}
	return nil
}

// Remove removes and closes a member backend. It fails if Set has placed a log on that member. An unknown name is not an error.
func (b *Backend) Remove(ctx context.Context, name string) error {
	b.mu.Lock()
	m := b.members[name]
	if m == nil {
		b.mu.Unlock()
		return nil
	}
	for log, p := range b.places {
		if slices.Contains(p.place.All(), name) && p.place.named {
			b.mu.Unlock()
			return fmt.Errorf("remove backend %q: log %s is there", name, log)
		}
	}
	delete(b.members, name)
	b.mu.Unlock()
	return m.Close(ctx)
}

// Members returns the names of the member backends.
func (b *Backend) Members() []string {
	b.mu.RLock()
	defer b.mu.RUnlock()
	return slices.Sorted(maps.Keys(b.members))
}

// Member returns the member backend of that name, or nil.
func (b *Backend) Member(name string) backend.Backend {
	b.mu.RLock()
	defer b.mu.RUnlock()
	return b.members[name]
}

// Set changes a log's placement. Publishers use the new placement from their next call. Subscriptions switch in the background.
func (b *Backend) Set(log string, p Place) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if err := p.check(func(name string) bool { return b.members[name] != nil }); err != nil {
		return fmt.Errorf("place log %s: %w", log, err)
	}
	p.named = true
	if old := b.places[log]; old != nil && old.publishers.Load() > 0 {
		b.former[log] = append(b.former[log], old)
	}
	b.places[log] = &placed{place: p}
	for s := range b.subs[log] {
		s.follow()
	}
	return nil
}

// Leave forgets which backends store a log. Call it when this process no longer uses the log.
func (b *Backend) Leave(log string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	delete(b.places, log)
	delete(b.former, log)
}

// placed is a Place together with the number of Publish calls that are using it.
type placed struct {
	place      Place
	publishers atomic.Int64
	seals      sync.Map // a *seal for each partition that has refused a record
}

// Place returns the current placement of a log.
func (b *Backend) Place(log string) Place {
	b.mu.RLock()
	defer b.mu.RUnlock()
	return b.place(log)
}

// place implements Place. b.mu must be held.
func (b *Backend) place(log string) Place {
	main := backend.MainLog(log)
	known := b.places[main]
	if known == nil {
		return Place{Home: b.home(main)}
	}
	p := known.place
	p.Ordered = p.Ordered && (main == log || backend.IsPartition(log)) // only a main log and its partitions count as ordered here
	return p
}

// Moving returns how many logs are moving to another backend, or are waiting for their move to start.
func (b *Backend) Moving() int { return b.MovingTo(b.home) }

// MovingTo is like Moving, but uses the given function instead of Config.Home to decide where each log belongs.
func (b *Backend) MovingTo(home func(log string) string) (n int) {
	b.mu.RLock()
	places := make(map[string]Place, len(b.places))
	for log, p := range b.places {
		places[log] = p.place
	}
	b.mu.RUnlock()
	for log, p := range places {
		if p.named && (p.Moving() || p.Home != home(log)) {
			n++
		}
	}
	return n
}

// hold counts a Publish as in flight, and returns which backends store the log. When done, call publishers.Add(-1) on the result.
//
// A move waits for these calls to end (see Joined). Otherwise a log could move from A to B and back to A during one slow Publish, and the
// record could be stored out of order.
func (b *Backend) hold(log string) *placed {
	log = backend.MainLog(log)
	b.mu.RLock()
	p := b.places[log]
	if p != nil {
		p.publishers.Add(1)
	}
	b.mu.RUnlock()
	if p != nil {
		return p
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	p = b.places[log]
	if p == nil {
		p = &placed{place: Place{Home: b.home(log)}}
		b.places[log] = p
	}
	p.publishers.Add(1)
	return p
}

// held reports whether a Publish that began before the log's backends last changed is still running. The caller must hold b.mu.
func (b *Backend) held(log string) bool {
	return slices.ContainsFunc(b.former[log], func(p *placed) bool { return p.publishers.Load() > 0 })
}

// on returns the named backend, wrapped so that admin calls apply to all partitions of a log.
func (b *Backend) on(name string) (backend.Backend, error) {
	m, err := b.open(name)
	if err != nil {
		return nil, err
	}
	return partitioned{m, b, name}, nil
}

// open returns the named backend, without the partition wrapper.
func (b *Backend) open(name string) (backend.Backend, error) {
	b.mu.RLock()
	defer b.mu.RUnlock()
	switch m := b.members[name]; {
	case b.closed:
		return nil, backend.ErrClosed
	case m == nil:
		return nil, fmt.Errorf("backend %q is not open: %w", name, backend.ErrUnavailable)
	default:
		return m, nil
	}
}

// at returns the backends that may have records of a log, the oldest first.
func (b *Backend) at(log string) ([]backend.Backend, error) {
	b.mu.RLock()
	p := b.place(log)
	b.mu.RUnlock()
	var all []backend.Backend
	for _, name := range p.All() {
		m, err := b.on(name)
		if err != nil {
			return nil, err
		}
		all = append(all, m)
	}
	return all, nil
}

// Publish implements backend.Publisher. It stores the record in one partition on one backend, even while the log is moving.
func (b *Backend) Publish(ctx context.Context, log string, r *backend.Record) error {
	for {
		p := b.hold(log)
		to := log
		if p.place.Partitions > 1 && backend.MainLog(log) == log {
			to = backend.Partition(log, backend.PartitionOf(r, p.place.Ordered, p.place.Partitions))
		}
		err := b.publish(ctx, p.place.Home, to, r)
		if errors.Is(err, backend.ErrSealed) && p.place.Next != "" && p.place.Ordered && !isAside(log) {
			err = cmp.Or(b.finishSeal(ctx, p, to), err)
		}
		if left(err) && p.place.Next != "" {
			err = b.publish(ctx, p.place.Next, to, r)
		}
		p.publishers.Add(-1)
		if !left(err) {
			return err
		}
		if !b.Place(backend.MainLog(log)).Equal(p.place) {
			continue // the log moved during the publish, so retry
		}
		// The log is missing or closed for writes, so tell Config.Refused. A missing side log is not worth reporting, because side logs are
		// created on demand.
		if b.refused != nil && (backend.MainLog(log) == log || errors.Is(err, backend.ErrSealed)) {
			b.refused(backend.MainLog(log))
		}
		return err
	}
}

// left reports whether err suggests that the log has moved away. A move first blocks writes to the old log, and later deletes it.
func left(err error) bool {
	return errors.Is(err, backend.ErrSealed) || errors.Is(err, backend.ErrNotFound)
}

func (b *Backend) publish(ctx context.Context, member, log string, r *backend.Record) error {
	m, err := b.open(member)
	if err != nil {
		return err
	}
	if err = m.Publish(ctx, log, r); b.hasLeft == nil {
		return err
	}
	return b.confirm(ctx, log, member, err)
}

// Room implements backend.Publisher. It asks only the backend that receives the log's new records.
func (b *Backend) Room(log string) error {
	b.mu.RLock()
	m := b.members[b.place(log).Home]
	b.mu.RUnlock()
	if m == nil {
		return nil // let Publish report the missing backend
	}
	return m.Room(log)
}

// Limits implements backend.Backend, with the smallest limit of all member backends.
func (b *Backend) Limits() backend.Limits {
	b.mu.RLock()
	defer b.mu.RUnlock()
	var limits backend.Limits
	for _, m := range b.members {
		if l := m.Limits(); limits.MaxRecordBytes == 0 || l.MaxRecordBytes < limits.MaxRecordBytes {
			limits = l
		}
	}
	return limits
}

// Close implements backend.Backend: it closes all member backends.
func (b *Backend) Close(ctx context.Context) error {
	b.mu.Lock()
	members := b.members
	if b.closed {
		b.mu.Unlock()
		return nil
	}
	b.closed = true
	var subs []*subscription
	for _, of := range b.subs {
		subs = slices.AppendSeq(subs, maps.Keys(of))
	}
	b.mu.Unlock()
	b.carriers.close()
	var errs []error
	for _, s := range subs {
		errs = append(errs, s.Close())
	}
	for _, name := range slices.Sorted(maps.Keys(members)) {
		errs = append(errs, members[name].Close(ctx))
	}
	return errors.Join(errs...)
}
