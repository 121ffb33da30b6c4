package recording_test

import (
	"errors"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
	"github.com/sidestep-dev/sidestep/internal/history"
)

// The cancellation is stored, but its history entry is lost, as if the process had crashed in between. The join's next leader then
// removes the run's waiting events.
func TestHistory_AnInterruptedCancelEndsTheRunsThatWaitInAJoin(t *testing.T) {
	const joined = `
apiVersion: flows.knative.dev/v1
kind: Parallel
spec:
  channelTemplate: {apiVersion: messaging.sidestep.dev/v1alpha1, kind: SidestepChannel, spec: {awaitFlows: true, join: {within: 1h}, history: {data: true}}}
`
	for name, tt := range map[string]struct{ entrance, flows string }{
		"in the journal": {"order", orderWorkflow("", "l: {listen: {to: {one: {with: {type: paid}}}}}")},
		"in an inner flow's inbox": {"order-kn-parallel", joined + `  branches: [subscriber: {uri: "http://ok"}, subscriber: {ref: {apiVersion: flows.knative.dev/v1, kind: Parallel, name: inner}}]
metadata: {namespace: ns, name: order}
---` + joined + `  branches: [subscriber: {uri: "http://slow"}, subscriber: {uri: "http://slow"}]
metadata: {namespace: ns, name: inner}`},
	} {
		historyTest(t, name, tt.flows, func(w *historyWorld) {
			w.Step("http://slow", After(10*time.Second, AnswerAs("slow")))
			w.Publish(tt.entrance, InputOf("1", "{}"))
			time.Sleep(time.Second)
			var steps []string
			for _, c := range w.channels {
				for _, s := range c.Subscriptions {
					steps = append(steps, s.UID)
				}
			}
			w.Apply(Pausing(w.channels, steps...)...)
			time.Sleep(time.Minute)

			w.backlogFails.Store(new(errors.New("refused")))
			w.dbDown.Store(true)
			_, err := w.Dispatcher.Cancel(w.T.Context(), channel.RunChoice{Namespace: "ns", ID: "1"})
			w.check(err)
			time.Sleep(time.Minute)
			w.backlogFails.Store(nil)
			w.dbDown.Store(false)
			time.Sleep(time.Minute)

			w.Apply(w.channels...)
			time.Sleep(time.Minute)
			var statuses []history.Status
			for _, r := range RecordedRuns(w.T, w.db, "1") {
				if r.Flow == "order" {
					statuses = append(statuses, r.Status)
				}
			}
			if len(statuses) != 1 || statuses[0] != history.Cancelled {
				w.T.Errorf("the runs of order are %q, want one that is cancelled", statuses)
			}
		})
	}
}

func TestHistory_ACancelCountsOnceAlthoughTheJoinRecordsItToo(t *testing.T) {
	historyTest(t, "", orderWorkflow("", "l: {listen: {to: {one: {with: {type: paid}}}}}"), func(w *historyWorld) {
		w.order("1")
		time.Sleep(time.Minute)
		_, err := w.Dispatcher.Cancel(w.T.Context(), channel.RunChoice{Namespace: "ns", ID: "1"})
		w.check(err)
		w.wantStory(time.Minute, "wait l event, cancel, cancelled")
	})
}
