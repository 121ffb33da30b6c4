package engine

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"strings"
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/channel/flow"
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

// holderWatch follows the heartbeats that list one token.
type holderWatch struct {
	watcher        *sender
	process, token string
	last           []byte
	alive          time.Time
}

// isGone reports whether the token's holder has released the token, or has died.
func (w *holderWatch) isGone(ctx context.Context) bool {
	s := w.watcher.r.eng.intents
	if w.process == s.heartbeat.process {
		holder, held := s.heartbeat.held.Load(w.token)
		return !held || holder == w.watcher
	}
	ctx, cancel := context.WithTimeout(ctx, noteTimeout)
	defer cancel()
	beat, err := s.store.GlobalNote(ctx, heartbeatNote(w.process))
	// While the store is away no heartbeat can arrive, so that time does not count.
	if err != nil && !errors.Is(err, claimcheck.ErrNotFound) || !bytes.Equal(beat, w.last) && bytes.Contains(beat, []byte(w.token[:listedToken])) {
		w.alive = time.Now()
	}
	w.last = beat
	return time.Since(w.alive) >= heartbeatTimeout
}

// Announce lists the task in its process's heartbeats until "end" is called. Another task can pass the name to AwaitGone.
func (t TaskWriter) Announce() (name string, end func()) {
	s, token := t.t.r.eng.intents, rand.Text()
	if s == nil {
		return "", func() {}
	}
	s.heartbeat.hold(token, &t.t.sender)
	return s.heartbeat.process + " " + token, func() { s.heartbeat.release(token) }
}

// AwaitGone waits until an announced task has ended or died, or has overrun the timeout of s by far. It fails if this process stops.
func (t TaskWriter) AwaitGone(s *flow.Step, name string) (waited bool, _ error) {
	r, began := t.t.r, time.Now()
	w := holderWatch{watcher: &t.t.sender, alive: began}
	if w.process, w.token, _ = strings.Cut(name, " "); r.eng.intents == nil || len(w.token) < listedToken {
		return false, nil
	}
	for ; !w.isGone(r.work) && time.Since(began) < r.eng.Timeout(s)+maxUncounted; waited = true {
		if !sleep.For(r.fetch, heartbeatInterval/2) {
			return true, flow.ErrStopped
		}
	}
	return waited, nil
}

// awaitHolder waits while another task works on the intent "first", which i has found in the store. It returns ErrCopyFinished or
// errIntentCutOff if the call has ended so, and errCopyInFlight if the caller should try again later.
func (i *Intent) awaitHolder(ctx context.Context, first *intentNote) error {
	r, s := i.sender.r, i.sender.r.eng.intents
	holder := holderWatch{watcher: i.sender, process: first.Process, token: first.Token, alive: time.Now()}
	// The wait is bounded, because two copies of a workflow run may each wait for the other's call.
	for began := time.Now(); ; {
		dead := holder.isGone(ctx)
		// Read the intent after the heartbeat, because its holder finishes the intent before it stops listing it.
		switch now, err := s.read(ctx, i.note.intentName); {
		case err != nil:
			began, holder.alive = time.Now(), time.Now()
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
