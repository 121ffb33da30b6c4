package join

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/records"
)

// ErrMoved says that the positions in the index are wrong, as the journal moves to another backend or another
// process has settled records. The Journal has to be opened anew.
var ErrMoved = errors.New("the journal of a join has moved")

// Appended records are cached until CatchUp has seen them. Beyond these limits Append calls it.
const (
	unreadBytes   = 8 << 20
	unreadRecords = 8192
)

// Config of a Journal.
type Config struct {
	Backend backend.Backend
	// Log is the name of the side log. It need not exist.
	Log string
	// Append stores a record in Log, and makes Log if it is missing.
	Append func(ctx context.Context, r *backend.Record) error
	// Renew returns the record of a part, to be appended once more: its payload has to be kept for longer.
	Renew func(ctx context.Context, r *backend.Record) (*backend.Record, error)

	// Room is shared by the journals of a process; nil: the journal has its own. Its parts count for Namespace there.
	Room      *Room
	Namespace string
	// Budget returns the bytes that the process has for events, which limit the parts in Room. nil: no limit.
	Budget func() int64
	// Memo may be nil: then a new leader recognises only the parts whose marks are in the journal.
	Memo Memo
	// Found, unless nil, is called with each new part that another process has appended since Open.
	Found func(*Part)
}

// Journal is the side log of a join, with an index of the parts that wait. Its methods may be called from any
// goroutine. One process at a time may use it; a former one may still append.
type Journal struct {
	Config
	opened  time.Time
	reading sync.Mutex // held by CatchUp
	due     chan struct{}
	memo    struct { // the last one
		written time.Time
		ends    uint64 // see index.ends
	}

	mu     sync.Mutex
	x      *index
	read   backend.Position // of the last record that the index has seen
	unread struct{ records, bytes int }
	moved  bool
	dirty  bool // there may be records to settle
}

// Open reads the journal once through. Its parts count in the Room until Close.
func Open(ctx context.Context, c Config) (*Journal, error) {
	if c.Room == nil {
		c.Room = new(Room)
	}
	if c.Budget == nil {
		c.Budget = func() int64 { return math.MaxInt64 }
	}
	j := &Journal{Config: c, x: newIndex(time.Now(), c.Room.enter(c.Namespace)), dirty: true, due: make(chan struct{}, 1)}
	j.recall(ctx)
	if err := j.CatchUp(ctx); err != nil {
		j.Close()
		return nil, err
	}
	j.opened = time.Now()
	j.memo.written = j.opened
	return j, nil
}

// Opened returns when this process had read the journal.
func (j *Journal) Opened() time.Time { return j.opened }

// Close takes the journal's parts out of the Room's count.
func (j *Journal) Close() {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.x.share.leave()
}

// Due yields a value when a wait is to end before its deadline, and no caller of Add has got its Claim.
func (j *Journal) Due() <-chan struct{} { return j.due }

// wakeIfDue is called with j.mu held.
func (j *Journal) wakeIfDue(k Key) {
	if j.x.isDueAtOnce(k) {
		select {
		case j.due <- struct{}{}:
		default:
		}
	}
}

// CatchUp has the index see all records that were appended since the last call.
func (j *Journal) CatchUp(ctx context.Context) (err error) {
	j.reading.Lock()
	defer j.reading.Unlock()
	j.mu.Lock()
	after, unread := j.read, j.unread
	j.mu.Unlock()
	for d, failed := range records.All(ctx, j.Backend, j.Log, after) {
		if err = failed; err != nil {
			break
		}
		isNew, ok := j.see(d)
		if !ok {
			break
		}
		if isNew && j.Found != nil && !j.opened.IsZero() {
			p, _ := PartOf(&d.Record)
			j.Found(&p)
		}
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.moved {
		return ErrMoved
	}
	if err == nil {
		j.unread.records -= unread.records
		j.unread.bytes -= unread.bytes
	}
	return err
}

func (j *Journal) see(d *backend.Delivery) (newPart, ok bool) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.moved = j.moved || j.read.Incarnation != "" && d.Incarnation != j.read.Incarnation; j.moved {
		return false, false
	}
	j.read = d.Position()
	parts := j.x.used
	j.x.see(d, time.Now())
	j.dirty = j.dirty || j.x.used <= parts
	return j.x.used > parts, true
}

// Behind reports whether there is a reason to call CatchUp: this process has appended records, or a wait is to end
// that a former leader may have ended already.
func (j *Journal) Behind() bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.x.forget(time.Now())
	return j.unread.records > 0 || j.moved || j.x.isDue(time.Now())
}

// Add adds a part, whose record is r. If that ends the wait of its key it returns the Claim, and r is stored
// nowhere. Otherwise r is durable when it returns without an error, or the part has gone on before.
func (j *Journal) Add(ctx context.Context, p *Part, r *backend.Record) (*Claim, error) {
	j.mu.Lock()
	c, ended := j.add(p, r)
	j.mu.Unlock()
	if c != nil || ended {
		return c, nil
	}
	// Also if the part waits already: nobody knows yet whether its first record will be stored.
	return nil, j.store(ctx, r)
}

// Knows reports whether a part waits already, or has gone on lately.
func (j *Journal) Knows(p *Part) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.x.hasEnded(p.Key, p.ID) || j.x.find(p.Key, p.ID) != 0
}

// store appends the record of a part.
func (j *Journal) store(ctx context.Context, r *backend.Record) error {
	if err := j.append(ctx, r); err != nil {
		return err
	}
	j.mu.Lock()
	behind := j.unread.bytes > unreadBytes || j.unread.records > unreadRecords
	j.mu.Unlock()
	if behind {
		_ = j.CatchUp(ctx) // the part is stored, and the owner's next call gets the error
	}
	return nil
}

// add is called with j.mu held.
func (j *Journal) add(p *Part, r *backend.Record) (c *Claim, ended bool) {
	switch ended, full := j.insert(p, r); {
	case ended:
		return nil, true
	case full:
		return &Claim{Key: p.Key, Reason: Full, parts: []leasedPart{{id: p.ID, size: sizeOf(r), record: r}}}, false
	case j.x.isDueAtOnce(p.Key):
		return j.x.lease(p.Key), false
	}
	return nil, false
}

// insert puts a part into the index, unless it has gone on or there is no room. It is called with j.mu held.
func (j *Journal) insert(p *Part, r *backend.Record) (ended, full bool) {
	switch {
	case j.x.hasEnded(p.Key, p.ID):
		return true, false
	case j.x.find(p.Key, p.ID) == 0 && !j.x.hasRoom(p, j.Budget()):
		return false, true
	}
	if h := j.x.insert(p, sizeOf(r), time.Now()); j.x.at(h).place == 0 {
		j.x.cached[h] = r
	}
	if p.Role == RunRole {
		for early := range p.Keys.All() {
			j.wakeIfDue(early)
		}
	}
	return false, false
}

func (j *Journal) append(ctx context.Context, r *backend.Record) error {
	err := j.Append(ctx, r)
	j.mu.Lock()
	defer j.mu.Unlock()
	j.unread.records++ // it may be stored in spite of an error
	j.unread.bytes += r.Size()
	return err
}

// Next leases a key whose wait was to end by a time, or returns nil. CatchUp has to be called after that time.
func (j *Journal) Next(by time.Time) *Claim {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.moved || !j.x.isDue(by) {
		return nil
	}
	return j.x.lease(j.x.at(j.x.dues.heap[0]).key)
}

// Finish notes that the parts of a lease have gone on. After an error the lease is still the caller's.
func (j *Journal) Finish(ctx context.Context, c *Claim) error {
	if c.Reason == Full {
		return nil // its part has never waited
	}
	return j.mark(ctx, c, c.parts[0].id.once())
}

// mark ends the parts of a lease. If it closes their key, a part that comes later is Late.
func (j *Journal) mark(ctx context.Context, c *Claim, closes bool) error {
	var ids []ID
	if closes {
		ids = append(ids, closed)
	}
	for i := range c.parts {
		ids = append(ids, c.parts[i].id)
	}
	if err := j.append(ctx, markOf(c.Key, ids)); err != nil {
		return err
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	j.x.end(c.Key, ids, false, time.Now())
	j.wakeIfDue(c.Key) // the next parts of the key may have come meanwhile
	return nil
}

// Release gives a lease back: its parts have not gone on.
func (j *Journal) Release(c *Claim) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.x.release(c)
}

// Waiting returns how many keys wait, and when the first wait ends; zero if none does.
func (j *Journal) Waiting() (keys int, next time.Time) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if keys = j.x.dues.Len(); keys > 0 {
		next = j.x.timeOf(j.x.dues.due(0))
	}
	return keys, next
}

// PartCount returns how many parts wait, or are leased.
func (j *Journal) PartCount() int {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.x.used
}

// Soonest returns the keys whose waits end first, up to most of them.
func (j *Journal) Soonest(most int) (keys []Key) {
	j.mu.Lock()
	defer j.mu.Unlock()
	h := j.x.dues.heap
	for next := []int{0}[:min(1, len(h))]; len(next) > 0 && len(keys) < most; {
		i := slices.MinFunc(next, func(a, b int) int { return cmp.Compare(j.x.dues.due(a), j.x.dues.due(b)) })
		keys, next = append(keys, j.x.at(h[i]).key), slices.DeleteFunc(next, func(n int) bool { return n == i })
		for child := 2*i + 1; child <= 2*i+2 && child < len(h); child++ {
			next = append(next, child)
		}
	}
	return keys
}

// EndByHand has the wait of a key end at once, for the reason Released, Dropped or Edited. It reports false if the key does
// not wait. The wish is not stored: it is forgotten if the process ends before the wait has.
func (j *Journal) EndByHand(k Key, r Reason) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	defer j.wakeIfDue(k)
	return j.x.endByHand(k, r)
}

// Each calls show once for each key that waits and has a part that is wanted, about in the order in which they came,
// until show returns false. It reads the journal from its front.
func (j *Journal) Each(ctx context.Context, want func(*Part, *backend.Record) bool, show func(Key) bool) error {
	if err := j.CatchUp(ctx); err != nil {
		return err
	}
	shown := make(map[Key]bool)
	for d, err := range records.All(ctx, j.Backend, j.Log, backend.Position{}) {
		if err != nil {
			return err
		}
		if p, ok := PartOf(&d.Record); ok && !shown[p.Key] && j.waits(&p) && want(&p, &d.Record) {
			if shown[p.Key] = true; !show(p.Key) {
				break
			}
		}
	}
	return nil
}

func (j *Journal) waits(p *Part) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.x.find(p.Key, p.ID) != 0 && j.x.waits(p.Key)
}
