package engine_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
)

// withoutGroup returns a copy of a table in which channel i has no subscription yet.
func withoutGroup(table []*channel.Channel, i int) []*channel.Channel {
	early := append([]*channel.Channel(nil), table...)
	early[i] = &channel.Channel{Namespace: table[i].Namespace, Name: table[i].Name, Refuses: "it has no group"}
	return early
}

func TestPublish_AnswersWaitUntilTheNextChannelHasItsGroup(t *testing.T) {
	for _, mode := range []channel.ShortCircuit{channel.Never, channel.Always} {
		Bubble(t, fmt.Sprint(mode), func(t *testing.T) {
			w := NewWorld(t)
			defer w.Stop()
			w.Step("http://s0", PassOn(0))
			w.Step("http://s1", Accept)
			c := Sequence(2, mode, nil)
			w.Apply(withoutGroup(c, 1)...)
			const n = 30
			for i := range n {
				w.Publish("c0", NewEvent(fmt.Sprint(i)))
			}
			time.Sleep(time.Hour)
			synctest.Wait()
			if left, full := w.Lag("c0", "u0"), w.Dispatcher.Full(); left != n || full != 0 {
				t.Errorf("%d of %d answers wait, and %d channels count as full", left, n, full)
			}
			w.Apply(c...)
			time.Sleep(time.Hour)
			if first, second := len(w.Called("http://s0")), len(w.Called("http://s1")); first != n || second != n {
				t.Errorf("%d events made %d calls of the first step, and %d of the second", n, first, second)
			}
		})
	}
}

func TestPublish_ANestedFlowWithoutAGroupIsNotSkipped(t *testing.T) {
	for _, late := range []int{3, 4} {
		Bubble(t, fmt.Sprint("channel ", late), func(t *testing.T) {
			w := NewPayloadWorld(t)
			defer w.Stop()
			c := Nested(w, channel.Always)
			c[4].Name, c[3].Subscriptions[0].Reply.Channel = "inner-1", "ns/inner-1" // name it as Knative would, ending in its step number
			w.Apply(withoutGroup(c, late)...)
			answer := w.Ask(WithOrder("1"))
			w.Sleep(10 * time.Second)
			w.Apply(c...)
			if got := answer(); got != "s2" {
				t.Errorf("the caller has the answer %q", got)
			}
			w.WantAt("http://s2", "s4[{order 7}]")
		})
	}
}
