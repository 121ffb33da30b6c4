package engine_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/faultbackend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
)

func TestRedrive_ResumesAtTheFailedStep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewWorld(t)
		defer w.Stop()
		w.Step("http://s0", PassOn(0))
		w.Step("http://s1", Status(500, "no"))
		w.Step("http://sibling", Accept)
		table := Sequence(2, channel.Always, func(_ int, s *channel.Subscription) { s.Policy.Retry = 1 })
		table[1].Subscriptions = append(table[1].Subscriptions, &channel.Subscription{
			UID: "sibling", Namespace: "ns", Name: "sibling", Subscriber: &egress.Target{URL: "http://sibling"},
		})
		w.Apply(table...)
		for i := range 10 {
			w.Publish("c0", NewEvent(fmt.Sprint(i)).With(event.Attribute{Name: "mine", Value: "x"}))
		}
		time.Sleep(time.Hour)
		if p := w.Redrive(channel.LetterChoice{}, 0); p != (channel.LetterProgress{Of: 10, Looked: 10, Done: 10}) {
			t.Errorf("ended with %+v", p)
		}
		time.Sleep(time.Hour)
		if n := len(w.Called("http://s1")); n != 40 {
			t.Errorf("the step was called %d times, want twice with each of 10 events, and twice again", n)
		}
		if n := len(w.Letters(channel.DeadLetterQuery{})); n != 10 {
			t.Errorf("%d dead letters after all have failed again, want 10", n)
		}
		w.Step("http://s1", Accept)
		w.Redrive(channel.LetterChoice{}, 0)
		time.Sleep(time.Minute)
		calls := w.Called("http://s1")
		if len(calls) != 50 {
			t.Fatalf("the step was called %d times, want 10 more", len(calls))
		}
		if e := calls[49].Event; e.Type != "t>0" || len(e.Attributes) != 1 || e.Get("mine") != "x" || string(e.Data) != "data of "+e.ID {
			t.Errorf("it got %+v", e)
		}
		if n := len(w.Letters(channel.DeadLetterQuery{})); n != 0 {
			t.Errorf("%d dead letters are left", n)
		}
		if n := len(w.Called("http://sibling")) + len(w.Called("http://s0")); n != 20 {
			t.Errorf("the other steps were called %d times, want once with each event", n)
		}
		if left := w.Backlog("c1", "u1"); left != (channel.Backlog{}) {
			t.Errorf("left are %+v", left)
		}
	})
}

func TestRedrive_AnAnswerThatCouldNotBeDeliveredIsSentAgainWithoutTheStep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewWorld(t)
		defer w.Stop()
		w.Step("http://s0", PassOn(0))
		w.Step("http://reply", Status(400, "no"))
		w.Apply(Sequence(1, channel.Never, func(_ int, s *channel.Subscription) {
			s.Reply = &channel.Destination{Target: egress.Target{URL: "http://reply"}}
		})...)
		w.Publish("c0", NewEvent("1"))
		time.Sleep(time.Minute)
		all, err := w.Dispatcher.Letters(t.Context(), channel.LetterChoice{})
		if err != nil || len(all) != 1 {
			t.Fatalf("kept are %+v, %v", all, err)
		}
		if l := all[0]; !l.Answered || l.Destination != "http://reply" || l.Event.Type != "t" || string(l.Event.Data) != "data of 1" {
			t.Errorf("kept is %+v with %+v", l, l.Event)
		}
		for _, answer := range []func(*egress.Request) egress.Result{Status(400, "no"), Accept} {
			w.Step("http://reply", answer)
			if p := w.Redrive(channel.LetterChoice{}, 0); p.Done != 1 {
				t.Errorf("ended with %+v", p)
			}
			time.Sleep(time.Minute)
		}
		replies := w.Called("http://reply")
		if n := len(w.Called("http://s0")); n != 1 || len(replies) != 3 {
			t.Fatalf("the step was called %d times, and the reply address %d times", n, len(replies))
		}
		if e := replies[2].Event; e.Type != "t>0" || len(e.Attributes) != 0 || string(e.Data) != "data of 1" {
			t.Errorf("the reply address got %+v", e)
		}
		if n := len(w.Letters(channel.DeadLetterQuery{})); n != 0 {
			t.Errorf("%d dead letters are left", n)
		}
	})
}

func TestRedrive_OnlyTheDeadLettersChosenAreTouched(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewWorld(t)
		defer w.Stop()
		w.Step("http://s0", Status(400, ""))
		table := Sequence(1, channel.Never, nil)
		table[0].Ordered = true
		w.Apply(table...)
		for i := range 1000 {
			w.Publish("c0", NewEvent(fmt.Sprint(i)).With(event.Attribute{Name: "partitionkey", Value: "k"}))
		}
		time.Sleep(time.Minute)
		w.Step("http://s0", Accept)
		odd := channel.LetterChoice{Fits: func(l *channel.Letter) bool { return strings.ContainsAny(l.ID[len(l.ID)-1:], "13579") }}
		if p := w.Redrive(odd, 0); p != (channel.LetterProgress{Of: 1000, Looked: 1000, Done: 500, OrderLost: true}) {
			t.Errorf("ended with %+v", p)
		}
		if p := w.Redrive(channel.LetterChoice{Limit: 7}, 0); p.Done != 7 || p.Of != 500 {
			t.Errorf("ended with %+v", p)
		}
		var last channel.LetterProgress
		even := channel.LetterChoice{Fits: func(l *channel.Letter) bool { return strings.HasSuffix(l.ID, "2") }}
		if err := w.Dispatcher.DropLetters(t.Context(), even, func(p channel.LetterProgress) { last = p }); err != nil || last.Done < 90 || last.OrderLost {
			t.Errorf("ended with %+v, %v", last, err)
		}
		time.Sleep(time.Minute)
		if n := len(w.Called("http://s0")); n != 1507 {
			t.Errorf("the step was called %d times, want 1507", n)
		}
		left := w.Letters(channel.DeadLetterQuery{Limit: 1000})
		if len(left) != 493-int(last.Done) {
			t.Errorf("%d are left", len(left))
		}
		for _, l := range left {
			if strings.ContainsAny(l.ID[len(l.ID)-1:], "123579") {
				t.Errorf("%s is left", l.ID)
			}
		}
		other := channel.LetterChoice{Of: func(log string, s *channel.Subscription) bool { return log != "ns/c0" || s.Name != "seq-0" }}
		if p := w.Redrive(other, 0); p != (channel.LetterProgress{}) {
			t.Errorf("others: %+v", p)
		}
	})
}

// Dead letters that cannot be redriven stay stored, and the redrive still visits every one.
func TestRedrive_LettersThatCannotBeSentAgainBlockNoOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewWorld(t)
		defer w.Stop()
		w.Step("http://s0", Status(400, ""))
		w.Apply(Sequence(1, channel.Never, nil)...)
		for i := range 600 {
			w.Publish("c0", NewEvent(fmt.Sprint(i)))
		}
		time.Sleep(time.Minute)
		gone := Sequence(1, channel.Never, nil)
		gone[0].Subscriptions = nil
		w.Apply(gone...)
		p := w.Redrive(channel.LetterChoice{}, 0)
		if p.Looked != 600 || p.Failed != 600 || p.Done != 0 || p.Why == nil {
			t.Errorf("ended with %+v", p)
		}
		if n := len(w.Letters(channel.DeadLetterQuery{Limit: 1000})); n != 600 {
			t.Errorf("%d are left, want 600", n)
		}
	})
}

// A redrive stops reading at the last dead letter that was selected, so the later ones stay available to other readers.
func TestRedrive_OneDeadLetterIsSentAgainWithoutReceivingAll(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var received atomic.Int64
		w := NewWorld(t, func(c *channel.Config) {
			c.Backend = faultbackend.New(c.Backend, func(c faultbackend.Call) faultbackend.Fault {
				if c.Op == faultbackend.Receive && strings.HasSuffix(c.Log, "/dead-letters") {
					received.Add(1)
				}
				return faultbackend.Fault{}
			})
		})
		defer w.Stop()
		w.Step("http://s0", Status(400, ""))
		w.Apply(Sequence(1, channel.Never, nil)...)
		for i := range 1000 {
			w.Publish("c0", NewEvent(fmt.Sprint(i)))
		}
		time.Sleep(time.Minute)
		w.Step("http://s0", Accept)
		id := w.Letters(channel.DeadLetterQuery{Limit: 10})[9].ID
		for done := range int64(2) { // the second round no longer finds the dead letter
			received.Store(0)
			p := w.Redrive(channel.LetterChoice{Fits: func(l *channel.Letter) bool { return l.ID == id }}, 0)
			if want := (channel.LetterProgress{Of: 999 + 1 - done, Looked: 999 + 1 - done, Done: 1 - done}); p != want {
				t.Errorf("ended with %+v, want %+v", p, want)
			}
			if n := received.Load(); n > 10*(1-done) {
				t.Errorf("%d dead letters were received, want %d", n, 10*(1-done))
			}
		}
	})
}

func TestRedrive_ObeysItsRateAndCanBeStopped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewWorld(t, func(c *channel.Config) { c.Backend = withoutBrowser{c.Backend.(backend.SideKeeper)} })
		defer w.Stop()
		w.Step("http://s0", Status(400, ""))
		w.Apply(Sequence(1, channel.Never, nil)...)
		for i := range 1000 {
			w.Publish("c0", NewEvent(fmt.Sprint(i)))
		}
		time.Sleep(time.Minute)
		w.Step("http://s0", Accept)
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		var last channel.LetterProgress
		err := w.Dispatcher.Redrive(ctx, channel.LetterChoice{}, 20, func(p channel.LetterProgress) { last = p })
		if !errors.Is(err, context.DeadlineExceeded) || last.Done < 195 || last.Done > 205 {
			t.Errorf("after 10 s at 20 a second: %+v, %v", last, err)
		}
		time.Sleep(time.Minute)
		if n := len(w.Letters(channel.DeadLetterQuery{Limit: 1000})); n != 1000-int(last.Done) {
			t.Errorf("%d are left, after %d were sent", n, last.Done)
		}
		if n := len(w.Called("http://s0")) - 1000; n != int(last.Done) {
			t.Errorf("%d arrived, after %d were sent", n, last.Done)
		}
		// On a backend that cannot browse, a listing during a redrive fails with advice to retry, rather than returning a partial list.
		go func() {
			_ = w.Dispatcher.Redrive(t.Context(), channel.LetterChoice{}, 1, func(channel.LetterProgress) {})
		}()
		time.Sleep(time.Second)
		if _, err := w.Dispatcher.Letters(t.Context(), channel.LetterChoice{}); err == nil || !strings.Contains(err.Error(), "ask again") {
			t.Errorf("listing meanwhile: %v", err)
		}
	})
}
