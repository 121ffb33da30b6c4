package natsbackend

import (
	"fmt"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/brokertest"
)

// shared is an ordered log with partitions, and the processes that share a group of it.
type shared struct {
	t          *testing.T
	log        string
	partitions int
	processes  []*Backend
	members    [][]*member // by process and partition
}

func (s *shared) join(b *Backend) {
	s.t.Helper()
	var all []*member
	for i := range s.partitions {
		all = append(all, subscribe(s.t, b, backend.Partition(s.log, i), "g", backend.Options{}))
	}
	s.processes, s.members = append(s.processes, b), append(s.members, all)
}

// spread is an error unless each process that is left leads as many partitions, one more or less.
func (s *shared) spread() error {
	var leads []int
	led := 0
	for _, members := range s.members {
		n := 0
		for _, m := range members {
			if m == nil {
				continue
			}
			if term, _ := m.Term(); term != 0 {
				n++
			}
		}
		leads, led = append(leads, n), led+n
	}
	there := 0
	for _, members := range s.members {
		if members != nil {
			there++
		}
	}
	for i, n := range leads {
		if least := s.partitions / there; s.members[i] != nil && (n < least || n > least+1) || led != s.partitions {
			return fmt.Errorf("they lead %v of %d partitions", leads, s.partitions)
		}
	}
	return nil
}

// Whoever comes first leads all partitions, and lets others have theirs, without a redelivery. Those of
// one that leaves go to the others.
func TestProcessesShareThePartitionsOfAnOrderedLog(t *testing.T) {
	t.Parallel()
	const partitions = 12
	broker := brokertest.Start(t)
	connect := func() *Backend { return connectTo(t, Config{URL: "nats://" + broker.Address}) }
	first := connect()
	s := &shared{t: t, log: newLogName(), partitions: partitions}
	for i := range partitions {
		name := backend.Partition(s.log, i)
		if _, err := first.EnsureLog(ctxOf(t), backend.Log{Name: name, Ordered: true}); err != nil {
			t.Fatal(err)
		}
		if err := first.EnsureGroup(ctxOf(t), name, backend.Group{Name: "g"}); err != nil {
			t.Fatal(err)
		}
	}
	s.join(first)
	await.For(t, "one process to lead all", s.spread)
	for i := range partitions {
		publish(t, first, backend.Partition(s.log, i), "a", "b")
	}
	for range 3 {
		s.join(connect())
	}
	await.For(t, "four processes to lead three each", s.spread)
	for i := range partitions {
		for _, members := range s.members {
			if term, _ := members[i].Term(); term == 0 {
				continue
			}
			for _, want := range []string{"a", "b"} {
				d := receive(t, members[i])
				if string(d.Data) != want {
					t.Errorf("partition %d: received %s, want %s", i, d.Data, want)
				}
				ackAll(t, members[i], d)
			}
		}
	}
	began := time.Now()
	for _, m := range s.members[0] {
		if err := m.Close(); err != nil {
			t.Error(err)
		}
	}
	s.members[0] = nil
	await.For(t, "three processes to lead four each", s.spread)
	t.Logf("after %v", time.Since(began))
}
