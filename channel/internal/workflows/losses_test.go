package workflows_test

import (
	"strings"
	"testing"
	"time"

	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
)

func TestFork_WarnsOfABranchThatAMistakeInJQEnds(t *testing.T) {
	Bubble(t, "", func(t *testing.T) {
		var log syncLog
		w := NewPayloadWorld(t, log.configure)
		w.Apply(WorkflowChannel(t, "ns", "c0", "race: {fork: {compete: true, branches: [a: {set: '. + 1'}, b: {wait: PT1S}]}}"))
		w.Publish("c0", InputOf("1", `"private"`))
		w.Sleep(time.Minute)
		w.Stop()
		if got := log.text.String(); !strings.Contains(got, "trap=BranchLost") || !strings.Contains(got, "race/a") || strings.Contains(got, "private") {
			t.Errorf("the log has %s", got)
		}
	})
}
