package main

import (
	"context"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// The dispatcher is killed twice during a redrive. Each dead letter must either reach the step that rejected it earlier, or stay
// stored for the next redrive.
func TestKillingTheDispatcherLosesNoDeadLetterThatIsSentAgain(t *testing.T) {
	t.Parallel()
	events := scaled(10_000, 100_000)
	arrived, calls := newLedger(), newPulse()
	var well atomic.Bool
	collects := collect(t, calls, arrived)
	step := startEndpoint(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !well.Load() {
			http.Error(w, "not yet", http.StatusBadRequest)
			return
		}
		for _, name := range []string{"Ce-Knativeerrorcode", "Ce-Knativeerrordest", "Ce-Knativeerrordata"} {
			if r.Header.Get(name) != "" {
				t.Errorf("an event that is sent again has %s", name)
			}
		}
		collects.ServeHTTP(w, r)
	}))
	i := install(t, sequenceYAML("Always", "retry: 0", step), "")
	sent := send(t, i.start(t), 0, events, 32)
	api := &adminapi.Client{URL: "http://" + i.admin}
	await.Within(t, time.Duration(scaled(3, 30))*time.Minute, "all events to be dead letters", func() bool {
		steps, err := api.Flows(t.Context(), adminapi.Choice{})
		return sent.done() && err == nil && len(steps) == 1 && steps[0].Lag == 0 && steps[0].DeadLetters >= int64(events)
	})
	well.Store(true)

	dice := newDice(t)
	for range 2 {
		over := make(chan struct{})
		go func() {
			defer close(over)
			_, _ = api.Redrive(context.Background(), adminapi.Choice{All: true}, adminapi.Unlimited, nil) // interrupted by the kill
		}()
		before := arrived.reached()
		await.For(t, "some to be sent again", func() bool { return arrived.reached() > before+dice.roll(events/10) })
		i.kill()
		<-over
		i.start(t)
	}
	began, before := time.Now(), arrived.reached()
	await.For(t, "all to be sent again", func() bool {
		if _, err := api.Redrive(t.Context(), adminapi.Choice{All: true}, adminapi.Unlimited, nil); err != nil {
			t.Fatal(err)
		}
		steps, err := api.Flows(t.Context(), adminapi.Choice{})
		return err == nil && steps[0].DeadLetters == 0
	})
	took := time.Since(began)
	awaitAll(t, sent, arrived)
	t.Logf("%d events accepted at %.0f a second; after two kills the last %d were sent again in %v; %d came twice",
		events, sent.rate(), events-before, took.Round(time.Millisecond), arrived.duplicates())
}
