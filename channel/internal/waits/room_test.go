package waits

import (
	"errors"
	"net/http"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/records"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/channel/internal/enginetest"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
)

// fakeTask is a task of a process that leads no join.
type fakeTask struct {
	*enginetest.Task
	unused
	parts *engine.Parts
}

// unused has the methods that only the holder of a lease needs.
type unused struct{ Task }

func (t fakeTask) RecordFor(s *flow.Step, e *event.Event, headers ...backend.Header) (backend.Record, *event.Event, error) {
	rec, err := t.parts.Codec.Encode(t.Context(), s.Channel, e, headers...)
	return rec, e, err
}

type noCancellations struct{ Runs }

func (noCancellations) CancelledWaits() map[string]bool { return nil }

func TestAPromisedEventAndItsFirstAnswerMeetInTheInboxUnderOneKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		parts, s := enginetest.Parts(t, &flow.Subscription{Subscriber: &egress.Target{URL: "http://s"}, AnswersWithin: time.Hour})
		room, task := &Room{Parts: parts, Runs: noCancellations{}}, fakeTask{Task: enginetest.NewTask(t, parts, s, "1"), parts: parts}
		offered, err := room.OfferLink(task, s)
		if err != nil {
			t.Fatal(err)
		}
		req := &egress.Request{Target: s.Subscriber, Event: task.State.Event}
		offered.Attach(req)
		task.State.Detour = offered.Promised(&egress.Result{Status: http.StatusAccepted, Fields: []string{"", "yes, no"}}).Detour
		if o := room.Detour(task, nil, s); o != engine.EndAs(flow.Replied) {
			t.Fatalf("the task goes on with %+v", o)
		}

		link, err := room.OpenLink(t.Context(), strings.TrimPrefix(req.Event.Get(LinkAttribute), "http://dispatcher"))
		if err != nil || !slices.Equal(link.Choices(), []string{"yes", "no"}) {
			t.Fatalf("the link is %+v, %v", link, err)
		}
		for _, want := range []error{nil, ErrLinkAnswered} {
			if err := room.TryAnswer(t.Context(), link, link.Choice("yes")); !errors.Is(err, want) {
				t.Errorf("an answer gets %v, want %v", err, want)
			}
		}
		var stored []join.Part
		for rec, err := range records.All(t.Context(), parts.Backend, sidelog.Name(s, sidelog.JoinInbox), backend.Position{}) {
			if err != nil {
				t.Fatal(err)
			}
			p, _ := join.PartOf(&rec.Record)
			stored = append(stored, p)
		}
		if len(stored) != 2 || !stored[0].AwaitsAnswer() || !stored[1].IsAnswer() || stored[0].Key != stored[1].Key {
			t.Errorf("the inbox has %+v", stored)
		}
	})
}
