package kafkabackend

import (
	"testing"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// A member of the former leader reports a record as held, and acks it while the new leader still loads the positions.
// If the record still counted as held there, the new leader would wait for it, and an ordered log would stand still.
func TestAnAckBeforeTheLeaderBeginsEndsTheHold(t *testing.T) {
	t.Parallel()
	b := connectTo(t, Config{Brokers: startFake(t, 1).ListenAddrs()})
	log := makeLog(t, b, true, "g")
	sub := subscribe(t, b, log, "g", backend.Options{})
	g := sub.(*member).group
	eventually(t, "this process to lead", func() error {
		g.mu.Lock()
		defer g.mu.Unlock()
		if g.assigner == nil || g.assigner.stage != active {
			return backend.ErrUnavailable
		}
		g.assigner.abandon()
		a, first := newAssigner(g), map[int32][]int64{0: {0}}
		g.assigner, a.stage = a, loading
		a.hello("former", []memberReport{{ID: 1, Window: 4, Held: first}})
		a.ackRemote(remoteID{"former", 1}, first, 0)
		a.begin(make([]position, 1))
		return nil
	})
	publish(t, b, log, "acked there", "next")
	if d := receive(t, sub); string(d.Data) != "next" {
		t.Errorf("received %q, want the record behind the one that was acked", d.Data)
	}
}
