package waits_test

import (
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend/records"
	"github.com/sidestep-dev/sidestep/channel/callers"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
	"github.com/sidestep-dev/sidestep/channel/join"
)

func tryOpen(w *PayloadWorld, link string) (*channel.Link, error) {
	return w.Dispatcher.OpenLink(w.World.T.Context(), strings.TrimPrefix(link, LinkBase))
}

// On Kubernetes, a flow that is deleted and applied again gets new UIDs. Like the controller, the test moves the records to the
// new UIDs.
func TestWaits_LinksAndWaitsReturnWithAFlowThatWasDeleted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		w.Step("http://w", Accept)
		w.Step("http://z", Accept)
		w.Apply(Lettered("wz")...)
		w.Publish("c0", NewEvent("answered"))
		w.Sleep(time.Second)
		w.Publish("c0", NewEvent("forgotten"))
		link := w.Links("http://w")[0]
		held := Lettered("w")[0]
		held.Name, held.Subscriptions[0].Paused = "held", true
		w.Apply(held)
		move := func(m records.Move) {
			if err := m.Run(t.Context(), w.Backend); err != nil {
				t.Fatal(err)
			}
		}
		move(records.Move{From: records.Group{Log: "ns/c0", Name: "u0"}, To: records.Group{Log: "ns/held", Name: "u0"}})
		if err := w.Backend.DeleteGroup(t.Context(), "ns/c0", "u0"); err != nil {
			t.Fatal(err)
		}
		if _, err := tryOpen(w, link); err == nil || errors.Is(err, channel.ErrLinkGone) {
			t.Errorf("while the flow is away its link gives %v", err)
		}
		again := Lettered("wz")
		again[0].Subscriptions[0].UID = "new"
		w.Apply(again...)
		w.Publish("c0", NewEvent("new")) // make the new flow open its journal before the old waits are moved into it
		w.Sleep(10 * time.Second)
		move(records.Move{From: records.Group{Log: "ns/held", Name: "u0"}, To: records.Group{Log: "ns/c0", Name: "new"}, Purpose: channel.HeldPurpose})
		w.Sleep(time.Minute)
		if j := w.Dispatcher.Joins(EveryStep); len(j) != 1 || j[0].Keys != 3 {
			t.Errorf("want three waits, got %+v", j)
		}
		w.Answer(link, NewEvent("late"))
		w.WantAt("http://z", "late[]")
	})
}

func TestWaits_DeleteThePayloadsOfFinishedParts(t *testing.T) {
	large := func(w *PayloadWorld, owner string, e *event.Event) *event.Event {
		e.Data, e.Payload = nil, w.Payload(owner, RandomBytes(e.ID[0], 10*Threshold))
		return e
	}
	Bubble(t, "a Trigger", func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		w.Step("http://reply", Keeping(new([][]byte)))
		w.Apply(JoiningTrigger(join.Spec{Within: time.Hour})...)
		w.Publish("broker", large(w, "ns/broker", OfOrder("1", "paid", "7")))
		w.Sleep(10 * time.Minute)
		w.WantObjects(1, "while the part waits")
		w.Publish("broker", large(w, "ns/broker", OfOrder("2", "packed", "7")))
		w.Sleep(Discarded)
		w.WantObjects(0, "after the join")
	})
	for name, c := range map[string]struct {
		next func(*egress.Request) egress.Result
		left int
	}{"a late answer": {Accept, 0}, "a late answer whose next step fails": {Status(400, "no"), 1}} {
		Bubble(t, name, func(t *testing.T) {
			w := NewPayloadWorld(t)
			defer w.Stop()
			w.Step("http://w", Accept)
			w.Step("http://z", c.next)
			w.Apply(Lettered("wz")...)
			w.Publish("c0", large(w, "ns/c0", NewEvent("1")))
			link := w.Links("http://w")[0]
			w.Answer(link, large(w, "ns/c0", NewEvent("2")))
			w.Answer(link, large(w, "ns/c0", NewEvent("3")))
			w.Sleep(2 * Discarded)
			w.WantObjects(c.left, "after the answer")
		})
	}
}

// afterDays lets days pass and sweeps the payload store. The process is stopped meanwhile, as simulating its timers would be slow.
func afterDays(w *PayloadWorld, days time.Duration, table []*channel.Channel) {
	w.Stop()
	w.Sleep(days * 24 * time.Hour)
	w.Sweep(table...)
	w.Start(func(c *channel.Config) { c.Claims = w.Claims })
	w.Apply(table...)
	w.Sleep(time.Second)
}

func TestWaits_ACallersAnswerStaysPendingAsLongAsItsRunWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, c := LateWorld(t, func(c []*channel.Channel) { c[1].Subscriptions[0].AnswersWithin = 7 * 24 * time.Hour })
		defer func() { w.Stop() }()
		call := w.Dispatcher.Calls().Expect(callers.Of("ns", "1"))
		answer := w.Ask(NewEvent("1"))
		call.Accepted(t.Context())
		call.Close()
		link := w.Links("http://s1")[0]
		afterDays(w, 3, c)
		if got := answer(); got != callers.ErrPending.Error() {
			t.Errorf("after three days the caller has %q", got)
		}
		w.Answer(link, NewEvent("late"))
		if got := answer(); got != "end" {
			t.Errorf("after the answer the caller has %q", got)
		}
		afterDays(w, 2, c)
		if got := answer(); got != callers.ErrUnknown.Error() {
			t.Errorf("after the answer has expired the caller has %q", got)
		}
		for o := range w.Blobs.List(t.Context(), "") {
			if !strings.Contains(o.Name, "/joined-") { // only the new process's own record of finished joins may remain
				t.Errorf("%s is left", o.Name)
			}
		}
	})
}

func TestWaits_TheCountIsUnknownUntilTheJournalIsRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, c := LateWorld(t)
		defer func() { w.Stop() }()
		w.Publish("c0", NewEvent("1"))
		w.Sleep(time.Minute)
		w.Stop()
		w.Start(func(c *channel.Config) { c.Claims = w.Claims })
		w.Sleep(time.Millisecond)
		w.Apply(c...)
		j := w.Dispatcher.Joins(EveryStep)[0]
		if !j.Unknown {
			t.Errorf("right after the start: %+v", j)
		}
		if j.Refresh(t.Context()); j.Unknown || j.Keys != 1 {
			t.Errorf("when asked: %+v", j)
		}
	})
}
