package engine_test

import (
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
)

// Each letter is a step. Before the edit, the flow is "ac", and b is its unrepeatable reply.
func TestAtMostOnce_NoEditForgetsAReplyThatWasCutOff(t *testing.T) {
	for name, tt := range map[string]struct {
		steps, reply string
		waited       bool
	}{
		"it becomes a step":                  {"acb", "x", false},
		"it becomes repeatable":              {"ac", "b", false},
		"it is replaced":                     {"ac", "x", false},
		"it is replaced after it has waited": {"ac", "x", true},
	} {
		Bubble(t, name, func(t *testing.T) {
			w := NewPayloadWorld(t)
			defer w.Stop()
			edits, began := EditWorld{World: w.World}, time.Now()
			edits.Heal("acx")
			w.Step("http://b", func(q *egress.Request) egress.Result {
				if tt.waited && time.Since(began) < time.Minute {
					return IsDown(q)
				}
				return After(3*time.Minute, HangsUp)(q)
			})
			before, after := Steps("ac", egress.Policy{}), Steps(tt.steps, egress.Policy{})
			before[1].Subscriptions[0].Reply = &channel.Destination{Target: egress.Target{URL: "http://b"}, Unrepeatable: true}
			after[len(after)-1].Subscriptions[0].Reply = ToURL(tt.reply)
			w.Apply(before...)
			w.Publish("c0", NewEvent("1"))
			w.Sleep(2 * time.Minute)
			calls := len(w.Called("http://b"))
			w.Crash()
			w.Start(func(c *channel.Config) { c.Claims = w.Claims })
			w.Apply(after...)
			w.Sleep(10 * time.Minute)
			w.WantCalls("http://b", calls)
			w.WantCalls("http://x", 0)
			if letters := w.AllLetters(); len(letters) != 1 || !strings.Contains(letters[0].Reason, "outcome unknown") {
				t.Fatalf("got the dead letters %+v, want an unknown outcome", letters)
			}
			edits.Heal("b")
			calls = len(w.Called("http://" + tt.reply))
			w.RedriveAll()
			w.Sleep(time.Minute)
			w.WantCalls("http://"+tt.reply, calls+1)
		})
	}
}
