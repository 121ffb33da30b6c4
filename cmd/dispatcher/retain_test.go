package main

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// The dispatcher is killed while it delivers and retains events. All events must be replayable afterwards, because events in
// flight are redelivered and then retained.
func TestWhatWasDeliveredCanBeSentAgainAfterKills(t *testing.T) {
	t.Parallel()
	events := scaled(10_000, 100_000)
	first, again, calls := newLedger(), newLedger(), newPulse()
	delivers, replays := collect(t, calls, first), collect(t, calls, again)
	step := startEndpoint(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Ce-Sidestepreplay") != "" {
			replays.ServeHTTP(w, r)
			return
		}
		delivers.ServeHTTP(w, r)
	}))
	i := install(t, strings.Replace(sequenceYAML("Always", "", step), "{shortCircuit: Always}", "{shortCircuit: Always, retain: 24h}", 1), "")
	sent := send(t, i.start(t), 0, events, 32)
	dice := newDice(t)
	for range 2 {
		before := first.reached()
		await.For(t, "some to be delivered", func() bool { return first.reached() > before+dice.roll(events/5) })
		i.kill()
		i.start(t)
	}
	awaitAll(t, sent, first)

	api := &adminapi.Client{URL: "http://" + i.admin}
	choice := adminapi.Choice{Flow: "numbered"}
	await.For(t, "all to be settled", func() bool {
		steps, err := api.Flows(t.Context(), choice)
		return err == nil && len(steps) == 1 && steps[0].Lag == 0
	})
	began := time.Now()
	all, err := api.Delivered(t.Context(), choice, adminapi.Replay{})
	if err != nil || len(all) != 1 {
		t.Fatalf("kept are %+v, %v", all, err)
	}
	counted := time.Since(began)
	kept := all[0].Events
	if kept < int64(events) {
		t.Errorf("%d of %d events are kept", kept, events)
	}
	began = time.Now()
	last, err := api.Replay(t.Context(), choice, adminapi.Replay{}, adminapi.Unlimited, nil)
	if err != nil || last.Done != kept {
		t.Errorf("%d are kept, and the replay ended with %+v, %v", kept, last, err)
	}
	awaitAll(t, sent, again)
	t.Logf("%d events accepted at %.0f a second; %d kept, counted in %v and sent again in %v",
		events, sent.rate(), kept, counted.Round(time.Millisecond), time.Since(began).Round(time.Millisecond))
}
