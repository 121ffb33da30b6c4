package channel_test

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
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/claimcheck"
)

func TestAnswers_OutlastAnOutageOfThePayloadStoreAndARestart(t *testing.T) {
	for want, step := range map[string]func(*egress.Request) egress.Result{
		"good": anew("good"),
		"none": accept,
		"400":  status(http.StatusBadRequest, ""),
	} {
		bubble(t, want, func(t *testing.T) {
			const window, events = 4, 10
			w := newPayloadWorld(t, func(c *channel.Config) { c.Window = window })
			defer w.stop()
			w.step("http://s0", step)
			w.apply(sequence(1, channel.Always, nil)...)
			w.vault.Down(claimcheck.ErrUnavailable)
			var answers []func() string
			for i := range events {
				answers = append(answers, w.ask(ev(fmt.Sprint(i))))
			}
			w.sleep(10 * time.Minute)
			w.wantCalls("http://s0", events)
			w.stop()
			w.start(func(c *channel.Config) { c.Claims = w.claims })
			w.apply(sequence(1, channel.Always, nil)...)
			w.sleep(10 * time.Minute)
			w.vault.Down(nil)
			for i, answer := range answers {
				if got := answer(); !strings.Contains(got, want) {
					t.Errorf("answer %d is %q", i, got)
				}
			}
			w.wantCalls("http://s0", events)
			if left, err := w.backend.Lag(t.Context(), backend.SideLog("ns/c0", "u0", engine.PendingAnswersPurpose), "u0"); err != nil || left.Records != 0 {
				t.Errorf("%d pending answers are left: %v", left.Records, err)
			}
		})
	}
}

func TestAnswers_LeaveAStepThatIsRemovedDuringAnOutage(t *testing.T) {
	bubble(t, "", func(t *testing.T) {
		w := newPayloadWorld(t)
		defer w.stop()
		w.step("http://s0", anew("first"))
		w.step("http://s1", anew("last"))
		steps := func(n int) []*channel.Channel { return asSequence("flow", sequence(n, channel.Never, nil)) }
		w.apply(steps(2)...)
		w.vault.Down(claimcheck.ErrUnavailable)
		answer := w.ask(ev("1"))
		w.sleep(2 * time.Minute)
		removed := steps(2)[1]
		removed.Draining = true
		w.apply(steps(1)[0], removed)
		w.sleep(time.Minute)
		w.apply(steps(1)...)
		w.vault.Down(nil)
		if got := answer(); got != "last" {
			t.Errorf("the answer is %q", got)
		}
	})
}

func TestAnswers_LargeOnesOutlastAnOutage(t *testing.T) {
	bubble(t, "", func(t *testing.T) {
		w := newPayloadWorld(t)
		defer w.stop()
		w.world.step("http://s0", reply(func(*event.Event) *event.Event {
			e := ev("large")
			e.Data = make([]byte, w.claims.Threshold()+1)
			return e
		}))
		w.apply(sequence(1, channel.Always, nil)...)
		w.vault.Down(claimcheck.ErrUnavailable)
		answer := w.ask(ev("1"))
		w.sleep(time.Hour)
		w.vault.Down(nil)
		if got := answer(); got != "large" {
			t.Errorf("the answer is %q", got)
		}
		w.wantCalls("http://s0", 1)
	})
}

func TestAnswers_AreStoredBeforeTheEventsOfTheirDeletedFlowAreDropped(t *testing.T) {
	bubble(t, "", func(t *testing.T) {
		w := newPayloadWorld(t)
		defer w.stop()
		w.step("http://s0", anew("good"))
		w.apply(sequence(1, channel.Always, nil)...)
		w.vault.Down(claimcheck.ErrUnavailable)
		answer := w.ask(ev("1"))
		w.sleep(2 * time.Minute)
		w.apply()
		w.sleep(time.Minute)
		w.vault.Down(nil)
		check(w.d.DropNotice().Tell(t.Context(), records.Group{Log: "ns/c0", Name: "u0"}, "seq-0"))
		if got := answer(); got != "good" {
			t.Errorf("the answer is %q", got)
		}
	})
}
