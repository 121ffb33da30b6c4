package natsbackend

import (
	"testing"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/channel/backend/swapbackend"
)

// Seal marks the catalog before the broker refuses records. In between, a key must not go to the new backend and then to the old backend.
func TestAnOrderedLogLeavesOnlyOnceTheBrokerRefusesRecords(t *testing.T) {
	t.Parallel()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	c := Config{Server: startServer(t, ServerConfig{})}
	informed, stale := connectTo(t, c), connectTo(t, c)
	log := makeLog(t, stale, true, "g")
	must(stale.Publish(ctxOf(t), log, &backend.Record{Key: "k"}))
	e, err := stale.catalog.fetch(ctxOf(t), log)
	must(err)
	marked := e
	marked.State = sealed
	_, err = informed.catalog.write(ctxOf(t), marked)
	must(err)

	swap := swapbackend.New(swapbackend.Config{Home: func(string) string { return "old" }})
	defer swap.Close(ctxOf(t))
	must(swap.Add("old", informed))
	must(swap.Add("new", membackend.New(membackend.Options{})))
	must(swap.Prepare(ctxOf(t), backend.Log{Name: log, Ordered: true}, []string{"g"}, "new"))
	must(swap.Set(log, swapbackend.Place{Home: "old", Next: "new", Ordered: true}))
	must(swap.Publish(ctxOf(t), log, &backend.Record{Key: "k"}))
	if lag, err := swap.Member("new").Lag(ctxOf(t), log, "g"); lag.Records != 1 {
		t.Fatalf("the new backend has %d records, want 1: %v", lag.Records, err)
	}
	wantError(t, "a write with a stale catalog", stale.publisher.publish(ctxOf(t), e, &backend.Record{Key: "k"}), errNoResponders)
}
