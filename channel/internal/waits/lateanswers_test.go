package waits

import (
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/channel/letters"
)

func TestAnEventWithoutRoomToWaitIsNotSaidToHaveTimedOut(t *testing.T) {
	e := &event.Event{ID: "1"}
	w := join.Assemble([]join.Piece{{Part: join.AcceptedPart(join.Key{}, e.ID, time.Now(), time.Hour), Event: e}}, nil)
	res := lateOutcome(nil, w, join.Full, e).Failure.Result
	if letters.CauseOf(&res) != flow.NotJoined || !strings.Contains(res.Err.Error(), "no room") {
		t.Errorf("it fails with %v", res.Err)
	}
}

// Releases with stored format 3 accepted any event that was posted to a link, even one of type ChoiceType.
func TestAStoredAnswerOfTheTypeOfAChoiceMakesNoLargeAttribute(t *testing.T) {
	e, posted := &event.Event{ID: "1"}, &event.Event{Type: ChoiceType, Data: []byte(strings.Repeat("x", 200_000))}
	w := join.Assemble([]join.Piece{
		{Part: join.AcceptedPart(join.Key{}, e.ID, time.Now(), time.Hour), Event: e},
		{Part: join.AnswerPart(join.Key{}, "2", time.Now(), time.Hour), Event: posted},
	}, nil)
	if o := lateOutcome(nil, w, join.Complete, e); o.Verdict != engine.Failed {
		t.Errorf("it goes on with %d bytes in its attribute", len(o.Answer.Get(ChoiceAttribute)))
	}
}
