package engine

import (
	"crypto/rand"
	"encoding/hex"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
)

// A key is made of the flow.Run and of the step's identity, so neither a crash, an edit nor the ids that steps make up change it.

// idempotencyKey returns the key of a request with e on a leg of s, or "" if the target wants none. were are as in
// flow.Step.StepFor.
func idempotencyKey(s *flow.Step, were flow.Steps, leg flow.Leg, target *egress.Target, e *event.Event) string {
	switch run := &flow.ContextIn(e).Run; {
	case target.NoKey:
		return ""
	case leg == flow.ToStep:
		return run.Key(s.IdentityFor(run.Way))
	case leg == flow.ToDeadLetter:
		return run.Key(s.IdentityOf(were, run.Way), "dead letter")
	default: // the answer has left its flow, and so has a scope of its own
		return run.Key("reply")
	}
}

// Nonces makes Dedup keys that no other process and no other call makes.
type Nonces struct {
	prefix string
	n      atomic.Uint64
}

func (n *Nonces) start() {
	var b [8]byte
	rand.Read(b[:]) // never fails: it crashes the program instead
	n.prefix = "n" + hex.EncodeToString(b[:]) + "-"
}

// Next returns a new key.
func (n *Nonces) Next() string {
	var buf [40]byte
	return string(strconv.AppendUint(append(buf[:0], n.prefix...), n.n.Add(1), 36))
}

// Made reports whether Next has returned a key.
func (n *Nonces) Made(key string) bool { return strings.HasPrefix(key, n.prefix) }
