package engine_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/records"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/claimcheck"
)

func TestAnswers_OutlastAnOutageOfThePayloadStoreAndARestart(t *testing.T) {
	for want, step := range map[string]func(*egress.Request) egress.Result{
		"good": FreshReply("good"),
		"none": Accept,
		"400":  Status(http.StatusBadRequest, ""),
	} {
		Bubble(t, want, func(t *testing.T) {
			const window, events = 4, 10
			w := NewPayloadWorld(t, func(c *channel.Config) { c.Window = window })
			defer w.Stop()
			w.Step("http://s0", step)
			w.Apply(Sequence(1, channel.Always, nil)...)
			w.Blobs.Down(claimcheck.ErrUnavailable)
			var answers []func() string
			for i := range events {
				answers = append(answers, w.Ask(NewEvent(fmt.Sprint(i))))
			}
			w.Sleep(10 * time.Minute)
			w.WantCalls("http://s0", events)
			w.Stop()
			w.Start(func(c *channel.Config) { c.Claims = w.Claims })
			w.Apply(Sequence(1, channel.Always, nil)...)
			w.Sleep(10 * time.Minute)
			w.Blobs.Down(nil)
			for i, answer := range answers {
				if got := answer(); !strings.Contains(got, want) {
					t.Errorf("answer %d is %q", i, got)
				}
			}
			w.WantCalls("http://s0", events)
			if left, err := w.Backend.Lag(t.Context(), backend.SideLog("ns/c0", "u0", engine.PendingAnswersPurpose), "u0"); err != nil || left.Records != 0 {
				t.Errorf("%d pending answers are left: %v", left.Records, err)
			}
		})
	}
}

func TestAnswers_LeaveAStepThatIsRemovedDuringAnOutage(t *testing.T) {
	Bubble(t, "", func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		w.Step("http://s0", FreshReply("first"))
		w.Step("http://s1", FreshReply("last"))
		steps := func(n int) []*channel.Channel { return AsSequence("flow", Sequence(n, channel.Never, nil)) }
		w.Apply(steps(2)...)
		w.Blobs.Down(claimcheck.ErrUnavailable)
		answer := w.Ask(NewEvent("1"))
		w.Sleep(2 * time.Minute)
		removed := steps(2)[1]
		removed.Draining = true
		w.Apply(steps(1)[0], removed)
		w.Sleep(time.Minute)
		w.Apply(steps(1)...)
		w.Blobs.Down(nil)
		if got := answer(); got != "last" {
			t.Errorf("the answer is %q", got)
		}
	})
}

func TestAnswers_LargeOnesOutlastAnOutage(t *testing.T) {
	Bubble(t, "", func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		w.World.Step("http://s0", Reply(func(*event.Event) *event.Event {
			e := NewEvent("large")
			e.Data = make([]byte, w.Claims.Threshold()+1)
			return e
		}))
		w.Apply(Sequence(1, channel.Always, nil)...)
		w.Blobs.Down(claimcheck.ErrUnavailable)
		answer := w.Ask(NewEvent("1"))
		w.Sleep(time.Hour)
		w.Blobs.Down(nil)
		if got := answer(); got != "large" {
			t.Errorf("the answer is %q", got)
		}
		w.WantCalls("http://s0", 1)
	})
}

func TestAnswers_AreStoredBeforeTheEventsOfTheirDeletedFlowAreDropped(t *testing.T) {
	Bubble(t, "", func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		w.Step("http://s0", FreshReply("good"))
		w.Apply(Sequence(1, channel.Always, nil)...)
		w.Blobs.Down(claimcheck.ErrUnavailable)
		answer := w.Ask(NewEvent("1"))
		w.Sleep(2 * time.Minute)
		w.Apply()
		w.Sleep(time.Minute)
		w.Blobs.Down(nil)
		Check(w.Dispatcher.DropNotice().Tell(t.Context(), records.Group{Log: "ns/c0", Name: "u0"}, "seq-0"))
		if got := answer(); got != "good" {
			t.Errorf("the answer is %q", got)
		}
	})
}
