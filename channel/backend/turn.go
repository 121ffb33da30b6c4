package backend

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
)

// Turn is a record's place among pipelined records. Once a write has failed, the records are written one at a time, so that repeated
// writes keep their order. A nil Turn never waits.
type Turn struct {
	*turns
	previous *Turn
	ended    chan struct{}
	stored   atomic.Bool // this record and all earlier records are stored
}

// turns is the state that the records of one pipeline share.
type turns struct {
	broken  atomic.Bool
	servers sync.Map // by partition
}

type turnKey struct{}

// ErrOutOfTurn means that a record was not sent, because it would overtake an earlier record. It wraps ErrUnavailable.
var ErrOutOfTurn = fmt.Errorf("an earlier record is not stored: %w", ErrUnavailable)

// Next returns the Turn after t, and a context for its Publish. A nil t begins a pipeline. The caller must call End.
func (t *Turn) Next(ctx context.Context) (context.Context, *Turn) {
	next := &Turn{previous: t, ended: make(chan struct{})}
	if t == nil {
		next.turns = new(turns)
	} else {
		next.turns = t.turns
	}
	return context.WithValue(ctx, turnKey{}, next), next
}

// TurnOf returns the Turn of a context from Next, or nil.
func TurnOf(ctx context.Context) *Turn {
	t, _ := ctx.Value(turnKey{}).(*Turn)
	return t
}

// End waits for the earlier turns to end, and notes the record's final result.
func (t *Turn) End(err error) {
	if t.Note(err); t.previous != nil {
		<-t.previous.ended
	}
	t.stored.Store(err == nil && t.IsDue())
	close(t.ended)
}

// Note takes the result of one attempt to write the record.
func (t *Turn) Note(err error) {
	if t != nil && err != nil {
		t.broken.Store(true)
	}
}

// Via notes the server that gets the record. A change of server counts as a failure, as the former server may still refuse earlier records.
func (t *Turn) Via(partition, server any) {
	if first, _ := t.servers.LoadOrStore(partition, server); first != server {
		t.broken.Store(true)
	}
}

// IsDue reports whether the record may be sent now.
func (t *Turn) IsDue() bool {
	return t == nil || t.previous == nil || !t.broken.Load() || t.previous.stored.Load()
}

// Await waits until the record may be sent. It returns ErrOutOfTurn if ctx ends, or an earlier record has failed for good.
func (t *Turn) Await(ctx context.Context) error {
	if t.IsDue() {
		return nil
	}
	select {
	case <-t.previous.ended:
	case <-ctx.Done():
	}
	if !t.IsDue() {
		return ErrOutOfTurn
	}
	return nil
}
