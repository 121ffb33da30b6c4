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
	// ErrOvertaken says that the activation has gone on elsewhere. The caller must not act on the data that it tried to append.
	ErrOvertaken = errors.New("the run has gone on elsewhere")
	// ErrDone says that the outcome of the activation is stored, so the caller's record is needed no more.
	ErrDone = errors.New("the run is past this record")

	errNotShown = fmt.Errorf("the call log does not show an entry yet: %w", backend.ErrUnavailable)
)

// Chain is the entries of one activation, as far as one task knows them. It belongs to one goroutine.
type Chain struct {
	Log *Log
	Activation
	// Holder names the record that the task works on.
	Holder uint64
	// Retry is asked after each error of the backend. It pauses and returns nil for another attempt, or else the error to return.
	Retry func(err error, attempt int) error

	shared      bool
	first, last uint64 // ids
}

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

// check returns nil while the entries that the task knows still count.
func (c *Chain) check(x *index) error {
	if x.isDone(c.Activation) {
		return ErrDone
	}
	if first, _ := x.after(c.Activation, 0); c.first != 0 && first.id != c.first {
		return ErrOvertaken // so long ago that even the mark is gone
	}
	return nil
}

func (c *Chain) extend(id uint64) {
	if c.last = id; c.first == 0 {
		c.first = id
	}
}

// Append returns nil once data is stored as the next write of the activation, and nothing else can take its place.
func (c *Chain) Append(ctx context.Context, data []byte) error {
	for marks := beginsWrite; len(data) > 0; marks = 0 {
		e := &entry{flags: marks, Activation: c.Activation, at: time.Now().UnixMilli(), id: rand.Uint64() | 1, after: c.last, holder: c.Holder}
		if c.shared { // all who share a text write the same entries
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

// unread returns the entries after the last entry that the task knows.
func (c *Chain) unread(ctx context.Context) (links []link, err error) {
	err = c.Log.do(ctx, nil, func(x *index) error {
		links = x.chain(c.Activation, c.last)
		return c.check(x)
	})
	return links, err
}

// Latest returns the holder and the time of the activation's latest entry. The time is zero if the task knows all entries.
func (c *Chain) Latest(ctx context.Context) (holder uint64, at time.Time, err error) {
	err = c.persist(func() error {
		links, err := c.unread(ctx)
		if n := len(links); n > 0 {
			holder, at = links[n-1].holder, time.UnixMilli(links[n-1].at)
		}
		return err
	})
	return holder, at, err
}

// Read calls take with each write of the activation so far, in their order. Append goes on from there.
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
				links, entries = nil, nil // they may have been copied forward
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
			write = append(write, e.data...)
			if c.extend(e.id); e.flags&endsWrite == 0 {
				continue
			}
			if err := take(write); err != nil {
				return err
			}
		}
	}
}

// fetch returns the entry of the first link, and further entries that are near it in the log.
func (c *Chain) fetch(ctx context.Context, links []link) (entries []entry, err error) {
	const maxSkipped = 8 // records
	skipped, bytes := 0, 0
	err = c.Log.Backend.Browse(ctx, c.Log.Name, Before(*links[0].in), func(d *backend.Delivery) bool {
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

// Before returns a position from which a backend.Browser shows the record at p.
func Before(p backend.Position) backend.Position {
	if p.Offset == 0 {
		return backend.Position{}
	}
	p.Offset--
	return p
}

// Finish notes that the outcome of an activation is stored. The mark stays while an unsettled record has been due since the given time.
func (l *Log) Finish(ctx context.Context, s Activation, due time.Time) error {
	return l.do(ctx, &entry{flags: isMark, Activation: s, at: time.Now().UnixMilli(), due: max(0, due.UnixMilli())}, nil)
}

// sharing is the text that this process has shared last.
type sharing struct {
	turn chan struct{}
	name string
	key  Key
	at   time.Time
}

// Share stores a text that the chain's first entry is about to refer to, unless that was done a moment ago. It stays for as long as
// the chain does. Equal names mean equal texts.
func (c *Chain) Share(ctx context.Context, name string, text func() []byte) (Key, error) {
	s := &c.Log.sharing
	s.turn <- struct{}{}
	defer func() { <-s.turn }()
	if s.name == name && time.Since(s.at) < gap/2 {
		return s.key, nil
	}
	now, key := time.Now(), KeyOf(name, strconv.Itoa(c.Log.maxRecordBytes)) // with other records the text is cut elsewhere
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
