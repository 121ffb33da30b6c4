package callers

import (
	"context"
	"encoding/json"
	"errors"

	"github.com/sidestep-dev/sidestep/channel/flow"
)

// Forget erases c's stored answer and returns it, or nil if there was none. It stores an "erased" failure in its place, because a
// client that posts the same event again would otherwise wait forever.
func (s *Notes) Forget(ctx context.Context, c flow.Caller) (*Answer, error) {
	answer, err := s.Answer(ctx, c)
	switch {
	case errors.Is(err, ErrUnknown), answer.Failure != nil && answer.Failure.Erased:
		return nil, nil
	case err != nil:
		return nil, err
	}
	text, err := json.Marshal(&answerNote{Failure: &Failure{Reason: "its answer was erased", Erased: true}})
	if err != nil {
		return nil, err
	}
	room := s.Codec.Claims.Room()
	// Overwriting alone would leave copies of the answer in previously configured payload stores. Deleting removes those too.
	if err := room.DeleteNote(ctx, c.Namespace, c.ID); err != nil {
		return nil, err
	}
	return &answer, room.PutNote(ctx, c.Namespace, c.ID, text)
}
