package engine

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/singleflight"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/internal/base/panics"
	"github.com/sidestep-dev/sidestep/internal/scope"
)

// This file picks one winner among duplicate records, which arise when an event is posted twice or a nested flow returns twice.
// Duplicates reserve the same unique name, and the first reservation wins.
//
//	store the record --> try to reserve its name --+-- this record gets the name ----> deliver the event
//	                                               '-- another record has the name --> ack this duplicate without delivering it
//
// A record is stored before its deduplication name is reserved. Otherwise a crash in between would leave the name taken, and the sender's
// retry would be discarded although the event never ran. A redelivered record recognizes its own reservation.
//
// Reservations are kept in the payload store, because not every backend can look up records by key.
//
// intents.go uses the same technique to pick the task that makes an at-most-once call.

// Reservation claims a name for a record, so that later records with that name count as duplicates. No field may contain a semicolon.
type Reservation struct {
	Namespace, Name string
	// Entry is this record's unique ID. Duplicates have the same Name, but different Entries.
	Entry string
	// At is when the event was accepted. Two reservations conflict if their At times are less than Window apart.
	At     time.Time
	Window time.Duration
	// Caller identifies the client that waits for the answer, if any. Proof is a hash of the event's data and sender. The sender of a
	// duplicate may see the original's answer only if Caller or Proof matches.
	Caller, Proof string
	// Optional lets the event proceed unchecked if the payload store is unavailable.
	Optional bool

	logName string // see asPartIn
	perLog  bool   // see inLogOf; it is not stored
}

// reservationHeader holds a record's Reservation. Older releases ignore it, and so deliver duplicates.
const reservationHeader = "sidestep-once"

func (c *Reservation) String() string {
	return strings.Join([]string{
		c.Namespace, c.Name, c.Entry, strconv.FormatInt(c.At.UnixMilli(), 10), strconv.FormatInt(c.Window.Milliseconds(), 10),
		c.Caller, c.Proof, strconv.FormatBool(c.Optional), c.logName,
	}, ";")
}

// asPartIn returns the Reservation for one of several writes of a post to a Broker. The post may fail after the write for an ordered
// Trigger or a workflow. If that record reserved Name, the other Triggers would discard the sender's retry. So it reserves only a name of
// its own log. Name is reserved when all is written: by Accept, or by the record of the unordered Triggers, which is written last.
func (c *Reservation) asPartIn(to *flow.Channel) *Reservation {
	if c == nil || c.perLog || !to.Ordered && !to.IsWorkflow() {
		return c
	}
	part := *c
	part.logName = scope.Of(c.Name, to.LogName())
	return &part
}

// appendTo appends c to headers as a reservationHeader, unless c is nil.
func (c *Reservation) appendTo(headers []backend.Header) []backend.Header {
	if c == nil {
		return headers
	}
	return append(headers, backend.Header{Name: reservationHeader, Value: c.String()})
}

// ReservationOf returns the Reservation of a record, or nil.
func ReservationOf(r *backend.Record) *Reservation {
	if text := flow.HeaderValue(r, reservationHeader); text != "" {
		return parseReservation(text)
	}
	return nil
}

func parseReservation(text string) *Reservation {
	f := strings.Split(text, ";")
	if len(f) < 8 || claimcheck.ValidName(f[0]) != nil {
		return nil
	}
	at, badAt := strconv.ParseInt(f[3], 10, 64)
	window, badWindow := strconv.ParseInt(f[4], 10, 64)
	if badAt != nil || badWindow != nil {
		return nil
	}
	return &Reservation{
		Namespace: f[0], Name: f[1], Entry: f[2], At: time.UnixMilli(at), Window: time.Duration(window) * time.Millisecond,
		Caller: f[5], Proof: f[6], Optional: f[7] == "true", logName: append(f, "")[8], // older releases write eight fields
	}
}

const (
	// nameSlack is how long a deduplication entry outlives its deduplication window, to allow for clock skew and for records that are read
	// late.
	nameSlack = time.Hour
	// noteTimeout is the timeout for accessing a small object in the payload store, such as a Reservation.
	noteTimeout = 5 * time.Second
	// rememberedNames is the minimum size of the cache of duplicate checks. The cache lets delivery reuse the check made at ingress.
	rememberedNames = 4096
)

// UniqueNames reserves names in the payload store. It is safe for concurrent use.
type UniqueNames struct {
	store *claimcheck.Checkroom

	reserving      singleflight.Group
	mu             sync.Mutex
	recent, former map[string]*Reservation // two generations of cached results, keyed by Name + Entry + logName
}

// First checks whether a record is a duplicate, by trying to reserve c.Name for it. If another record already has the name, it returns that
// record's Reservation, and otherwise nil. The record must be stored before this call.
func (n *UniqueNames) First(ctx context.Context, c *Reservation) (*Reservation, error) {
	key := c.Name + c.Entry + c.logName
	first, err, _ := n.reserving.Do(key, func() (_ any, err error) {
		defer panics.AsError(&err)
		first, known := n.recall(key)
		if !known {
			if first, err = n.reserve(ctx, c); err == nil {
				n.remember(key, first)
			}
		}
		return first, err
	})
	if err != nil && !c.Optional {
		return nil, fmt.Errorf("ask whether the event is a repeat: %w", err)
	}
	repeated, _ := first.(*Reservation)
	return repeated, nil
}

// isDecided reports whether the result of the duplicate check for c is cached. It is not if a store outage made us skip the check.
func (n *UniqueNames) isDecided(c *Reservation) bool {
	_, known := n.recall(c.Name + c.Entry)
	return known
}

func (n *UniqueNames) reserve(ctx context.Context, c *Reservation) (*Reservation, error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), noteTimeout) // ignore cancellation, as other callers may share this lookup
	defer cancel()
	name, candidate := c.Name, c
	if c.logName != "" {
		// Only the log's name decides, so that a redelivery gets the same result. If it is free, it goes to the post that holds Name.
		text, err := n.store.Note(ctx, c.Namespace, claimcheck.OncePrefix+scope.Key(c.Name))
		if err != nil && !errors.Is(err, claimcheck.ErrNotFound) {
			return nil, err
		}
		if whole := parseReservation(string(text)); whole != nil && c.At.Sub(whole.At).Abs() < c.Window {
			candidate = whole
		}
		name = c.logName
	}
	text, err := n.store.FirstNote(ctx, c.Namespace, claimcheck.OncePrefix+scope.Key(name), []byte(candidate.String()), c.Window+nameSlack, func(text []byte) bool {
		held := parseReservation(string(text))
		return held != nil && c.At.Sub(held.At) < c.Window
	})
	if err != nil {
		return nil, err
	}
	held := parseReservation(string(text))
	// c is not a duplicate if the stored reservation is unreadable, is c's own, or was made after c's deduplication window ended.
	if held == nil || held.Entry == c.Entry || held.At.Sub(c.At) >= c.Window {
		return nil, nil
	}
	return held, nil
}

func (n *UniqueNames) recall(key string) (first *Reservation, known bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if first, known = n.recent[key]; !known {
		first, known = n.former[key]
	}
	return first, known
}

func (n *UniqueNames) remember(key string, first *Reservation) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.recent == nil || len(n.recent) >= rememberedNames {
		n.recent, n.former = make(map[string]*Reservation), n.recent
	}
	n.recent[key] = first
}
