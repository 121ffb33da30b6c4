package stream

import "testing"

func TestReservedNames(t *testing.T) {
	for name, want := range map[string]bool{
		"sidestep.catalog": true, "sidestep-3f": true, "__consumer_offsets": true, "team-shop-bill-mzxw6ytboi2dkmrtgq3tqojqab": true,
		"prod.catalog.lease.x": true, "prod.log.MZXW6YTBOI2DKMRTGQ3T": true,
		"sidestep-source.shop.orders": false, "sidestep-demo": false, "shop.catalog.changed": false, "app.log.error": false,
		"customerorderconfirmations": false, "customerorderconfirmatedv2": false,
	} {
		if IsReserved(name) != want {
			t.Errorf("%s: want %v", name, want)
		}
	}
}
