package colocate

import (
	"net/http"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

func TestAnOrderedChainRunsInItsPodWhileThatKeepsTheOrder(t *testing.T) {
	t.Parallel()
	const (
		inPod   = "step a p stored 200; step b p colocated 200: completed"
		stopped = "step a p stored 200; reply a plain colocated 202 after checkpoint; step b plain stored 200: replied completed"
	)
	for name, c := range map[string]struct {
		edit func(*fixture)
		want string
	}{
		"the same key": {func(*fixture) {}, inPod},
		"another key": {func(w *fixture) {
			w.steps[0].answer = func(_ int, r *http.Request) int { r.Header.Set("ce-partitionkey", "other"); return 0 }
		}, stopped},
		"past the deadline": {func(w *fixture) {
			if err := w.d.Tune(channel.Tuning{CheckpointAfter: time.Minute}); err != nil {
				w.t.Fatal(err)
			}
			w.steps[0].answer = func(int, *http.Request) int { time.Sleep(time.Second); return 0 }
		}, stopped},
		"an older sidecar": {func(w *fixture) {
			w.pods.mu.Lock()
			defer w.pods.mu.Unlock()
			older := *w.pods.pods["p"].usable.Load()
			older.Orders = false
			w.pods.pods["p"].usable.Store(&older)
		}, "step a plain stored 200; reply a plain stored 202; step b plain stored 200: replied completed"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newFixture(t, "a", "b")
			for i, c := range w.seq {
				c.Ordered, c.Subscriptions[0].Part = true, channel.Part{Flow: "s", Number: i}
			}
			w.pod("p", nil, w.steps...)
			w.apply("p")
			e := ev("1").With(event.Attribute{Name: "partitionkey", Value: "k"})
			await.For(t, "the dispatcher to lead both steps", func() bool {
				w.publish(e)
				w.settled()
				await.For(t, "the event's end", func() bool { n, _ := w.d.Totals(); return n == 0 })
				return w.story() == inPod
			})
			w.steps[0].mu.Lock()
			c.edit(w)
			w.steps[0].mu.Unlock()
			w.publish(e)
			w.settled()
			wantStoryInAnyOrder(t, w, c.want)
		})
	}
}
