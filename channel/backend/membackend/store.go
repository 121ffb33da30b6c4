package membackend

import (
	"cmp"
	"crypto/rand"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// dedupWindow is how long a log remembers each Record.Dedup.
const dedupWindow = 10 * time.Second

// Options configures a Store. The zero value is ready for use.
type Options struct {
	// MaxRecordBytes is the maximum size of a record. 0 means 1 MiB.
	MaxRecordBytes int
	// MaxBytes limits the total size of all logs. At the limit, Publish and Room return ErrFull. 0 means no limit.
	MaxBytes int64
}

// Store is an in-memory broker. Connect opens connections to it.
type Store struct {
	opts Options

	mu      sync.Mutex
	logs    map[string]*log
	bytes   int64
	changed chan struct{}            // closed and replaced whenever waiters should look for a record again
	resting map[*subscription]func() // pending wake callbacks from Rest

	// lives counts how often Store.Empty has wiped the store. For each wiped log, the map holds that count as of the log's latest wipe.
	lives int
	lost  map[string]int

	members   int // total number of subscriptions ever opened
	byAddress map[string]*subscription
}

type log struct {
	// fence is the ID of the DeleteIf call that is blocking writes to the log, or 0. fences is the counter that issues these IDs.
	fence, fences int

	name        string
	incarnation backend.Incarnation
	ordered     bool
	sealed      bool
	next        uint64
	groups      map[string]*group
	seen        map[string]struct{} // Dedup values published within dedupWindow
	seenAt      []seenAt            // the entries of seen with their times, oldest first
	records     map[uint64]*record
}

type seenAt struct {
	dedup string
	at    time.Time
}

type record struct {
	backend.Record
	offset uint64
	stored time.Time
	refs   int // number of groups that have not acked the record
}

// group holds a consumer group's unacked records in log order, and which subscription has received each.
type group struct {
	pending []*pending
	free    int           // where to start searching for a deliverable record: all of pending[:free] are in flight
	owner   *subscription // the member that receives all records of an ordered log
	term    uint64        // the owner's leadership term
}

type pending struct {
	rec         *record
	holder      *subscription // nil while the record awaits delivery
	redelivered bool
}

// NewStore returns an empty broker.
func NewStore(o Options) *Store {
	if o.MaxRecordBytes == 0 {
		o.MaxRecordBytes = 1 << 20
	}
	return &Store{
		opts: o, logs: make(map[string]*log), changed: make(chan struct{}),
		resting: make(map[*subscription]func()), byAddress: make(map[string]*subscription), lost: make(map[string]int),
	}
}

// Empty drops all logs, to simulate a broker that restarts without its data.
func (s *Store) Empty() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.lives++
	for name := range s.logs {
		s.lost[name] = s.lives
	}
	for name := range s.lost {
		s.deleteLog(name)
	}
}

// wake wakes every blocked Receive, and calls all pending Rest callbacks. The caller must hold s.mu.
func (s *Store) wake() {
	close(s.changed)
	s.changed = make(chan struct{})
	for _, wake := range s.resting {
		wake()
	}
	clear(s.resting)
}

func (s *Store) ensureLog(l backend.Log) (backend.Incarnation, error) {
	if old := s.logs[l.Name]; old != nil {
		old.fence = 0
		old.ensureGroups(l.Groups.All())
		return old.incarnation, nil
	}
	if _, err := s.log(backend.MainLog(l.Name)); err != nil && backend.MainLog(l.Name) != l.Name {
		return "", err
	}
	n := &log{
		name:        l.Name,
		incarnation: backend.Incarnation(rand.Text()),
		ordered:     l.Ordered,
		groups:      make(map[string]*group),
		seen:        make(map[string]struct{}),
		records:     make(map[uint64]*record),
	}
	n.ensureGroups(l.Groups.All())
	if _, own, _, side := backend.ParseSideLog(l.Name); side && !backend.IsPartition(l.Name) {
		n.ensureGroups([]backend.Group{{Name: own}}) // create a side log's group at once, so that it misses no record (backend.SideKeeper)
	}
	s.logs[l.Name] = n
	return n.incarnation, nil
}

func (l *log) ensureGroups(groups []backend.Group) {
	for _, g := range groups {
		if l.groups[g.Name] == nil {
			l.groups[g.Name] = new(group)
		}
	}
}

// sideLogs returns the side logs of a group of a log, or of all its groups if group is "".
func (s *Store) sideLogs(log, group string) (names []string) {
	for name := range s.logs {
		if l, g, _, ok := backend.ParseSideLog(name); ok && l == log && (group == "" || g == group) {
			names = append(names, name)
		}
	}
	return names
}

func (s *Store) deleteGroup(l *log, name string) {
	for _, side := range s.sideLogs(l.name, name) {
		s.deleteLog(side)
	}
	g := l.groups[name]
	for _, p := range g.pending {
		s.unref(l, p.rec)
	}
	g.pending = nil // makes late acks no-ops
	delete(l.groups, name)
	s.wake()
}

func (s *Store) deleteLog(name string) {
	l := s.logs[name]
	if l == nil {
		return
	}
	for _, side := range s.sideLogs(name, "") {
		s.deleteLog(side)
	}
	for _, r := range l.records {
		s.bytes -= int64(r.Size())
	}
	clear(l.records) // a late ack must not subtract their size again
	delete(s.logs, name)
	s.wake()
}

func (s *Store) log(name string) (*log, error) {
	if l := s.logs[name]; l != nil {
		return l, nil
	}
	return nil, fmt.Errorf("log %s: %w", name, backend.ErrNotFound)
}

func (s *Store) group(name, groupName string) (*log, *group, error) {
	l, err := s.log(name)
	if err != nil {
		return nil, nil, err
	}
	if g := l.groups[groupName]; g != nil {
		return l, g, nil
	}
	return nil, nil, fmt.Errorf("group %s of log %s: %w", groupName, name, backend.ErrNotFound)
}

func (s *Store) full() error {
	if s.opts.MaxBytes > 0 && s.bytes >= s.opts.MaxBytes {
		return fmt.Errorf("%d of %d bytes used: %w", s.bytes, s.opts.MaxBytes, backend.ErrFull)
	}
	return nil
}

func (s *Store) publish(name string, r *backend.Record) error {
	if n := r.Size(); n > s.opts.MaxRecordBytes {
		return fmt.Errorf("record of %d bytes, at most %d: %w", n, s.opts.MaxRecordBytes, backend.ErrTooLarge)
	}
	l, err := s.log(name)
	if err != nil {
		return err
	}
	if l.sealed || s.isFenced(name) {
		return fmt.Errorf("log %s: %w", name, backend.ErrSealed)
	}
	if l.duplicate(r.Dedup) {
		return nil
	}
	if len(l.groups) > 0 {
		if err := s.full(); err != nil {
			return err
		}
	}
	if r.Dedup != "" {
		l.seen[r.Dedup] = struct{}{}
		l.seenAt = append(l.seenAt, seenAt{r.Dedup, time.Now()})
	}
	l.next++
	if len(l.groups) == 0 {
		return nil // no group will read it, so it is not kept
	}
	rec := &record{Record: copyOf(r), offset: l.next, stored: time.Now(), refs: len(l.groups)}
	l.records[rec.offset] = rec
	s.bytes += int64(rec.Size())
	for _, g := range l.groups {
		g.pending = append(g.pending, &pending{rec: rec})
	}
	s.wake()
	return nil
}

func (l *log) duplicate(dedup string) bool {
	for len(l.seenAt) > 0 && time.Since(l.seenAt[0].at) > dedupWindow {
		delete(l.seen, l.seenAt[0].dedup)
		l.seenAt = l.seenAt[1:]
	}
	_, dup := l.seen[dedup]
	return dup && dedup != ""
}

func copyOf(r *backend.Record) backend.Record {
	c := *r
	c.Header = slices.Clone(r.Header)
	c.Data = slices.Clone(r.Data)
	return c
}

// delivers reports whether there is a record for sub now.
func (s *Store) delivers(l *log, g *group, sub *subscription) bool {
	return (!l.ordered || g.owner == nil || g.owner == sub) && g.next() != nil
}

// next returns the first unacked record that is not assigned to a subscription, or nil.
func (g *group) next() *pending {
	for ; g.free < len(g.pending); g.free++ {
		if p := g.pending[g.free]; p.holder == nil {
			return p
		}
	}
	return nil
}

// owns reports whether sub is the one subscription that receives an ordered log's records. The first caller becomes that owner.
func (g *group) owns(sub *subscription) bool {
	if g.owner == nil {
		g.owner, g.term = sub, backend.NewTerm()
	}
	return g.owner == sub
}

// deliver returns the next record for sub, or nil if there is none for it now.
func (s *Store) deliver(l *log, g *group, sub *subscription) *backend.Delivery {
	if l.ordered && !g.owns(sub) {
		return nil // an ordered log delivers only to its owner, which is another subscription
	}
	p := g.next()
	if p == nil {
		return nil
	}
	p.holder = sub
	d := &backend.Delivery{
		Record:      copyOf(&p.rec.Record), // copied, because the receiver may modify it
		Incarnation: l.incarnation,
		Offset:      p.rec.offset,
		Redelivered: p.redelivered,
		Stored:      p.rec.stored,
		Token:       p,
	}
	p.redelivered = true
	return d
}

// ack removes the record from the group's backlog, whichever member holds it now.
func (s *Store) ack(l *log, g *group, p *pending) {
	i, found := slices.BinarySearchFunc(g.pending, p.rec.offset, func(p *pending, offset uint64) int {
		return cmp.Compare(p.rec.offset, offset)
	})
	if !found || g.pending[i] != p {
		return
	}
	if i < g.free {
		g.free--
	}
	if i < len(g.pending)/2 { // shift the shorter side: acks are usually near the front of a long backlog
		copy(g.pending[1:], g.pending[:i])
		g.pending[0] = nil
		g.pending = g.pending[1:]
	} else {
		g.pending = slices.Delete(g.pending, i, i+1)
	}
	s.unref(l, p.rec)
	s.wake()
}

func (s *Store) unref(l *log, r *record) {
	if r.refs--; r.refs == 0 && l.records[r.offset] == r {
		delete(l.records, r.offset)
		s.bytes -= int64(r.Size())
	}
}

// leave returns sub's unacked records to the group. An Ordered log redelivers them in order, before any newer record.
func (s *Store) leave(g *group, sub *subscription) {
	for i, p := range g.pending {
		if p.holder != sub {
			continue
		}
		if p.holder = nil; sub.log.ordered {
			// Ignore acks of the old delivery. They could settle a key's newer record while an older one comes again.
			g.pending[i] = &pending{rec: p.rec, redelivered: p.redelivered}
		}
	}
	g.free = 0
	if g.owner == sub {
		g.owner = nil
	}
	s.wake()
}
