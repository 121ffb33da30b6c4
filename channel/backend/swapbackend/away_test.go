package swapbackend_test

import (
	"testing"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/channel/backend/swapbackend"
)

// A process starts while a log's former broker is down. New records must flow at once, and the old ones once that broker is back.
func TestALogGoesOnWhileAFormerBackendIsAway(t *testing.T) {
	ctx := t.Context()
	const log, group = "shop/orders", "g"
	member := func(record string) backend.Backend {
		m := membackend.NewStore(membackend.Options{}).Connect()
		if _, err := m.EnsureLog(ctx, backend.Log{Name: log}); err != nil {
			t.Fatal(err)
		}
		if err := m.EnsureGroup(ctx, log, backend.Group{Name: group}); err != nil {
			t.Fatal(err)
		}
		if record != "" {
			if err := m.Publish(ctx, log, &backend.Record{Data: []byte(record)}); err != nil {
				t.Fatal(err)
			}
		}
		return m
	}
	b := swapbackend.New(swapbackend.Config{Home: func(string) string { return "home" }})
	defer b.Close(ctx)
	if err := b.Add("home", member("")); err != nil {
		t.Fatal(err)
	}
	if err := b.Set(log, swapbackend.Place{Home: "away", Former: []string{"home"}}); err == nil {
		t.Error("new records may go to a backend that is not there")
	}
	if err := b.Set(log, swapbackend.Place{Home: "home", Former: []string{"former"}, Ordered: true}); err == nil {
		t.Error("records may overtake those that a backend still has")
	}
	if err := b.Set(log, swapbackend.Place{Home: "home", Former: []string{"former"}}); err != nil {
		t.Fatal(err)
	}
	sub, err := b.Subscribe(ctx, log, group, backend.Options{})
	if err != nil {
		t.Fatal(err)
	}
	defer sub.Close()
	if err := b.Publish(ctx, log, &backend.Record{Data: []byte("new")}); err != nil {
		t.Fatal(err)
	}
	if d, err := sub.Receive(ctx); err != nil || string(d.Data) != "new" {
		t.Fatalf("received %v, %v", d, err)
	}
	if err := b.Add("former", member("old")); err != nil {
		t.Fatal(err)
	}
	if d, err := sub.Receive(ctx); err != nil || string(d.Data) != "old" {
		t.Errorf("received %v, %v; want what was left", d, err)
	}
}
