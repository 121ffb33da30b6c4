package recording_test

import (
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
)

func TestHistory_ACancelIsNoFailureOfTheCalledFlow(t *testing.T) {
	flows := orderWorkflow("", "a: {run: {workflow: {namespace: ns, name: inner, version: 1.0.0}}}") +
		"---\n{document: {dsl: 1.0.3, namespace: ns, name: inner, version: 1.0.0}, do: [z: {wait: PT0.5S}]}"
	historyTest(t, "", flows, func(w *historyWorld) {
		w.order("1")
		time.Sleep(100 * time.Millisecond)
		_, err := w.Dispatcher.Cancel(w.T.Context(), channel.RunChoice{Namespace: "ns", ID: "1"})
		w.check(err)
		time.Sleep(time.Minute)
		cutOff := 0
		for _, r := range RecordedRuns(w.T, w.db, "1") {
			for _, e := range r.Entries {
				for _, s := range e.Steps {
					if s.Status != 0 {
						w.T.Errorf("task %s has the status %d, which nobody gave", s.Task, s.Status)
					} else if s.Abandoned {
						cutOff++
					}
				}
			}
		}
		if cutOff != 1 {
			w.T.Errorf("%d calls were cut off, want 1", cutOff)
		}
	})
}
