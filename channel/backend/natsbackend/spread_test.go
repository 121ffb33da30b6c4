package natsbackend

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/brokertest"
)

// shared is a fixture with a partitioned, ordered log and the processes that consume it as one group.
type shared struct {
	t          *testing.T
	log        string
	partitions int
	processes  []*Backend
	members    [][]*member // by process and partition
}

func newShared(t *testing.T, b *Backend, partitions int) *shared {
	t.Helper()
	s := &shared{t: t, log: newLogName(), partitions: partitions}
	for i := range partitions {
		name := backend.Partition(s.log, i)
		if _, err := b.EnsureLog(ctxOf(t), backend.Log{Name: name, Ordered: true}); err != nil {
			t.Fatal(err)
		}
		if err := b.EnsureGroup(ctxOf(t), name, backend.Group{Name: "g"}); err != nil {
			t.Fatal(err)
		}
	}
	return s
}

func (s *shared) join(b *Backend) {
	s.t.Helper()
	var all []*member
	for i := range s.partitions {
		all = append(all, subscribe(s.t, b, backend.Partition(s.log, i), "g", backend.Options{}))
	}
	s.processes, s.members = append(s.processes, b), append(s.members, all)
}

// ledAsAssigned counts the partitions that one process's members lead. It returns an error unless those are the partitions assigned
// to the process, because two processes that stand in for each other are about to swap.
func ledAsAssigned(members []*member) (led int, err error) {
	for partition, m := range members {
		term, _ := m.Term()
		if m.order.share.isOthers() == (term != 0) {
			return 0, fmt.Errorf("partition %d has the term %d, against the assignment", partition, term)
		}
		if term != 0 {
			led++
		}
	}
	return led, nil
}

// spread returns an error unless the remaining processes lead equal numbers of partitions, give or take one.
func (s *shared) spread() error {
	var leads []int
	led := 0
	for process, members := range s.members {
		n, err := ledAsAssigned(members)
		if err != nil {
			return fmt.Errorf("process %d: %w", process, err)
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

// The first process leads all partitions, and hands some over to later processes without a redelivery. When a process leaves, the
// others take over its partitions.
func TestProcessesShareThePartitionsOfAnOrderedLog(t *testing.T) {
	t.Parallel()
	const partitions = 12
	broker := brokertest.Start(t)
	connect := func() *Backend { return connectTo(t, Config{URL: "nats://" + broker.Address}) }
	first := connect()
	s := newShared(t, first, partitions)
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

// announce adds a fake process, which never takes a lease, to the list of processes. The announcement has no TTL, like a message
// that a killed server has restored and will never expire.
func (s *shared) announce(b *Backend) (subject string, err error) {
	subject = b.names.lease("there." + hashed(s.log+"\x00g") + ".absent")
	_, err = b.catalog.js.Publish(ctxOf(s.t), subject, []byte("absent"))
	return subject, err
}

// leadsOwnShare returns an error unless the one real process leads exactly the partitions assigned to it.
func (s *shared) leadsOwnShare() error {
	led, err := ledAsAssigned(s.members[0])
	if led == s.partitions {
		return errors.New("it leads all partitions")
	}
	return err
}

func TestAnAnnouncementThatIsNotRenewedIsRemoved(t *testing.T) {
	t.Parallel()
	b := connectTo(t, Config{URL: "nats://" + brokertest.Start(t).Address})
	s := newShared(t, b, 4)
	subject, err := s.announce(b)
	if err != nil {
		t.Fatal(err)
	}
	s.join(b)
	await.For(t, "the announcement to be removed", func() bool {
		revision, err := b.catalog.revisionOf(ctxOf(t), subject)
		return err == nil && revision == 0
	})
	await.For(t, "the process to lead all", s.spread)
}

func TestAPartitionIsDeliveredIfTheProcessWhoseTurnItIsDoesNotLeadIt(t *testing.T) {
	t.Parallel()
	b := connectTo(t, Config{URL: "nats://" + brokertest.Start(t).Address})
	s := newShared(t, b, 4)
	ctx, stop := context.WithCancel(t.Context())
	var announcing sync.WaitGroup
	defer announcing.Wait()
	defer stop()
	announcing.Go(func() {
		for sleep.For(ctx, spreadPoll/10) {
			if _, err := s.announce(b); err != nil {
				t.Error(err)
			}
		}
	})
	s.join(b)
	await.For(t, "the process to leave partitions to the other", s.leadsOwnShare)
	for i := range s.partitions {
		publish(t, b, backend.Partition(s.log, i), "a")
	}
	for _, m := range s.members[0] {
		// Poll instead of calling Receive, which could get a record by luck just before the member yields.
		await.For(t, "a record to be ready", func() bool {
			m.mu.Lock()
			defer m.mu.Unlock()
			return !m.mustWait()
		})
		ackAll(t, m, receive(t, m))
	}
}
