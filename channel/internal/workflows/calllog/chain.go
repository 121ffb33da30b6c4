package calllog

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

var (
	// ErrOvertaken means that another task is executing the same run, and wrote first. The caller must not act on what it tried to append.
	ErrOvertaken = errors.New("the run has gone on elsewhere")
	// ErrDone means that this part of the run was already executed, and its outcome stored. The caller can drop its copy of the run.
	ErrDone = errors.New("the run is past this record")

	errNotShown = fmt.Errorf("the call log does not show an entry yet: %w", backend.ErrUnavailable)
)

// Chain lets a task write and read the log entries that one run makes between two checkpoints. It is not safe for concurrent use.
type Chain struct {
	Log *Log
	Activation
	// Holder identifies the input record that the task is processing. It is stored in each entry that the task writes.
	Holder uint64
	// Retry is called after each backend error. To retry, it sleeps and returns nil. To give up, it returns an error.
	Retry func(err error, attempt int) error

	shared      bool
	first, last uint64 // IDs of the first and last entries written or read
	lastRead    Author
}

// Author says which task wrote an entry, and when. Holder is that task's Chain.Holder.
type Author struct {
	Holder uint64
	At     time.Time
}

// LastRead returns the author of the last entry that Read has seen, or the zero value.
func (c *Chain) LastRead() Author { return c.lastRead }

// IsEmpty reports whether no entry has been written or read.
func (c *Chain) IsEmpty() bool { return c.last == 0 }

func (c *Chain) persist(try func() error) error {
	for attempt := 1; ; attempt++ {
		err := try()
		if err == nil || errors.Is(err, ErrOvertaken) || errors.Is(err, ErrDone) {
			return err
		}
		if err = c.Retry(err, attempt); err != nil {
			return err
		}
	}
}

// check reports whether c may still be used. It returns ErrDone or ErrOvertaken if this part of the run has already been finished.
func (c *Chain) check(x *index) error {
	if x.isDone(c.Activation) {
		return ErrDone
	}
	if first, _ := x.after(c.Activation, 0); c.first != 0 && first.id != c.first {
		return ErrOvertaken // our first entry is gone, so another task finished the activation long ago
	}
	return nil
}

func (c *Chain) extend(id uint64) {
	if c.last = id; c.first == 0 {
		c.first = id
	}
}

// Append adds data to the chain. A nil error means that the data is durable and has won against any competing write.
func (c *Chain) Append(ctx context.Context, data []byte) error {
	for marks := beginsWrite; len(data) > 0; marks = 0 {
		e := &entry{flags: marks, Activation: c.Activation, at: time.Now().UnixMilli(), id: rand.Uint64() | 1, after: c.last, holder: c.Holder}
		if c.shared { // use deterministic IDs, so that all writers of a shared text produce the same chain
			e.flags, e.id = e.flags|isShared, c.last+1
		}
		e.data = data[:min(len(data), c.Log.maxRecordBytes-headSize-1)]
		if data = data[len(e.data):]; len(data) == 0 {
			e.flags |= endsWrite
		}
		counts := func(x *index) error {
			winner, has := x.after(c.Activation, e.after)
			switch err := c.check(x); {
			case err != nil:
				return err
			case !has:
				return errNotShown
			case winner.id != e.id:
				return ErrOvertaken
			}
			return nil
		}
		if err := c.persist(func() error { return c.Log.do(ctx, e, counts) }); err != nil {
			return err
		}
		c.extend(e.id)
	}
	return nil
}

// unread locates the run's entries that come after the last entry that c has read or written.
func (c *Chain) unread(ctx context.Context) (links []link, err error) {
	err = c.Log.do(ctx, nil, func(x *index) error {
		links = x.chain(c.Activation, c.last)
		return c.check(x)
	})
	return links, err
}

// Latest looks for entries that c has neither read nor written. It returns the author of the newest, or the zero value if there are none.
func (c *Chain) Latest(ctx context.Context) (author Author, err error) {
	err = c.persist(func() error {
		links, err := c.unread(ctx)
		if n := len(links); n > 0 {
			author = Author{links[n-1].holder, time.UnixMilli(links[n-1].at)}
		}
		return err
	})
	return author, err
}

// Read passes the data of each earlier Append to the callback, in order. Later calls to Append continue the chain from there.
func (c *Chain) Read(ctx context.Context, take func([]byte) error) error {
	var write []byte
	var links []link
	for {
		var entries []entry
		err := c.persist(func() (err error) {
			if len(links) == 0 {
				links, err = c.unread(ctx)
			}
			if err == nil && len(links) > 0 {
				entries, err = c.fetch(ctx, links)
			}
			if links = links[len(entries):]; err != nil {
				links, entries = nil, nil // look up the positions again, since Trim may have moved the entries
			}
			return err
		})
		if err != nil || len(entries) == 0 {
			return err
		}
		for _, e := range entries {
			if e.flags&beginsWrite != 0 {
				write = nil
			}
			write, c.lastRead = append(write, e.data...), Author{e.holder, time.UnixMilli(e.at)}
			if c.extend(e.id); e.flags&endsWrite == 0 {
				continue
			}
			if err := take(write); err != nil {
				return err
			}
		}
	}
}

// fetch reads the entries at the given log positions. To avoid a long scan it may return only the first few, but always at least one.
func (c *Chain) fetch(ctx context.Context, links []link) (entries []entry, err error) {
	const maxSkipped = 8 // stop after this many records without a match
	skipped, bytes := 0, 0
	err = c.Log.Backend.Browse(ctx, c.Log.Name, links[0].in.Previous(), func(d *backend.Delivery) bool {
		for e := range entriesOf(d.Data) {
			if len(entries) < len(links) && e.Activation == c.Activation && e.id == links[len(entries)].id {
				entries, skipped, bytes = append(entries, e), 0, bytes+len(d.Data)
			}
		}
		skipped++
		return len(entries) == 0 || len(entries) < len(links) && skipped <= maxSkipped && bytes < recordBytes
	})
	if err == nil && len(entries) == 0 {
		err = errNotShown
	}
	return entries, err
}

// Finish writes a marker that says that s has ended, so that a redelivered copy of the run is not executed again. Pass the latest time at
// which such a copy can be due. The marker is kept until all of the workflow's records that were due by then are acked.
func (l *Log) Finish(ctx context.Context, s Activation, due time.Time) error {
	return l.do(ctx, &entry{flags: isMarker, Activation: s, at: time.Now().UnixMilli(), due: max(0, due.UnixMilli())}, nil)
}

// sharing remembers the last text that Share stored, so that it is not written again for every run.
type sharing struct {
	turn chan struct{}
	name string
	key  Key
	at   time.Time
}

// Share stores a text that many runs need, such as the workflow's definition, so that they do not each log a copy. The name must identify
// the text. Call Share just before c's first Append. The text is then kept as long as c's entries.
func (c *Chain) Share(ctx context.Context, name string, text func() []byte) (Key, error) {
	s := &c.Log.sharing
	s.turn <- struct{}{}
	defer func() { <-s.turn }()
	if s.name == name && time.Since(s.at) < gap/2 {
		return s.key, nil
	}
	// A long text is split into entries to fit maxRecordBytes. Include that limit in the key, so that processes with different limits do
	// not mix up their pieces.
	now, key := time.Now(), KeyOf(name, strconv.Itoa(c.Log.maxRecordBytes))
	if err := c.sharedChain(key).Append(ctx, text()); err != nil {
		return key, err
	}
	s.name, s.key, s.at = name, key, now
	return key, nil
}

// Shared returns the text that Share has stored under a key, or nil.
func (c *Chain) Shared(ctx context.Context, key Key) (text []byte, err error) {
	err = c.sharedChain(key).Read(ctx, func(write []byte) error {
		text = write
		return nil
	})
	return text, err
}

func (c *Chain) sharedChain(key Key) *Chain {
	return &Chain{Log: c.Log, Activation: Activation{Run: key}, Retry: c.Retry, shared: true}
}
