package workflows_test

import (
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/flow"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
)

func TestRedrive_OfARunCoversTheInnerFlowsThatItStillNeeds(t *testing.T) {
	for _, target := range []string{"inner", "middle"} {
		for _, takes := range []time.Duration{0, 3 * time.Second} {
			Bubble(t, fmt.Sprint(target, " ", takes), func(t *testing.T) {
				w := NewPayloadWorld(t)
				defer w.Stop()
				var mended atomic.Bool
				w.Step("http://end", Accept)
				w.World.Step("http://s0", After(takes+time.Millisecond, func(q *egress.Request) egress.Result {
					if numberIn(q) > 1 && !mended.Load() {
						return Status(400, "blurred")(q)
					}
					return echoes(q)
				}))
				table := aroundASequence(t, "caught: {try: [a: "+sends("inner", 9)+"], catch: {}}, z: {wait: PT2S}, "+
					"pages: {metadata: {sidestep.dev/parallel: 4}, for: {in: '[1,2,3,4]'}, do: [read: "+sends(target, "'${ $item }'")+"]}, end: "+CallOf("end"))
				middle := WorkflowChannel(t, "ns", "between", "a: "+sends("inner", "'${ . }'"))
				middle.Subscriptions[0].Workflow.Targets["inner"] = flow.Destination{Channel: "ns/c0"}
				table[0].Subscriptions[0].Workflow.Targets["middle"] = flow.Destination{Channel: "ns/between"}
				w.Apply(append(table, middle)...)
				w.Publish("a", InputOf("1", "{}"))
				w.Sleep(20 * time.Second)
				for _, is := range []bool{false, true} {
					w.WantCalls("http://end", 0)
					mended.Store(is)
					w.Redrive(channel.LetterChoice{Of: func(log string, _ *channel.Subscription) bool { return log == "ns/a" }}, 0)
					w.Sleep(20 * time.Second)
				}
				w.WantCalls("http://end", 1)
				w.WantCalls("http://s0", 1+4+3+3)
				if left := w.AllLetters(); len(left) != 1 || string(left[0].Event.Data) != "9" {
					t.Errorf("the dead letters are %v, want only that of the caught failure", left)
				}
			})
		}
	}
}
