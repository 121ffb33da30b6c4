package engine

import (
	"context"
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
//	store the record with a Reservation --> First --+-- its own Reservation --> the event goes on
//	                                                '-- another --------------> the record is settled
//
// A name is reserved only after its record is stored, so a crash cannot leave a name without a run. A redelivered record finds
// its own reservation. Names are kept in the payload store, because not every backend can look up records by key.
//
// intents.go decides in the same way which task makes a call that must not be repeated.

// Reservation claims a name for a record, so that later records with that name count as duplicates. No field may contain a semicolon.
type Reservation struct {
	Namespace, Name string
	// Entry distinguishes this record from others that request the same name.
	Entry string
	// At is when the event was accepted. Two reservations conflict if their At times are less than Window apart.
	At     time.Time
	Window time.Duration
	// Caller identifies the client that waits for the answer, if any. A duplicate gets that answer too only if its hash, Proof, is the
	// same.
	Caller, Proof string
	// Optional lets the event proceed unchecked if the payload store is unavailable.
	Optional bool
}

// reservationHeader holds a record's Reservation. Older releases ignore it, and so deliver duplicates.
const reservationHeader = "sidestep-once"

func (c *Reservation) String() string {
	return strings.Join([]string{
		c.Namespace, c.Name, c.Entry, strconv.FormatInt(c.At.UnixMilli(), 10), strconv.FormatInt(c.Window.Milliseconds(), 10),
		c.Caller, c.Proof, strconv.FormatBool(c.Optional),
	}, ";")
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
		Caller: f[5], Proof: f[6], Optional: f[7] == "true",
	}
}

const (
	// nameSlack is how long a deduplication entry outlives its deduplication window, to allow for clock skew and for records that are read
	// late.
	nameSlack = time.Hour
	// noteTimeout limits one payload store request for a small object, such as a name's reservation.
	noteTimeout = 5 * time.Second
	// rememberedNames is how many duplicate checks are cached, at least, so that delivery can reuse the check made at ingress.
	rememberedNames = 4096
)

// UniqueNames reserves names in the payload store. It is safe for concurrent use.
type UniqueNames struct {
	store *claimcheck.Checkroom

	reserving      singleflight.Group
	mu             sync.Mutex
	recent, former map[string]*Reservation // two generations of cached results, keyed by Name + Entry
}

// First returns the earlier Reservation that c duplicates, or nil if c's record may proceed. The record must already be stored.
func (n *UniqueNames) First(ctx context.Context, c *Reservation) (*Reservation, error) {
	key := c.Name + c.Entry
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

// isDecided reports whether First has cached a result for c. Nothing is cached if First skipped the check during a store outage.
func (n *UniqueNames) isDecided(c *Reservation) bool {
	_, known := n.recall(c.Name + c.Entry)
	return known
}

func (n *UniqueNames) reserve(ctx context.Context, c *Reservation) (*Reservation, error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), noteTimeout) // ignore cancellation, as other callers may share this lookup
	defer cancel()
	text, err := n.store.FirstNote(ctx, c.Namespace, claimcheck.OncePrefix+scope.Key(c.Name), []byte(c.String()), c.Window+nameSlack, func(text []byte) bool {
		held := parseReservation(string(text))
		return held != nil && c.At.Sub(held.At) < c.Window
	})
	if err != nil {
		return nil, err
	}
	held := parseReservation(string(text))
	// Only another event's reservation makes c a duplicate, and only one made before c's deduplication window ended. An unreadable
	// reservation (nil) is ignored.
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
