package callers

import (
	"context"
	"encoding/json"
	"errors"
	"time"

	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/claimcheck"
)

// Follow makes a client that posted a duplicate event get the original event's answer. Pass the original's caller and acceptance time. Use
// the returned Call from then on; on error it is c.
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
	// Let this request store the "accepted" marker, in case the original request has not done so yet. But not for an old event: its answer
	// may have expired, and the marker would make clients wait for it in vain.
	next.noted = time.Since(accepted) > claimcheck.NoteTTL
	return next, nil
}

// follow stores a redirect, so that caller c gets the answer of the other given caller.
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
