package engine

import (
	"crypto/rand"
	"encoding/hex"
	"log/slog"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/callers"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/lineage"
	"github.com/sidestep-dev/sidestep/channel/letters"
	"github.com/sidestep-dev/sidestep/channel/payload"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
	"github.com/sidestep-dev/sidestep/internal/base/budget"
)

// Config of an Engine. The fields are those of channel.Config, which checks them and fills in the defaults.
type Config struct {
	Backend              backend.Backend
	Sender, ShadowSender egress.Sender
	Key                  []byte
	Budget               *budget.Budget
	Claims               *payload.Claims
	Pods                 Pods
	Tuning               Tuning
	Window               int
	AttemptTimeout       time.Duration
	Observer             flow.Observer
	HeadStart            func(log string) bool
	Tracer               Tracer
	Logger               *slog.Logger
	Entered              func(*flow.Channel, *event.Event)
}

// Parts are the stores and settings that the engine shares with the rooms. They give no access to a runner or a task.
type Parts struct {
	Config
	Tables   flow.Tables
	Signer   flow.Signer
	Nonces   Nonces
	Codec    payload.Codec
	Discards *payload.Discards
	Sides    *sidelog.Logs
	Letters  *letters.Store
	Shares   *Shares
	Names    Names
	Versions lineage.Order
	Answers  *callers.Notes // nil without Claims
	Callers  *callers.Calls // nil without Claims

	limit           int // of a record, in bytes
	checkpointAfter atomic.Int64
	answerBase      atomic.Pointer[string]
	traps           loggedTraps
	warned          warnedSteps
	producers       sync.Map // the time of the last NoteProducer by the UID of a step
	storeNeeds      sync.Map // a storeNeed by the UID of a step
}

// CheckpointAfter returns the present value of that setting of Tuning.
func (parts *Parts) CheckpointAfter() time.Duration {
	return time.Duration(parts.checkpointAfter.Load())
}

// AnswerBase returns the present value of that setting of Tuning.
func (parts *Parts) AnswerBase() string { return *parts.answerBase.Load() }

// Hold pins the current table until Release.
func (parts *Parts) Hold() *flow.View { return parts.Tables.Hold() }

// Timeout returns how long one attempt at a destination of s may take.
func (parts *Parts) Timeout(s *flow.Step) time.Duration {
	if s.Policy.Timeout == 0 {
		return parts.AttemptTimeout
	}
	return s.Policy.Timeout
}

// Tight reports whether e, with its progress header, may exceed the backend's record limit.
func (parts *Parts) Tight(e *event.Event) bool {
	size := event.RecordSize(e) + flow.ContextSize(e)
	switch {
	case parts.Claims.IsLarge(e):
		size += payload.HeaderSize - len(e.Data)
	case e.Payload != nil:
		size += payload.HeaderSize
	}
	return size > parts.limit-flow.MaxProgressHeader
}

// Discard deletes the payload of an event that is not going to be published.
func (parts *Parts) Discard(e *event.Event) { parts.Discards.Add(e.Payload, payload.Settled{}) }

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
