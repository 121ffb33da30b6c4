package callers

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/channel/payload"
	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

const (
	// answerHorizon is how long Put tries. It is for commands, whose operator is told of a failure.
	answerHorizon = time.Minute
	answerPause   = 500 * time.Millisecond
	// acceptedSuffix names the note that says that a caller's event was accepted.
	acceptedSuffix = "-accepted"
	// acceptedTTL is how long that note lasts unless an answer replaces it: longer than the longest wait.
	acceptedTTL = join.MaxWithin + claimcheck.NoteTTL
)

// Notes keeps answers as notes in the payload store. It implements Store.
type Notes struct {
	Codec *payload.Codec // with Claims

	lostAt atomic.Pointer[time.Time] // nil unless the last answer was lost
	lost   atomic.Uint64
	calls  *Calls // is woken when an answer is stored; set by New, and may be nil

	behindAt atomic.Pointer[time.Time] // see MarkBehind
}

// answerNote is the stored form of an Answer. The event is in it as in a record of the channel Log.
type answerNote struct {
	Failure *Failure    `json:"failure,omitempty"`
	Log     string      `json:"log,omitempty"`
	Header  [][2][]byte `json:"header,omitempty"` // not strings: values need not be UTF-8
	Data    []byte      `json:"data,omitempty"`
	// Follows, if set, is the id of the caller whose answer this one gets: see Call.Follow.
	Follows string `json:"follows,omitempty"`
}

// Owed is an answer that is still to be stored.
type Owed struct {
	Caller  flow.Caller
	Channel *flow.Channel // owns the answer's payload
	Answer  Answer
}

// Lost returns how many answers could not be stored.
func (s *Notes) Lost() uint64 { return s.lost.Load() }

// Put stores an answer, and tries again while the store is away or full. Unless ctx has ended, an error means that the answer
// is lost; first says that the store had not been failing before.
func (s *Notes) Put(ctx context.Context, o *Owed) (first bool, _ error) {
	limited, cancel := context.WithTimeout(ctx, answerHorizon)
	defer cancel()
	err := s.put(limited, o)
	// Once an answer was lost, others get one attempt: an outage of the store must not stop the flows.
	for errors.Is(err, event.ErrPayloadUnavailable) && !s.failing() && sleep.For(limited, answerPause) {
		err = s.put(limited, o)
	}
	switch {
	case err == nil:
		s.lostAt.Store(nil)
	case ctx.Err() == nil:
		s.lost.Add(1)
		now := time.Now()
		first = !isRecent(s.lostAt.Swap(&now))
	}
	return first, err
}

// failing reports whether the last answer was lost, and so lately that the same outage may still last.
func (s *Notes) failing() bool { return isRecent(s.lostAt.Load()) }

func isRecent(t *time.Time) bool { return t != nil && time.Since(*t) < answerHorizon }

// TryPut makes one attempt to store an answer, unless the store is failing, and reports whether it is stored.
func (s *Notes) TryPut(ctx context.Context, o *Owed) bool {
	return !s.failing() && s.PutOnce(ctx, o) == nil
}

// PutOnce makes one attempt to store an answer. A failure does not count as a loss.
func (s *Notes) PutOnce(ctx context.Context, o *Owed) error {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	return s.put(ctx, o)
}

func (s *Notes) put(ctx context.Context, o *Owed) (err error) {
	note := answerNote{Failure: o.Answer.Failure}
	if note.Failure != nil { // after a crash an event may run again, and fail although it was done
		if a, err := s.Answer(ctx, o.Caller); err == nil && a.Failure == nil || errors.Is(err, event.ErrPayloadUnavailable) {
			return err
		}
	}
	if o.Answer.Event != nil {
		e, err := s.Codec.Claims.Rehome(ctx, o.Channel, flow.Context{}.On(o.Answer.Event), nil)
		if err != nil {
			return err
		}
		o.Answer.Event = e // another attempt does not store the payload again
		rec, err := s.Codec.Encode(ctx, o.Channel, e)
		if err != nil {
			return err
		}
		note.Log, note.Data = o.Channel.LogName(), rec.Data
		for _, h := range rec.Header {
			note.Header = append(note.Header, [2][]byte{[]byte(h.Name), []byte(h.Value)})
		}
	}
	text, err := json.Marshal(&note)
	if err != nil {
		return err
	}
	if err = s.Codec.Claims.Room().PutNote(ctx, o.Caller.Namespace, o.Caller.ID, text); err != nil {
		return payload.Error(err)
	}
	if s.calls != nil {
		s.calls.wake(o.Caller)
	}
	s.answered(ctx, o.Caller)
	return nil
}

// answered deletes the note that a caller's event was accepted, which would outlast the answer. After a failure the
// caller's location says "no answer yet" once the answer has expired.
func (s *Notes) answered(ctx context.Context, c flow.Caller) {
	_ = s.Codec.Claims.Room().DeleteNote(ctx, c.Namespace, c.ID+acceptedSuffix)
}

// Answer implements Store.
func (s *Notes) Answer(ctx context.Context, c flow.Caller) (Answer, error) {
	note, _, err := s.answerNote(ctx, c)
	if err != nil {
		return Answer{}, err
	}
	if note.Log == "" {
		return Answer{Failure: note.Failure}, nil
	}
	rec := backend.Record{Data: note.Data}
	for _, h := range note.Header {
		rec.Header = append(rec.Header, backend.Header{Name: string(h[0]), Value: string(h[1])})
	}
	e, err := s.Codec.Decode(&rec, note.Log)
	if err != nil {
		return Answer{}, fmt.Errorf("read answer: %w", err)
	}
	return Answer{Event: e}, nil
}

// Accept implements Store.
func (s *Notes) Accept(ctx context.Context, c flow.Caller) error {
	if err := s.Codec.Claims.Room().PutLastingNote(ctx, c.Namespace, c.ID+acceptedSuffix, nil, acceptedTTL); err != nil {
		return err
	}
	if _, err := s.note(ctx, c, ""); err == nil { // the flow was faster
		s.answered(ctx, c)
	}
	return nil
}

// Accepted implements Store.
func (s *Notes) Accepted(ctx context.Context, c flow.Caller) error {
	_, err := s.note(ctx, c, acceptedSuffix)
	if !errors.Is(err, ErrUnknown) {
		return err
	}
	switch _, first, failed := s.answerNote(ctx, c); {
	case first.ID != c.ID:
		_, err = s.note(ctx, first, acceptedSuffix)
	case failed != nil: // c may follow another caller
		err = failed
	}
	return err
}

func (s *Notes) note(ctx context.Context, c flow.Caller, suffix string) ([]byte, error) {
	text, err := s.Codec.Claims.Room().Note(ctx, c.Namespace, c.ID+suffix)
	if errors.Is(err, claimcheck.ErrNotFound) || errors.Is(err, claimcheck.ErrName) {
		return nil, ErrUnknown
	}
	if errors.Is(err, claimcheck.ErrUnavailable) && !errors.Is(ctx.Err(), context.Canceled) {
		s.MarkBehind()
	}
	return text, payload.Error(err)
}

// Reopen makes the location of a caller whose event has failed say "no answer yet", as the event is about to run again. It
// returns the failure that it has taken away, or nil.
func (s *Notes) Reopen(ctx context.Context, c flow.Caller) *Failure {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	note, owner, err := s.answerNote(ctx, c)
	if err != nil || owner != c || note.Failure == nil || note.Failure.Cancelled {
		return nil
	}
	room := s.Codec.Claims.Room()
	if room.PutLastingNote(ctx, c.Namespace, c.ID+acceptedSuffix, nil, acceptedTTL) != nil {
		return nil // the failure says more than a 404 would
	}
	_ = room.DeleteNote(ctx, c.Namespace, c.ID) // else the failure stays until the new answer
	return note.Failure
}
