package installation

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/channel/backend/swapbackend"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/backends"
	"github.com/sidestep-dev/sidestep/kube/internal/inventory"
)

func TestUnownedEventsAreMeasuredAndKeepTheirPayloads(t *testing.T) {
	ctx, logger := t.Context(), slog.New(slog.DiscardHandler)
	b := membackend.NewStore(membackend.Options{}).Connect()
	open := func(context.Context, backends.Spec, *slog.Logger) (backend.Backend, error) { return b, nil }
	spec := backends.Spec{Kind: "embedded"}
	s := &System{pool: backends.NewPool(swapbackend.New(swapbackend.Config{Home: func(string) string { return spec.ID() }, Logger: logger}), open, logger)}
	defer s.Close(ctx)
	_, err := b.EnsureLog(ctx, backend.Log{Name: "shop/order", Groups: &backend.Groups{{Name: "old"}}})
	if err = errors.Join(err, b.Publish(ctx, "shop/order", new(backend.Record)), s.pool.Add(ctx, spec, 1)); err != nil {
		t.Fatal(err)
	}
	found, err := groupsOn(ctx, b, spec.ID())
	if err != nil {
		t.Fatal(err)
	}
	s.stock.change(func(is *stock) {
		is.Unowned, is.records = s.countUnowned(ctx, inventory.Sorted(found), nil)
		is.All = is.Unowned
	})
	for namespace, needed := range map[string]bool{"shop": true, "": true, "sho": false} {
		if at, err := s.oldestUnowned(ctx, namespace, nil); err != nil || at.IsZero() == needed {
			t.Errorf("the oldest record of %q is from %v: %v", namespace, at, err)
		}
	}
	registry := prometheus.NewRegistry()
	registry.MustRegister(s)
	families, err := registry.Gather()
	if err != nil || len(families) != 1 {
		t.Fatal(families, err)
	}
	m := families[0].Metric[0]
	got := fmt.Sprint(families[0].GetName(), " ", m.Gauge.GetValue())
	for _, l := range m.Label {
		got += " " + l.GetName() + "=" + l.GetValue()
	}
	if want := "sidestep_unowned_records 1 channel=order namespace=shop"; got != want {
		t.Errorf("the metric is %s, want %s", got, want)
	}
}
