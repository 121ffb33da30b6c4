package standalone

import (
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

func TestChannelsKeepTheirPartitionsUnlessTheyAskForMore(t *testing.T) {
	t.Parallel()
	tests := []struct {
		name                  string
		ordered               bool
		had, wants, otherwise int
		want                  int
		refused               string
	}{
		{name: "new", had: -1, wants: 12, otherwise: 3, want: 12},
		{name: "new, does not say", had: -1, otherwise: 3, want: 3},
		{name: "has one and does not say", otherwise: 3, want: 0},
		{name: "has several and does not say", had: 12, otherwise: 3, want: 12},
		{name: "the same", ordered: true, had: 12, wants: 12, want: 12},
		{name: "one is one", ordered: true, wants: 1, want: 0},
		{name: "more", had: 3, wants: 12, want: 12},
		{name: "fewer", had: 12, wants: 3, refused: "cannot have fewer"},
		{name: "more keys apart", ordered: true, wants: 3, refused: "cannot change from 1 to 3"},
		{name: "fewer keys apart", ordered: true, had: 12, wants: 3, refused: "cannot change from 12 to 3"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			s, c := new(state), ch("c", "u")
			c.Ordered, c.Partitions = tt.ordered, tt.wants
			if tt.had >= 0 {
				old := ch("c", "u")
				old.Ordered, old.Partitions = tt.ordered, tt.had
				s.Table.Channels = append(s.Table.Channels, old)
			}
			err := s.partition(&channel.Table{Channels: []*channel.Channel{c}}, tt.otherwise)
			if tt.refused != "" {
				if err == nil || !strings.Contains(err.Error(), tt.refused) || !strings.Contains(err.Error(), "ns/c") {
					t.Errorf("got %v, want an error that names the channel and says %q", err, tt.refused)
				}
				return
			}
			if err != nil || c.Partitions != tt.want {
				t.Errorf("%d partitions, %v; want %d", c.Partitions, err, tt.want)
			}
		})
	}
}

func partitionedYAML(ordering, partitions, step string) string {
	return strings.Replace(sequenceYAML("flow", "Never", step), "{shortCircuit: Never}",
		"{shortCircuit: Never, ordering: "+ordering+", partitions: "+partitions+"}", 1)
}

// Partitions are added under load, and the events in each partition survive a restart.
func TestPartitionsAreAddedWhileEventsFlow(t *testing.T) {
	s := newSite(t)
	one := s.step("one")
	s.write("flow.yaml", partitionedYAML("Unordered", "1", one))
	r := s.start()
	stop := r.traffic("/default/flow-kn-sequence-0", "e")
	defer stop()
	time.Sleep(300 * time.Millisecond)
	s.write("flow.yaml", partitionedYAML("Unordered", "6", one))
	const log = "default/flow-kn-sequence-0"
	await.For(t, "the log to have six partitions", func() bool {
		p := r.places(t)[log]
		return p.Partitions == 6 && p.Growing == 0
	})
	time.Sleep(500 * time.Millisecond)
	accepted := stop()
	s.wantDelivered("one", accepted...)
	await.For(t, "everything to be settled", r.settled)

	release := s.stall("one")
	more := []string{"late-1", "late-2", "late-3", "late-4", "late-5", "late-6", "late-7", "late-8"}
	r.accept("/default/flow-kn-sequence-0", more...)
	r.stop()
	if err := r.end(); err != nil {
		t.Error(err)
	}
	release()
	r = s.start() // the pending events of all partitions are redelivered
	s.wantDelivered("one", more...)
	if p := r.places(t)[log]; p.Partitions != 6 {
		t.Errorf("after a restart it is at %+v", p)
	}
}

func TestAPerKeyChannelKeepsItsPartitions(t *testing.T) {
	s := newSite(t)
	one := s.step("one")
	s.write("flow.yaml", partitionedYAML("PerKey", "3", one))
	r := s.start()
	r.accept("/default/flow-kn-sequence-0", "1")
	s.write("flow.yaml", partitionedYAML("PerKey", "6", one))
	await.For(t, "the change to be refused", func() bool {
		return strings.Contains(r.logs.String(), "spec.partitions cannot change from 3 to 6")
	})
	r.accept("/default/flow-kn-sequence-0", "2")
	s.wantDelivered("one", "1", "2")
}
