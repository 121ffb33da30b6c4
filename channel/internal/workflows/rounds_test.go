package workflows_test

import (
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
)

func loopOf(rounds int, task string) string {
	return fmt.Sprintf("{metadata: {sidestep.dev/parallel: %d}, for: {in: '[range(%[1]d)]'}, do: [a: %s]}", rounds, task)
}

func TestParallelLoop_NestedRoundsBeyondTheLimitOfWaitsTakeTurns(t *testing.T) {
	Bubble(t, "", func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		var calls atomic.Int32
		w.World.Step("http://end", Accept)
		w.World.Step("http://s0", func(q *egress.Request) egress.Result {
			if calls.Add(1) == 1 {
				return After(8*time.Second, Status(400, "blurred"))(q)
			}
			return After(20*time.Second, echoes)(q)
		})
		listens := "{try: [z: {wait: PT5S}, l: {timeout: {after: PT1S}, listen: {to: {one: {with: {type: e}}}}}], catch: {}}"
		w.Apply(aroundASequence(t, "f: {fork: {branches: [l: "+listens+", p: "+loopOf(10, loopOf(16, sends("inner", 1)))+"]}}, end: "+sends("end", 1))...)
		w.Publish("a", InputOf("1", "{}"))
		w.Sleep(10 * time.Second)
		w.WantCalls("http://s0", 128)
		w.Redrive(channel.LetterChoice{}, 0)
		w.Sleep(time.Minute)
		w.WantCalls("http://s0", 160+1)
		w.WantCalls("http://end", 1)
	})
}
