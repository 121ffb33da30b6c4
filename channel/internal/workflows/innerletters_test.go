package workflows_test

import (
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/flow"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
)

func TestDrop_RemovesARunAndTheInnerLettersThatItNeedsOnlyTogether(t *testing.T) {
	Bubble(t, "", func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		w.World.Step("http://s0", After(time.Millisecond, Status(400, "blurred")))
		table := aroundASequence(t, "caught: {try: [a: "+sends("inner", 9)+"], catch: {}}, z: {wait: PT2S}, pages: "+loopOf(2, sends("middle", 1)))
		middle := WorkflowChannel(t, "ns", "between", "a: "+sends("inner", 1))
		middle.Subscriptions[0].Workflow.Targets["inner"] = flow.Destination{Channel: "ns/c0"}
		table[0].Subscriptions[0].Workflow.Targets["middle"] = flow.Destination{Channel: "ns/between"}
		w.Apply(append(table, middle)...)
		for _, id := range []string{"1", "2", "3"} {
			w.Publish("a", InputOf(id, "{}"))
		}
		w.Sleep(20 * time.Second)
		for _, c := range []struct {
			logs          string
			limit         int
			dropped, stay int64
		}{{"ns/c0", 0, 3, 6}, {"ns/between", 0, 0, 6}, {"ns/a", 1, 5, 0}, {"ns/", 1, 5, 0}, {"ns/", 0, 5, 0}} {
			var got channel.LetterProgress
			choice := channel.LetterChoice{Limit: c.limit, Of: func(log string, _ *channel.Subscription) bool { return strings.HasPrefix(log, c.logs) }}
			Check(w.Dispatcher.DropLetters(t.Context(), choice, func(p channel.LetterProgress) { got = p }))
			if got.Done != c.dropped || got.Failed != c.stay || c.stay > 0 && !strings.Contains(got.Why.Error(), "drop or redrive that run") {
				t.Errorf("got %+v, want %+v", got, c)
			}
		}
		if left := w.AllLetters(); len(left) > 0 {
			t.Errorf("%d dead letters are left", len(left))
		}
	})
}
