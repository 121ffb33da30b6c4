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
	// putTimeout is how long Put retries. Giving up is acceptable: Put is used by operations that cancel or drop events, and they return
	// its error to their own caller.
	putTimeout  = time.Minute
	answerPause = 500 * time.Millisecond
	// acceptedSuffix is the name suffix of the marker that records that a caller's event was accepted.
	acceptedSuffix = "-accepted"
	// acceptedTTL is how long the store remembers that an event was accepted but not answered. It outlasts a flow's longest wait.
	acceptedTTL = join.MaxWithin + claimcheck.NoteTTL
)

// Notes implements Store by saving each answer as a note (a small object in the payload store).
type Notes struct {
	Codec *payload.Codec // Codec.Claims must be set

	lostAt atomic.Pointer[time.Time] // when storing an answer last failed; reset to nil on success
	lost   atomic.Uint64
	calls  *Calls // woken when an answer is stored; set by New, and may be nil

	behindAt atomic.Pointer[time.Time] // when the store was last known to lack answers because of an outage
}

// answerNote is the stored form of an Answer. Header and Data hold the reply event, encoded as a record of the channel named in Log.
type answerNote struct {
	Failure *Failure    `json:"failure,omitempty"`
	Log     string      `json:"log,omitempty"`
	Header  [][2][]byte `json:"header,omitempty"` // bytes, because values need not be valid UTF-8
	Data    []byte      `json:"data,omitempty"`
	// Follows is set if the client posted a duplicate event. It is the caller ID under which the original event's answer is stored.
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

// Put stores an answer, retrying while the store is unavailable or full. An error other than cancellation means that the answer is lost.
// The bool is true if it is the first answer lost in this outage.
func (s *Notes) Put(ctx context.Context, o *Owed) (first bool, _ error) {
	limited, cancel := context.WithTimeout(ctx, putTimeout)
	defer cancel()
	err := s.put(limited, o)
	// Retry during a store outage. Once one answer has timed out, later answers fail fast, so that a long outage does not stall the flows.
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

// failing reports whether the payload store is probably still down, because we recently gave up on storing an answer.
func (s *Notes) failing() bool { return isRecent(s.lostAt.Load()) }

func isRecent(t *time.Time) bool { return t != nil && time.Since(*t) < putTimeout }

// TryPut tries once to store an answer, and reports whether it succeeded. It does not try if the store is probably still down.
func (s *Notes) TryPut(ctx context.Context, o *Owed) bool {
	return !s.failing() && s.PutOnce(ctx, o) == nil
}

// PutOnce tries once to store an answer. Unlike Put, it does not add a failure to the count of lost answers.
func (s *Notes) PutOnce(ctx context.Context, o *Owed) error {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	return s.put(ctx, o)
}

func (s *Notes) put(ctx context.Context, o *Owed) (err error) {
	note := answerNote{Failure: o.Answer.Failure}
	if note.Failure != nil { // never overwrite a success: after a crash, a completed event may run again and fail
		if a, err := s.Answer(ctx, o.Caller); err == nil && a.Failure == nil || errors.Is(err, event.ErrPayloadUnavailable) {
			return err
		}
	}
	if o.Answer.Event != nil {
		e, err := s.Codec.Claims.Rehome(ctx, o.Channel, flow.Context{}.On(o.Answer.Event), nil)
		if err != nil {
			return err
		}
		o.Answer.Event = e // so that a retry does not store the payload again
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

// answered deletes the "accepted" marker of an event that now has its answer. Errors are ignored. At worst the marker outlives the answer,
// and a late client is told "no answer yet" instead of "no such event".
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
	if _, err := s.note(ctx, c, ""); err == nil { // already answered, so delete the "accepted" object just written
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
	case failed != nil: // do not report ErrUnknown for a failed read: c may redirect to an accepted event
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

// Reopen resets a caller's failed answer to "no answer yet", because the event is about to run again. It returns the removed
// failure, or nil.
func (s *Notes) Reopen(ctx context.Context, c flow.Caller) *Failure {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	note, owner, err := s.answerNote(ctx, c)
	if err != nil || owner != c || note.Failure == nil || note.Failure.Cancelled {
		return nil
	}
	room := s.Codec.Claims.Room()
	if room.PutLastingNote(ctx, c.Namespace, c.ID+acceptedSuffix, nil, acceptedTTL) != nil {
		return nil // cannot mark the event as pending, so keep the failure; otherwise the client would get a 404
	}
	_ = room.DeleteNote(ctx, c.Namespace, c.ID) // on error, the failure remains visible until the new answer replaces it
	return note.Failure
}
