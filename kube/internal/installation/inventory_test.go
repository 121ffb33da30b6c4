package installation

import (
	"errors"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/clusterbackends"
	"github.com/sidestep-dev/sidestep/kube/internal/inventory"
)

func TestTheInventoryIsMadeAnewOnlyAfterAChange(t *testing.T) {
	o, ctx := newOffice(t), t.Context()
	k := &inventoryKeeper{System: o.System, nextSearch: make(map[string]time.Time)}
	after := func(err error, all, unowned int) inventory.List {
		t.Helper()
		if err = errors.Join(err, k.refresh(ctx)); err != nil {
			t.Fatal(err)
		}
		cm, err := o.configMap(ctx, clusterbackends.StateName)
		if err != nil {
			t.Fatal(err)
		}
		is := o.stock.Get()
		if stored, err := inventory.Decode(cm.BinaryData[inventory.Key]); err != nil || len(stored) != all || len(is.Unowned) != unowned {
			t.Fatalf("stored are %v, and unowned %v, want %d and %d: %v", stored, is.Unowned, all, unowned, err)
		}
		return is.All
	}
	after(o.lookIn(), 0, 0)
	c, b := new(v1alpha1.SidestepChannel), o.pool.Swap.Member("embedded")
	c.Namespace, c.Name = "shop", "order"
	c.Status.Place, c.Status.Positions = &v1alpha1.Place{Home: "embedded"}, make([]v1alpha1.Position, 1)
	c.Status.Positions[0].Subscriber.UID = "g"
	_, err := b.EnsureLog(ctx, backend.Log{Name: "shop/order", Groups: &backend.Groups{{Name: "g"}}})
	if first := after(errors.Join(err, o.Client.Create(ctx, c)), 1, 0); &after(nil, 1, 0)[0] != &first[0] {
		t.Error("it was made anew without a change")
	}
	c.Annotations = map[string]string{adminapi.PausedAnnotation: "*"}
	if after(o.Client.Update(ctx, c), 1, 0)[0].Paused != "*" {
		t.Error("it lacks an edit")
	}
	after(o.Client.Delete(ctx, c), 1, 1)
	after(nil, 1, 1)
	o.time = o.time.Add(countInterval)
	after(b.DeleteLog(ctx, "shop/order"), 0, 0)
}
