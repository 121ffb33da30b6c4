package membackend_test

import (
	"testing"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
)

// NATS and Kafka never redeliver a key's older record alone. If this backend did, simulations would report faults that the product lacks.
func TestAnOrderedRecordThatWasTakenBackNeedsANewAck(t *testing.T) {
	b := membackend.New(membackend.Options{})
	_, err := b.EnsureLog(t.Context(), backend.Log{Name: "ns/log", Ordered: true})
	must(t, err)
	must(t, b.EnsureGroup(t.Context(), "ns/log", backend.Group{Name: "g"}))
	sub, err := b.Subscribe(t.Context(), "ns/log", "g", backend.Options{})
	must(t, err)
	var newer *backend.Delivery
	for range 2 {
		must(t, b.Publish(t.Context(), "ns/log", &backend.Record{Key: "k"}))
		newer, err = sub.Receive(t.Context())
		must(t, err)
	}
	wantUnacked := func(want int64, when string) {
		t.Helper()
		lag, err := b.Lag(t.Context(), "ns/log", "g")
		if must(t, err); lag.Records != want {
			t.Fatalf("%s: %d records are unacked, want %d", when, lag.Records, want)
		}
	}

	b.Cut()
	b.Mend()
	must(t, sub.Ack(newer))
	wantUnacked(2, "after an ack of the old delivery")
	for range 2 {
		again, err := sub.Receive(t.Context())
		must(t, err)
		must(t, sub.Ack(again))
	}
	wantUnacked(0, "after acks of the new deliveries")
}
