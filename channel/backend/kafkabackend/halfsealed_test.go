package kafkabackend

import (
	"testing"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/channel/backend/swapbackend"
)

// Seal marks the catalog before the broker refuses records. In between, a key must not go to the new backend and then to the old backend.
func TestAnOrderedLogLeavesOnlyOnceTheBrokerRefusesRecords(t *testing.T) {
	t.Parallel()
	skipIfShort(t)
	c := Config{Brokers: []string{sharedBroker(t).Address}, Prefix: newPrefix()}
	informed, stale := connectTo(t, c), connectTo(t, c)
	log := makeLog(t, stale, true, "g")
	e, err := informed.catalog.find(ctxOf(t), log)
	must(t, err)
	marked := *e
	marked.Sealed, marked.Birth, marked.By = true, &e.birth, informed.id
	must(t, informed.catalog.write(ctxOf(t), marked.key(), &marked))

	swap := swapbackend.New(swapbackend.Config{Home: func(string) string { return "old" }})
	defer swap.Close(ctxOf(t))
	must(t, swap.Add("old", informed))
	must(t, swap.Add("new", membackend.New(membackend.Options{})))
	must(t, swap.Prepare(ctxOf(t), backend.Log{Name: log, Ordered: true}, []string{"g"}, "new"))
	must(t, swap.Set(log, swapbackend.Place{Home: "old", Next: "new", Ordered: true}))
	must(t, swap.Publish(ctxOf(t), log, &backend.Record{Key: "k"}))
	if lag, err := swap.Member("new").Lag(ctxOf(t), log, "g"); lag.Records != 1 {
		t.Fatalf("the new backend has %d records, want 1: %v", lag.Records, err)
	}
	wantError(t, "a write with a stale catalog", stale.publish(ctxOf(t), e, &backend.Record{Key: "k"}), backend.ErrTooLarge)
}
