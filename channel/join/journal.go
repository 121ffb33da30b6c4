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

// ErrMoved means that the index's positions are invalid, because the journal is moving to another backend or another process has
// trimmed it. The Journal must be reopened.
var ErrMoved = errors.New("the journal of a join has moved")

// Appended records stay in memory until CatchUp reads them back from the log. Exceeding either of these limits forces a CatchUp.
const (
	unreadBytes   = 8 << 20
	unreadRecords = 8192
)

// Config configures a Journal.
type Config struct {
	Backend backend.Backend
	// Log is the name of the side log. It need not exist.
	Log string
	// Append stores a record in Log, creating the log if necessary.
	Append func(ctx context.Context, r *backend.Record) error
	// Renew extends the lifetime of a record's payload. Trim calls it before copying a waiting part to the end of the journal.
	Renew func(ctx context.Context, r *backend.Record) (*backend.Record, error)

	// Room, if set, limits the number of parts in all journals of this process. It counts this journal's parts under Namespace.
	Room      *Room
	Namespace string
	// Budget returns the process's memory budget in bytes, from which Room's limit is derived. If nil, there is no limit.
	Budget func() int64
	// Memo saves the recently consumed parts across restarts. If it is nil, a restart forgets parts already trimmed from the journal.
	Memo Memo
	// Found is called with each new part that another process appends after Open. It may be nil.
	Found func(*Part)
}

// Journal is a join's side log together with an index of its waiting parts. It is safe for concurrent use. Only one process at a
// time may use a journal, although a former leader may still append to it.
type Journal struct {
	Config
	opened  time.Time
	reading sync.Mutex // held by CatchUp
	due     chan struct{}
	memo    struct { // state at the last write of the Memo
		written time.Time
		ends    uint64 // see index.ends
	}

	mu     sync.Mutex
	x      *index
	read   backend.Position // position of the last record applied to the index
	unread struct{ records, bytes int }
	moved  bool
	dirty  bool // there may be records to trim
}

// Open reads the whole journal to build the index. The journal's parts count against Config.Room until Close.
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

// Opened returns when Open finished reading the journal.
func (j *Journal) Opened() time.Time { return j.opened }

// Close stops counting this journal's parts against the process-wide limits (Config.Room).
func (j *Journal) Close() {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.x.share.leave()
}

// Due returns a channel that is signalled when a key becomes ready before its deadline. If Add completes a key, there is no signal, because
// Add's caller processes that key itself.
func (j *Journal) Due() <-chan struct{} { return j.due }

// wakeIfDue signals Due if k is ready now. j.mu must be held.
func (j *Journal) wakeIfDue(k Key) {
	if j.x.isDueAtOnce(k) {
		select {
		case j.due <- struct{}{}:
		default:
		}
	}
}

// CatchUp reads the records appended since the last call, and applies them to the index.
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

// Behind reports whether it is time to call CatchUp. That is so if we have appended records and not yet read them back. It is also so if a
// key is due, because the newest records may show that another process has already handled it.
func (j *Journal) Behind() bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.x.forget(time.Now())
	return j.unread.records > 0 || j.moved || j.x.isDue(time.Now())
}

// Add stores part p, whose record is r, and normally returns a nil Claim. It ignores a duplicate of a part that was already consumed. If p
// is the last missing part, or the join is full, r is not stored. The caller then gets a Claim, and must process the parts in it.
func (j *Journal) Add(ctx context.Context, p *Part, r *backend.Record) (*Claim, error) {
	j.mu.Lock()
	c, ended := j.add(p, r)
	j.mu.Unlock()
	if c != nil || ended {
		return c, nil
	}
	// Store r even if it duplicates a waiting part. The first copy may still be on its way to the log, and that write may fail.
	return nil, j.store(ctx, r)
}

// Knows reports whether a part is already waiting or was recently consumed.
func (j *Journal) Knows(p *Part) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.x.hasEnded(p.Key, p.ID) || j.x.find(p.Key, p.ID) != 0
}

func (j *Journal) store(ctx context.Context, r *backend.Record) error {
	if err := j.append(ctx, r); err != nil {
		return err
	}
	j.mu.Lock()
	behind := j.unread.bytes > unreadBytes || j.unread.records > unreadRecords
	j.mu.Unlock()
	if behind {
		_ = j.CatchUp(ctx) // the part is stored; the next regular CatchUp will report any error
	}
	return nil
}

// add inserts a part into the index. It returns a Claim if the caller must process the part now, because its key is ready or the join is
// full. "ended" means that the part was already consumed. j.mu must be held.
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

// insert adds a part to the index, unless it was already consumed or the join is full. j.mu must be held.
func (j *Journal) insert(p *Part, r *backend.Record) (ended, full bool) {
	switch {
	case j.x.hasEnded(p.Key, p.ID):
		return true, false
	case j.x.find(p.Key, p.ID) == 0 && !j.x.hasRoom(p, j.Budget()):
		return false, true
	}
	if h := j.x.insert(p, sizeOf(r), time.Now()); j.x.at(h).position == 0 {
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
	j.unread.records++ // count it even on error, since it may have been stored anyway
	j.unread.bytes += r.Size()
	return err
}

// Next picks a key that was due by the given time: complete, timed out, or ended early. It gives the caller the exclusive right to process
// that key, or returns nil if there is none. The caller must have called CatchUp since that time, so that the index is up to date.
func (j *Journal) Next(by time.Time) *Claim {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.moved || !j.x.isDue(by) {
		return nil
	}
	return j.x.lease(j.x.at(j.x.dues.heap[0]).key)
}

// Finish marks a lease's parts as consumed. On error the caller still holds the lease.
func (j *Journal) Finish(ctx context.Context, c *Claim) error {
	if c.Reason == Full {
		return nil // the rejected part was never added
	}
	return j.mark(ctx, c, c.parts[0].id.once())
}

// mark writes a journal record that says that c's parts are used up, and removes them from the index. Set "closes" if the key's join is
// over for good, so that further parts for it count as late.
func (j *Journal) mark(ctx context.Context, c *Claim, closes bool) error {
	var ids []ID
	if closes {
		ids = append(ids, closed)
	}
	for i := range c.parts {
		ids = append(ids, c.parts[i].id)
	}
	if err := j.append(ctx, markerOf(c.Key, ids)); err != nil {
		return err
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	j.x.end(c.Key, ids, false, time.Now())
	j.wakeIfDue(c.Key) // more parts for the key may have arrived during the lease
	return nil
}

// Release ends a lease without consuming its parts, so they wait again.
func (j *Journal) Release(c *Claim) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.x.release(c)
}

// Waiting returns the number of waiting keys and their earliest deadline, which is zero if there are none.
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

// Soonest returns up to limit keys, earliest deadline first.
func (j *Journal) Soonest(limit int) (keys []Key) {
	j.mu.Lock()
	defer j.mu.Unlock()
	h := j.x.dues.heap
	for next := []int{0}[:min(1, len(h))]; len(next) > 0 && len(keys) < limit; {
		i := slices.MinFunc(next, func(a, b int) int { return cmp.Compare(j.x.dues.due(a), j.x.dues.due(b)) })
		keys, next = append(keys, j.x.at(h[i]).key), slices.DeleteFunc(next, func(n int) bool { return n == i })
		for child := 2*i + 1; child <= 2*i+2 && child < len(h); child++ {
			next = append(next, child)
		}
	}
	return keys
}

// EndByHand makes a key due immediately, with the reason Released, Dropped or Edited. It returns false if the key is not waiting.
// The request is not persisted, so it is lost if the process exits first.
func (j *Journal) EndByHand(k Key, r Reason) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	defer j.wakeIfDue(k)
	return j.x.endByHand(k, r)
}

// Each calls show once for every key that has a waiting part accepted by want. Keys come roughly in arrival order. It stops when show
// returns false.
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
