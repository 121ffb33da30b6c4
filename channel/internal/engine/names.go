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

// This file decides which of several stored records goes on, where they stand for the same thing: an event that was
// posted twice, or a nested flow that returns twice.
//
//	store the record with a Reservation --> First --+-- its own Reservation --> the event goes on
//	                                                '-- another --------------> the record is settled
//
// Only a stored record takes a name, so no crash leaves a name without a run. A record that comes again finds its own
// reservation. The names are notes in the payload store, as no log can be asked by key on every backend.
//
// intents.go decides in the same way which task makes a call that must not be repeated.

// Reservation is how a record asks for a name. No text has a semicolon.
type Reservation struct {
	Namespace, Name string
	// Entry tells the record from the others of the name.
	Entry string
	// At is when the event was accepted. Reservations meet if less than Window is between them, however late they are read.
	At     time.Time
	Window time.Duration
	// Caller is the id of the event's caller, or "". Proof is a hash that a repeat has to match to get that caller's answer.
	Caller, Proof string
	// Optional: the event goes on if the payload store cannot be asked.
	Optional bool
}

// reservationHeader has the Reservation of a record. Older releases ignore it, and let every record go on.
const reservationHeader = "sidestep-once"

func (c *Reservation) String() string {
	return strings.Join([]string{
		c.Namespace, c.Name, c.Entry, strconv.FormatInt(c.At.UnixMilli(), 10), strconv.FormatInt(c.Window.Milliseconds(), 10),
		c.Caller, c.Proof, strconv.FormatBool(c.Optional),
	}, ";")
}

// appendTo adds the header with c, unless c is nil.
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
	// nameSlack is how much longer than its window a name is stored: for clocks that differ, and records that are read late.
	nameSlack = time.Hour
	// noteTimeout limits one decision.
	noteTimeout = 5 * time.Second
	// rememberedNames is how many decisions are kept at least, so that a request and the task of its record need only one.
	rememberedNames = 4096
)

// UniqueNames asks the payload store. Its methods may be called from any goroutine.
type UniqueNames struct {
	store *claimcheck.Checkroom

	asking         singleflight.Group
	mu             sync.Mutex
	recent, former map[string]*Reservation // by the name and entry that have asked
}

// First returns the Reservation that c repeats, or nil if the record of c is to go on. That record must be stored.
func (n *UniqueNames) First(ctx context.Context, c *Reservation) (*Reservation, error) {
	key := c.Name + c.Entry
	first, err, _ := n.asking.Do(key, func() (_ any, err error) {
		defer panics.AsError(&err)
		first, known := n.recall(key)
		if !known {
			if first, err = n.ask(ctx, c); err == nil {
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

// isDecided reports whether the payload store has lately said whether c is a repeat. First lets an Optional reservation go on without that.
func (n *UniqueNames) isDecided(c *Reservation) bool {
	_, known := n.recall(c.Name + c.Entry)
	return known
}

func (n *UniqueNames) ask(ctx context.Context, c *Reservation) (*Reservation, error) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), noteTimeout) // others may wait for this answer
	defer cancel()
	text, err := n.store.FirstNote(ctx, c.Namespace, claimcheck.OncePrefix+scope.Key(c.Name), []byte(c.String()), c.Window+nameSlack, func(text []byte) bool {
		held := parseReservation(string(text))
		return held != nil && c.At.Sub(held.At) < c.Window
	})
	if err != nil {
		return nil, err
	}
	held := parseReservation(string(text))
	if held == nil || held.Entry == c.Entry || held.At.Sub(c.At) >= c.Window { // the latter has come after the window of c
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
