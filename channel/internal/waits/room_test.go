package waits

import (
	"context"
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
	"github.com/sidestep-dev/sidestep/channel/payload"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
)

// fakeWriter implements only the TaskWriter methods that a non-leader process uses.
type fakeWriter struct {
	TaskWriter
	codec *payload.Codec
}

func (w fakeWriter) RecordFor(s *flow.Step, e *event.Event, headers ...backend.Header) (backend.Record, *event.Event, error) {
	rec, err := w.codec.Encode(context.Background(), s.Channel, e, headers...)
	return rec, e, err
}

type noCancellations struct{ Runs }

func (noCancellations) CancelledWaits() map[string]bool { return nil }

func TestAPromisedEventAndItsFirstAnswerMeetInTheInboxUnderOneKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		eng, s := enginetest.Idle(t, &flow.Subscription{Subscriber: &egress.Target{URL: "http://s"}, AnswersWithin: time.Hour})
		links := &Links{Claims: eng.Claims, Tables: &eng.Tables, Logger: eng.Warner, AnswerBase: eng.AnswerBase}
		co := New(Deps{
			Backend: eng.Backend, Tables: &eng.Tables, Sides: eng.Sides, Codec: &eng.Codec, Claims: eng.Claims, Nonces: &eng.Nonces,
			Engine: eng, Links: links, Runs: noCancellations{},
		})
		task := enginetest.NewTask(t, eng, s, "1")
		offered, o := links.OfferLink(task, s)
		if o.Verdict != engine.Undecided {
			t.Fatalf("the task goes on with %+v", o)
		}
		req := &egress.Request{Target: s.Subscriber, Event: task.State.Event}
		offered.Attach(req)
		task.State.Detour = offered.Promised(&egress.Result{Status: http.StatusAccepted, Fields: []string{"", "yes, no"}}).Detour
		if o := co.Detour(task, nil, fakeWriter{codec: &eng.Codec}, enginetest.Reporter{}, nil, s); o != engine.EndAs(flow.Replied) {
			t.Fatalf("the task goes on with %+v", o)
		}

		link, err := co.OpenLink(t.Context(), strings.TrimPrefix(req.Event.Get(LinkAttribute), "http://dispatcher"))
		if err != nil || !slices.Equal(link.Choices(), []string{"yes", "no"}) {
			t.Fatalf("the link is %+v, %v", link, err)
		}
		for _, want := range []error{nil, ErrLinkAnswered} {
			if err := co.TryAnswer(t.Context(), link, link.Choice("yes")); !errors.Is(err, want) {
				t.Errorf("an answer gets %v, want %v", err, want)
			}
		}
		var stored []join.Part
		for rec, err := range records.All(t.Context(), eng.Backend, sidelog.Name(s, sidelog.JoinInbox), backend.Position{}) {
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
