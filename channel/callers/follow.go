package callers

import (
	"context"
	"encoding/json"
	"errors"
	"time"

	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/claimcheck"
)

// Follow handles a duplicate event: its client gets the answer to the original event. Pass the original's caller and the time when it was
// accepted. Use the returned Call instead of c from then on. On error, Follow returns c itself.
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
	// The original request may not have stored its "event accepted" marker yet, so this request may store it too. But treat an old event as
	// already marked: its answer may have expired, and a new marker would make clients wait for it in vain.
	next.noted = time.Since(accepted) > claimcheck.NoteTTL
	return next, nil
}

// follow is called when client c has posted a duplicate event. In place of an answer for c, it stores a redirect to the answer of the
// original event.
func (s *Notes) follow(ctx context.Context, c, first flow.Caller) error {
	text, err := json.Marshal(&answerNote{Follows: first.ID})
	if err != nil {
		return err
	}
	return s.Codec.Claims.Room().PutLastingNote(ctx, c.Namespace, c.ID, text, acceptedTTL)
}

// answerNote reads the stored answer for client c. If c posted a duplicate event, it returns the answer and the Caller of the original
// event.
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
