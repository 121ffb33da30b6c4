package workflows_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
)

func TestAttempts_EachCallOfARunHasItsOwnAttempts(t *testing.T) {
	const busy = "busy: {for: {in: '${ [range(40)] }'}, do: [nap: {wait: PT2S}, b: %s]}"
	for name, beside := range map[string]string{
		"beside calls that succeed": fmt.Sprintf(busy, CallOf("b")),
		"beside a long call":        "slow: " + CallOf("slow"),
		"in the mailbox":            ListensVain + ", " + fmt.Sprintf(busy, CallOf("b")),
	} {
		Bubble(t, name, func(t *testing.T) {
			w := NewPayloadWorld(t)
			defer w.Stop()
			w.World.Step("http://a", Status(503, ""))
			w.World.Step("http://b", Accept)
			w.World.Step("http://slow", After(5*time.Minute, Accept))
			c := WorkflowChannel(t, "ns", "c0", "all: {fork: {branches: ["+CallsA+", "+beside+"]}}", "a", "b", "slow")
			c.Subscriptions[0].Policy = egress.Policy{Retry: 2, Delay: 10 * time.Second}
			w.Apply(c)
			w.Publish("c0", InputOf("1", "{}"))
			w.Sleep(10 * time.Minute)
			var pauses []time.Duration
			for calls := w.Called("http://a"); len(calls) > 1; calls = calls[1:] {
				pauses = append(pauses, calls[1].At.Sub(calls[0].At).Round(10*time.Second))
			}
			if got := fmt.Sprint(pauses); got != "[10s 20s]" {
				t.Errorf("the pauses between its attempts are %s", got)
			}
		})
	}
}

func TestAttempts_AnOperatorHasTheCallOfARunTriedNow(t *testing.T) {
	Bubble(t, "", func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		w.Step("http://a", Status(503, ""))
		c := WorkflowChannel(t, "ns", "c0", CallsA, "a")
		c.Subscriptions[0].Policy = egress.Policy{Retry: 5, Delay: time.Hour}
		w.Apply(c)
		w.Publish("c0", InputOf("1", "{}"))
		w.Sleep(time.Minute)
		_, err := w.Dispatcher.TryNow(t.Context(), func(*channel.Channel, *channel.Subscription) bool { return true })
		Check(err)
		w.Sleep(time.Minute)
		w.WantCalls("http://a", 2)
	})
}
