package channel_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
)

func TestEachCallOfARunHasItsOwnAttempts(t *testing.T) {
	const busy = "busy: {for: {in: '${ [range(40)] }'}, do: [nap: {wait: PT2S}, b: %s]}"
	for name, beside := range map[string]string{
		"beside calls that succeed": fmt.Sprintf(busy, callOf("b")),
		"beside a long call":        "slow: " + callOf("slow"),
		"in the mailbox":            listensVain + ", " + fmt.Sprintf(busy, callOf("b")),
	} {
		bubble(t, name, func(t *testing.T) {
			w := newPayloadWorld(t)
			defer w.stop()
			w.world.step("http://a", status(503, ""))
			w.world.step("http://b", accept)
			w.world.step("http://slow", after(5*time.Minute, accept))
			c := workflowChannel(t, "ns", "c0", "all: {fork: {branches: ["+callsA+", "+beside+"]}}", "a", "b", "slow")
			c.Subscriptions[0].Policy = egress.Policy{Retry: 2, Delay: 10 * time.Second}
			w.apply(c)
			w.publish("c0", inputOf("1", "{}"))
			w.sleep(10 * time.Minute)
			var pauses []time.Duration
			for calls := w.called("http://a"); len(calls) > 1; calls = calls[1:] {
				pauses = append(pauses, calls[1].at.Sub(calls[0].at).Round(10*time.Second))
			}
			if got := fmt.Sprint(pauses); got != "[10s 20s]" {
				t.Errorf("the pauses between its attempts are %s", got)
			}
		})
	}
}

func TestAnOperatorHasTheCallOfARunTriedNow(t *testing.T) {
	bubble(t, "", func(t *testing.T) {
		w := newPayloadWorld(t)
		defer w.stop()
		w.step("http://a", status(503, ""))
		c := workflowChannel(t, "ns", "c0", callsA, "a")
		c.Subscriptions[0].Policy = egress.Policy{Retry: 5, Delay: time.Hour}
		w.apply(c)
		w.publish("c0", inputOf("1", "{}"))
		w.sleep(time.Minute)
		_, err := w.d.TryNow(t.Context(), func(*channel.Channel, *channel.Subscription) bool { return true })
		check(err)
		w.sleep(time.Minute)
		w.wantCalls("http://a", 2)
	})
}
