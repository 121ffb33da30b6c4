package letters

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/payload"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// A channel with Retain keeps delivered events for replay (replay.go). Consecutive steps that pass an event on in memory form a chain, and
// only the chain's input is kept:
//
//	a chain succeeds --> publish its first event to <log>//<uid>/delivered-… --> ack its record
//
// Each side log covers a time span. That lets us enforce the age and size limits by deleting whole logs, without reading them. It also lets
// a replay work through one small log at a time.
//
//	ns/c//<uid>/delivered-1761130800-10800-0         9:00 to 12:00, full
//	ns/c//<uid>/delivered-1761130800-10800-1         9:00 to 12:00
//	ns/c//<uid>/delivered-1761130800-10800-0-large   events of that time whose data is in the store
//	ns/c//<uid>/delivered-1761141600-10800-0         12:00 to 15:00
//
// A payload that nothing else refers to is deleted with its side log. Other payloads are left to the sweeper. An event that
// cannot be retained is acked anyway, because retention must never block delivery.
const (
	// retainParts is how many side logs a step's retained events are split into, so that the oldest eighth can be deleted as a whole.
	retainParts = 8
	// retainWait is the timeout for retaining an event. After a failure, retention is suspended for up to retainPause.
	retainWait  = 5 * time.Second
	retainPause = 10 * time.Second
	// pruneInterval is how often this process checks retained events against the age and size limits.
	pruneInterval = time.Minute
	// unretained is how long to keep events saved for replay if their channel has no Retain setting. Deleting them at once would be
	// unsafe: Retain may just have been turned on, without this process knowing yet.
	unretained = time.Hour
)

// deliveredHeader holds an event's delivery time in Unix milliseconds. The record's own timestamp cannot be used, because it is
// reset if the log moves to another backend.
const deliveredHeader = "sidestep-delivered"

// ownHeader marks a retained record as the only one that refers to its payload. The payload can then be deleted with the side log.
const ownHeader = "sidestep-claim-own"

// retained keeps delivered events for a replay.
type retained struct {
	store *Store
	bytes atomic.Int64 // the limit for each subscription

	mu      sync.Mutex
	logs    map[retainedKey]*retainedLog
	checked time.Time
	looking bool
}

// retainedKey identifies a subscription's small or large retained events. Large ones have their data in the payload store.
type retainedKey struct {
	uid   string
	large bool
}

// retainedLog tracks the side log to which a subscription now writes its delivered events. Small and large events each have their own.
type retainedLog struct {
	part   part
	exists bool          // the side log has been created
	making chan struct{} // non-nil while the log is being created; closed when that ends
	size   int64         // bytes that this process has written to the log
	shut   time.Time     // retention is suspended until this time
	away   time.Time     // when the current series of temporary failures began; zero after a success
	lost   tally
	// These fields count the records and bytes that this process has ever stored, to estimate the average record size.
	records, all int64
}

// Delivery is a successfully delivered event that is to be kept for replay. When consecutive steps pass an event on in memory, only the
// first step's input is kept.
type Delivery struct {
	Event *event.Event
	From  *backend.Delivery // the record that the event was read from
	// OwnsPayload says that no other record refers to the event's payload.
	OwnsPayload bool
	// Encode returns the event's record with the given extra headers.
	Encode func(...backend.Header) (backend.Record, error)
}

// Retain stores an event that was delivered to s, for a later replay. A failure is only logged and counted.
func (st *Store) Retain(ctx context.Context, s *flow.Step, delivered *Delivery) {
	if !payload.Retainable(delivered.Event.Payload) {
		return
	}
	limited, cancel := context.WithTimeout(ctx, retainWait)
	defer cancel()
	if err := st.retained.keep(limited, s, delivered); err != nil && ctx.Err() == nil {
		st.retained.failed(s, delivered.Event.Payload != nil, err)
	}
}

func (k *retained) keep(ctx context.Context, s *flow.Step, delivered *Delivery) error {
	if err := k.store.Sides.Supported(); errors.Is(err, errors.ErrUnsupported) {
		return err // give up only on a definite "unsupported"; any other error means "not known yet"
	}
	if k.store.Sides.IsShut() {
		return sidelog.ErrBesideOlderRelease
	}
	if err := k.full(s.Channel.LogName()); err != nil {
		return err // space is short, so leave it to undelivered events
	}
	headers := []backend.Header{{Name: deliveredHeader, Value: strconv.FormatInt(time.Now().UnixMilli(), 10)}}
	large := payload.Object(delivered.Event.Payload) != ""
	if delivered.OwnsPayload {
		headers = append(headers, backend.Header{Name: ownHeader, Value: "1"})
	}
	rec, err := delivered.Encode(headers...)
	if err != nil {
		return err
	}
	// The prefix keeps this deduplication key distinct from the keys of other records that are published for the same input.
	rec.Dedup = fmt.Sprintf("delivered-%s-%d-%d", delivered.From.Incarnation, delivered.From.Partition, delivered.From.Offset)
	size := int64(rec.Size())
	if large {
		size += delivered.Event.Payload.Size()
	}
	for remade := false; ; {
		p, err := k.currentPart(ctx, s, large)
		if err == nil {
			err = k.store.Backend.Publish(ctx, sidelog.Name(s, p.purpose()), &rec)
		}
		switch {
		case err == nil:
			k.added(s, p, size)
			return nil
		case errors.Is(err, backend.ErrNotFound) && !remade:
			remade = true
			k.forget(s.UID, p)
		case !backend.Transient(err) || !sleep.For(ctx, storePause):
			return err
		}
	}
}

// log returns the state for a subscription's side log, creating it if needed. k.mu must be held.
func (k *retained) log(uid string, large bool) *retainedLog {
	key := retainedKey{uid, large}
	l := k.logs[key]
	if l == nil {
		l = new(retainedLog)
		k.logs[key] = l
	}
	return l
}

var errShut = errors.New("the last one could not be stored")

// currentPart returns the side log that now receives a step's retained events, creating it if needed.
func (k *retained) currentPart(ctx context.Context, s *flow.Step, large bool) (part, error) {
	for {
		k.mu.Lock()
		l := k.log(s.UID, large)
		if time.Now().Before(l.shut) {
			k.mu.Unlock()
			return part{}, errShut
		}
		if now := partNow(s.Channel.Retain, large); !now.begin.Equal(l.part.begin) || now.length != l.part.length {
			l.part, l.exists, l.size = now, false, 0
		} else if l.size > k.bytes.Load()/retainParts {
			l.part.number++
			l.exists, l.size = false, 0
		}
		p, exists, making := l.part, l.exists, l.making
		if !exists && making == nil {
			making = make(chan struct{})
			l.making = making
			// Adding to the WaitGroup is safe even during Wait: our own goroutine is counted in it, so the counter is not zero.
			k.store.Running.Go(func() { k.make(s, p, making) })
		}
		k.mu.Unlock()
		if exists {
			return p, nil
		}
		select {
		case <-making:
		case <-ctx.Done():
			return part{}, context.Cause(ctx)
		}
	}
}

func (k *retained) make(s *flow.Step, p part, over chan struct{}) {
	err := backend.EnsureSideLog(k.store.Working, k.store.Backend, sidelog.Name(s, p.purpose()))
	// After a temporary error, pause briefly. Any event that is still waiting for the log then tries to create it again.
	again := mayPass(err) && sleep.For(k.store.Working, storePause)
	k.mu.Lock()
	defer k.mu.Unlock()
	l := k.log(s.UID, p.large)
	l.making = nil
	close(over)
	if err != nil && !again {
		l.shut = time.Now().Add(retainPause)
	} else if err == nil && l.part == p {
		l.exists = true
	}
}

// forget marks side log p as deleted. If p is still the log being written to, the next retained event creates it again.
func (k *retained) forget(uid string, p part) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if l := k.log(uid, p.large); l.part == p {
		l.exists = false
	}
}

func (k *retained) added(s *flow.Step, p part, size int64) {
	k.mu.Lock()
	defer k.mu.Unlock()
	l := k.log(s.UID, p.large)
	l.shut, l.away = time.Time{}, time.Time{}
	l.records, l.all = l.records+1, l.all+size
	if l.part == p {
		l.size += size
	}
}

// mayPass reports whether err is temporary, because the backend is slow or unreachable.
func mayPass(err error) bool {
	return backend.Transient(err) || errors.Is(err, context.DeadlineExceeded)
}

// failed counts an event that could not be retained, and periodically logs the count.
func (k *retained) failed(s *flow.Step, large bool, err error) {
	k.store.Observer.End(&flow.End{Ending: flow.Unretained, Log: s.Channel.LogName(), UID: s.UID})
	k.mu.Lock()
	l := k.log(s.UID, large)
	// After a failure we pause retention, and events delivered during the pause can never be replayed. So for a temporary error, start with
	// a short pause and let it grow with the outage: after 2 s of errors, pause for 2 s.
	if mayPass(err) {
		l.away = cmp.Or(l.away, time.Now())
		l.shut = time.Now().Add(min(time.Since(l.away), retainPause))
	} else if !errors.Is(err, errShut) && !errors.Is(err, backend.ErrTooLarge) && !errors.Is(err, event.ErrPayloadGone) {
		l.shut = time.Now().Add(retainPause)
	}
	n := l.lost.add(1)
	k.mu.Unlock()
	if n > 0 {
		k.store.Logger.Warn("events were delivered and cannot be replayed, as there was no storing them once more",
			"channel", s.Channel.LogName(), "subscription", s.FullName(), "events", n, "error", err)
	}
}
