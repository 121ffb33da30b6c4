package engine

import (
	"context"
	"errors"
	"maps"
	"strings"
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/letters"
)

// A new event must not overtake older events with the same key. In two cases, the side log holds an older event that is missing from the
// leader's in-memory queues:
//
//   - Another process has redriven a dead letter into the side log. So the leader checks the side log for new records before it delivers an
//     event. It need not check for every event: a redrive waits for letters.RedriveNotice before it reports success, so one check covers
//     all events that arrive within that time.
//   - The key's last queued event was delivered, but its ack was lost. It would be redelivered after newer events from the channel's log.
//     So the key's next event waits until the broker has processed that ack.

// maxAckWait is how long a key's next event waits for a reachable broker to process the previous ack. Without a limit, a record that
// the broker never removes would block its key forever.
const maxAckWait = 30 * time.Second

// sideState is what the leader knows about the side log's records.
type sideState struct {
	turn  chan struct{}    // a lock that is held while browsing the log; guards the next field
	after backend.Position // the last record browsed

	mu     sync.Mutex
	looked time.Time                      // when the last complete browse began
	unread map[backend.Incarnation]uint64 // the offset after the last record received
	acks   map[string]sentAck             // each key's latest ack, until the broker is known to have it
}

type sentAck struct {
	record backend.Position
	at     time.Time
}

// receive adds rec to its key's queue, like keyQueues.enter. It also remembers rec's offset, so that findRedriven does not queue the event
// again after it was delivered.
func (l *keyQueues) receive(rec *backend.Delivery) (number uint64, own bool) {
	l.side.mu.Lock()
	defer l.side.mu.Unlock()
	l.side.unread[rec.Incarnation] = max(l.side.unread[rec.Incarnation], rec.Offset+1)
	return l.enter(&rec.Record)
}

func (s *sideState) acked(rec *backend.Delivery) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.acks[strings.Clone(rec.Key)] = sentAck{rec.Position(), time.Now()}
}

func (s *sideState) hasLookedSince(t time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.looked.After(t)
}

func (o *order) browse(ctx context.Context, after backend.Position, show func(*backend.Delivery) bool) error {
	if b, ok := o.main.eng.Backend.(backend.Browser); ok {
		if err := b.Browse(ctx, o.log(), after, show); !errors.Is(err, errors.ErrUnsupported) {
			return backend.IgnoreNotFound(err)
		}
	}
	o.main.eng.noKeyQueues.Store(true) // redrives must avoid this side log, because the leader would not find their events
	return nil
}

// findRedriven searches the side log for redriven dead letters, and adds each to its key's queue. It may miss a letter whose redrive
// finished after the given time. It returns false if it cannot read the log.
func (o *order) findRedriven(ctx context.Context, l *keyQueues, by time.Time) bool {
	s, since := &l.side, by.Add(-letters.RedriveNotice)
	if s.hasLookedSince(since) {
		return true
	}
	s.turn <- struct{}{}
	defer func() { <-s.turn }()
	if done := s.hasLookedSince(since); done || !o.holds(l) {
		return done
	}
	began, found := time.Now(), false
	err := o.browse(ctx, s.after, func(rec *backend.Delivery) bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		if rec.Offset >= s.unread[rec.Incarnation] && strings.HasSuffix(flow.HeaderValue(&rec.Record, numberHeader), redrivenLabel) {
			l.enter(&rec.Record)
			found = true
		}
		s.after = rec.Position()
		return true
	})
	if found {
		o.main.eng.ReadSides(o.log())
		o.wake()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if err == nil {
		s.looked = began
		maps.DeleteFunc(s.acks, func(_ string, a sentAck) bool { return began.Sub(a.at) > maxAckWait })
	}
	return err == nil
}

// isSettled reports whether the broker has processed the ack of a key's last side log event, so that the key's next event may run.
func (o *order) isSettled(ctx context.Context, l *keyQueues, key string) bool {
	s := &l.side
	s.mu.Lock()
	ack, sent := s.acks[key]
	s.mu.Unlock()
	if !sent || l.has(key) { // no wait is needed if the key has a queue: both events are then acked in the same log
		return true
	}
	left := false
	err := o.browse(ctx, ack.record.Previous(), func(rec *backend.Delivery) bool {
		left = rec.Position() == ack.record
		return false
	})
	if err != nil || left && time.Since(ack.at) < maxAckWait {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.acks[key] == ack {
		delete(s.acks, key)
	}
	return true
}
