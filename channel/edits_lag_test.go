package channel_test

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/testing/testlog"
)

// Another dispatcher has got the edit a moment sooner, and has stored an event for the step that it adds.
func TestAnEventForANewStepWaitsForTheEditToArrive(t *testing.T) {
	for name, arrives := range map[string]bool{"it arrives": true, "it was undone": false} {
		bubble(t, name, func(t *testing.T) {
			var log testlog.Buffer
			w := newWorld(t, func(c *channel.Config) { c.Logger = log.Logger() })
			defer w.stop()
			for _, letter := range []string{"a", "x", "b"} {
				w.step("http://"+letter, passOn(0))
			}
			w.apply(steps("ab", egress.Policy{})...)
			r := event.ToRecord(ev("1"))
			r.Header = flow.StepsAt("http://a", "http://x", "http://b").AppendTo(r.Header)
			if err := w.backend.Publish(t.Context(), "ns/c1", &r); err != nil {
				t.Fatal(err)
			}
			if time.Sleep(9 * time.Second); arrives {
				w.apply(steps("axb", egress.Policy{})...)
			}
			time.Sleep(time.Minute)
			if strings.Contains(log.String(), "this process has not read") == arrives {
				t.Errorf("want a warning only if the edit does not arrive; the log has %q", log.String())
			}
			x, b := len(w.called("http://x")), len(w.called("http://b"))
			if letters := len(w.letters(channel.DeadLetterQuery{})); (x == 1) != arrives || x > 1 || b != 1 || letters > 0 {
				t.Errorf("the new step has %d calls, the next one %d, and there are %d dead letters", x, b, letters)
			}
		})
	}
}

// The task has held its table since before the edit, in which the outer step's subscription goes to another step.
func TestAFlowThatReturnsDuringAnEditDoesNotGetItsOwnAnswer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newPayloadWorld(t)
		defer w.stop()
		for _, letter := range []string{"v", "x", "z", "inner"} {
			w.step("http://"+letter, anew(letter))
		}
		w.world.step("http://reply", after(time.Minute, accept))
		withReply := func(letters string) []*channel.Channel {
			table := lettered(letters)
			table[len(letters)].Subscriptions[0].Reply = &channel.Destination{Target: egress.Target{URL: "http://reply"}}
			return table
		}
		w.apply(withReply("xnz")...)
		w.publish("c0", ev("1"))
		w.sleep(time.Second)
		w.apply(withReply("vxnz")...)
		w.sleep(time.Hour)
		w.wantAt("http://inner", "x[]")
		w.wantAt("http://z", "inner[]")
	})
}

// Another process has the branches in another order. If both moved the event to their own position, neither would call the step.
func TestABranchIsCalledInPlaceForAnEventOfAnUnknownVersion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newPayloadWorld(t)
		defer w.stop()
		w.step("http://a", accept)
		w.step("http://b", accept)
		table := letteredJoin("ab")
		for _, c := range table {
			c.Join = nil
		}
		w.apply(table...)
		r := event.ToRecord(ev("1"))
		r.Header = flow.StepsAt("http://b", "http://a").AppendTo(r.Header)
		if err := w.backend.Publish(t.Context(), table[1].LogName(), &r); err != nil {
			t.Fatal(err)
		}
		w.sleep(time.Minute)
		if a, b := len(w.called("http://a")), len(w.called("http://b")); a != 0 || b != 1 || slices.Contains(w.endings(), channel.SetAside) {
			t.Errorf("a has %d calls and b %d, and the endings are %v; want one call of b, without a move", a, b, w.endings())
		}
	})
}
