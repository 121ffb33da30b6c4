package callers

import (
	"context"
	"encoding/json"
	"errors"
	"time"

	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/claimcheck"
)

// Follow is for a client that posted a duplicate event. Given the original event's caller and acceptance time, it makes c share
// that caller's answer. It returns the Call to use from now on, which is c itself on error.
func (c *Call) Follow(ctx context.Context, first flow.Caller, accepted time.Time) (*Call, error) {
	if first.ID == c.caller.ID {
		return c, nil
	}
	notes, ok := c.of.store.(*Notes)
	if !ok {
		return c, errors.ErrUnsupported
	}
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	if err := notes.follow(ctx, c.caller, first); err != nil {
		return c, err
	}
	c.Close()
	next := c.of.Resume(first)
	// The original request may not have stored its "accepted" marker yet, so let this request store it too. Skip that if the event is
	// older than NoteTTL: its answer may have expired, and a new marker would tell clients to keep waiting for it.
	next.noted = time.Since(accepted) > claimcheck.NoteTTL
	return next, nil
}

// follow stores a redirect from c's answer to first's answer.
func (s *Notes) follow(ctx context.Context, c, first flow.Caller) error {
	text, err := json.Marshal(&answerNote{Follows: first.ID})
	if err != nil {
		return err
	}
	return s.Codec.Claims.Room().PutLastingNote(ctx, c.Namespace, c.ID, text, acceptedTTL)
}

// answerNote reads the stored answer for c, following a redirect. It also returns the caller that owns the answer.
func (s *Notes) answerNote(ctx context.Context, c flow.Caller) (note answerNote, _ flow.Caller, err error) {
	for range 2 { // follow at most one redirect, as a redirect never points to another
		var text []byte
		if text, err = s.note(ctx, c, ""); err != nil {
			return note, c, err
		}
		if note = (answerNote{}); json.Unmarshal(text, &note) != nil {
			return note, c, errors.New("read answer: it is no JSON")
		}
		if note.Follows == "" {
			return note, c, nil
		}
		c.ID = note.Follows
	}
	return note, c, ErrUnknown
}
