package channel_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
)

func TestAPayloadIsDeletedAlthoughItsRemovedChannelHasGoneMeanwhile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newPayloadWorld(t)
		defer w.stop()
		w.step("http://a", accept)
		table := steps("a", egress.Policy{})
		w.apply(pausing(table, "u0")...)
		w.publish("c0", w.large("1", make([]byte, 1<<20)))
		removed := *table[0]
		removed.Draining = true
		w.apply(&removed)
		w.sleep(time.Second)
		w.wantCalls("http://a", 1)
		w.apply()
		if err := w.backend.DeleteLog(t.Context(), "ns/c0"); err != nil {
			t.Fatal(err)
		}
		w.wantNoneLeft()
	})
}
