package engine

import (
	"bytes"
	"context"
	"errors"
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// A redelivery does not prove that the record's first holder is dead: a backend that restarts hands out all unacked records again. So while
// a process has unrepeatable calls in flight, or answers to them that are not stored yet, it keeps rewriting one note that lists their
// intents. A call counts as cut off only after heartbeatTimeout without such a heartbeat.
const (
	heartbeatInterval = 2 * time.Second
	heartbeatTimeout  = 10 * time.Second
	heartbeatTTL      = time.Hour
	// listedToken is how much of an intent's token a heartbeat lists. A collision only makes a task wait longer.
	listedToken = 6
)

func heartbeatNote(process string) string { return "intents-of-" + process }

// heartbeat tells other processes which intents this process still works on.
type heartbeat struct {
	process string
	added   chan struct{} // signals an addition to held; capacity 1
	held    sync.Map      // an intent's token --> the *sender that has stored the intent
}

func (h *heartbeat) hold(token string, by *sender) {
	h.held.Store(token, by)
	select {
	case h.added <- struct{}{}:
	default:
	}
}

func (h *heartbeat) release(token string) { h.held.Delete(token) }

// run writes heartbeats until ctx ends. An idle process writes none.
func (h *heartbeat) run(ctx context.Context, store *claimcheck.Checkroom) {
	for {
		select {
		case <-h.added:
		case <-ctx.Done():
			return
		}
		for busy, written := true, false; busy && sleep.For(ctx, heartbeatInterval); {
			var tokens []byte
			for token := range h.held.Range {
				tokens = append(append(tokens, token.(string)[:listedToken]...), ' ')
			}
			// Ignore errors: the next heartbeat follows soon, and a leftover note expires.
			ctx, cancel := context.WithTimeout(ctx, noteTimeout)
			if busy = tokens != nil; busy {
				_, written = store.PutGlobalNote(ctx, heartbeatNote(h.process), time.Now().AppendFormat(tokens, time.RFC3339Nano), heartbeatTTL), true
			} else if written {
				_ = store.DeleteGlobalNote(ctx, heartbeatNote(h.process))
			}
			cancel()
		}
	}
}

// awaitHolder waits while another task works on the intent "first", which i has found in the store. It returns ErrCopyFinished or
// errIntentCutOff if the call has ended so, and errCopyInFlight if the caller should try again later.
func (i *Intent) awaitHolder(ctx context.Context, first *intentNote) error {
	r, s := i.sender.r, i.sender.r.eng.intents
	var last []byte
	// The wait is bounded, because two copies of a workflow run may each wait for the other's call.
	for began, alive := time.Now(), time.Now(); ; {
		holder, held := s.heartbeat.held.Load(first.Token)
		dead := !held || holder == i.sender
		if first.Process != s.heartbeat.process {
			reading, cancel := context.WithTimeout(ctx, noteTimeout)
			beat, err := s.store.GlobalNote(reading, heartbeatNote(first.Process))
			cancel()
			// While the store is away no heartbeat can arrive, so that time does not count.
			if err != nil && !errors.Is(err, claimcheck.ErrNotFound) || !bytes.Equal(beat, last) && bytes.Contains(beat, []byte(first.Token[:listedToken])) {
				alive = time.Now()
			}
			last, dead = beat, time.Since(alive) >= heartbeatTimeout
		}
		// Read the intent after the heartbeat, because its holder finishes the intent before it stops listing it.
		switch now, err := s.read(ctx, i.note.intentName); {
		case err != nil:
			began, alive = time.Now(), time.Now()
		case now == nil || now.Token != first.Token:
			return errCopyInFlight
		case now.Finished && now.Route == i.note.Route:
			return ErrCopyFinished
		case now.Finished, dead, time.Since(began) > i.timeout+maxUncounted:
			return errIntentCutOff
		}
		if r.fetch.Err() != nil || !sleep.For(ctx, heartbeatInterval/2) {
			return errCopyInFlight
		}
	}
}
