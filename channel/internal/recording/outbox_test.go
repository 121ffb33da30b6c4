package recording

import (
	"fmt"
	"testing"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
)

func TestOutbox_AFullNamespaceLeavesRoomForAnother(t *testing.T) {
	record := &backend.Record{Data: make([]byte, 100<<10)}
	for _, purpose := range []string{sidelog.History, sidelog.Lifecycle} {
		recorder := New(Deps{})
		fill := func(namespace string, flows int) (bytes int64) {
			for i := range flows {
				o := recorder.outbox(backend.SideLog(namespace+"/flow", fmt.Sprint(i), purpose))
				for o.hasCapacity() {
					o.count(1, record)
				}
				bytes += o.bytes
			}
			return bytes
		}
		if noisy, other := fill("noisy", 10_000), fill("other", 1); noisy < MaxBacklog || noisy > 2*MaxBacklog || other < MaxBacklog/4 {
			t.Errorf("%s: the first namespace has %d MiB, and the second %d MiB", purpose, noisy>>20, other>>20)
		}
	}
}
