package limits_test

import (
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
)

func TestAnEventThatWaitsForALimitObeysAStopAndAnEdit(t *testing.T) {
	calling := func(target egress.Target, url string) *channel.Channel {
		c := Steps("a", egress.Policy{})[0]
		target.URL, c.Subscriptions[0].Subscriber, c.Subscriptions[0].Unrepeatable = url, &target, true
		return c
	}
	for name, limit := range map[string]egress.Target{
		"max-in-flight": {MaxInFlight: 1},
		"rate":          {Rate: 0.01},
		"limit-by":      {PerKey: egress.KeyLimit{By: "subject", MaxInFlight: 1}},
	} {
		for _, change := range []string{"stop", "edit"} {
			Bubble(t, name+" "+change, func(t *testing.T) {
				w := newLimitWorld(t)
				defer w.close()
				w.takes = 20 * time.Second
				w.Apply(calling(limit, "http://former"))
				w.post("c0", "ada", 8)
				w.Sleep(10 * time.Second)
				edited := calling(egress.Target{}, "http://new")
				if change == "stop" {
					w.Stop()
					w.startAnother(edited)
				} else {
					w.Apply(edited)
				}
				w.wantDrained(edited)
				w.want("former", 1, 1, 0)
				w.want("new", 7, 7, 0)
			})
		}
	}
}
