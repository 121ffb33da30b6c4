package kafkabackend

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/kafka/transport"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// firstOf returns the start offset of a log with one partition.
func firstOf(t *testing.T, b *Backend, log string) int64 {
	t.Helper()
	start, err := b.cluster.Offsets(ctxOf(t), transport.Earliest, transport.Partition{Topic: topicNamed(t, b, log), Index: 0})
	must(t, err)
	return start[0]
}

// settleTen publishes ten records, and acks the given number of them, oldest first.
func settleTen(t *testing.T, b *Backend, log, group string, first int) {
	t.Helper()
	sub := subscribe(t, b, log, group, backend.Options{})
	for i := range 10 {
		publish(t, b, log, fmt.Sprint(i))
	}
	for i := range 10 {
		if d := receive(t, sub); i < first {
			must(t, sub.Ack(d))
		}
	}
	must(t, sub.Close())
	await.For(t, "commit", unsettled(t, b, log, group, 10-first)) // poll, because Close may return before a slow broker has the commit
}

// removeTwice runs two passes of the remover, because a pass deletes only records that existed at the previous one.
func removeTwice(t *testing.T, b *Backend) {
	t.Helper()
	must(t, b.peers.join(ctxOf(t)))
	r := newRemover(b)
	for range 2 {
		if err := r.runOnce(ctxOf(t)); !errors.Is(err, errNoPosition) {
			must(t, err)
		}
	}
}

func TestWhatAllHaveSettledIsRemoved(t *testing.T) {
	t.Parallel()
	address := sharedBroker(t).Address
	for _, tt := range []struct {
		name   string
		others func(t *testing.T, topic string)
		want   int64
	}{
		{"ours", func(*testing.T, string) {}, 6},
		{"a slower group of another program", func(t *testing.T, topic string) {
			t.Helper()
			commitAs(t, address, "slow-"+newID(), topic, 3)
		}, 3},
		{"a faster one", func(t *testing.T, topic string) {
			t.Helper()
			commitAs(t, address, "fast-"+newID(), topic, 9)
		}, 6},
		{"a member that has committed nothing yet", func(t *testing.T, topic string) {
			t.Helper()
			memberOf(t, address, "new-"+newID(), topic, false)
		}, 0},
		{"a member by the newer protocol", func(t *testing.T, topic string) {
			t.Helper()
			memberOf(t, address, "newer-"+newID(), topic, true)
		}, 0},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			c := Config{Brokers: []string{address}, Prefix: newPrefix()}
			b := connectTo(t, c)
			log := makeLog(t, b, false, "g", "h")
			settleTen(t, b, log, "g", 8)
			must(t, b.DeleteGroup(ctxOf(t), log, "h"))
			must(t, b.EnsureGroup(ctxOf(t), log, backend.Group{Name: "late"}))
			settleTen(t, b, makeLog(t, b, false, "g"), "g", 10) // a second log, which no other program reads
			l, g, err := b.catalog.findGroup(ctxOf(t), log, "g")
			must(t, err)
			must(t, b.commitPositions(ctxOf(t), l, g, map[int32]position{0: {prefix: 6, acked: []int64{7}}}))
			tt.others(t, l.Topic)
			removeTwice(t, b)
			if n := firstOf(t, b, log); n != tt.want {
				t.Errorf("the first record is %d, want %d", n, tt.want)
			}
			if tt.want == 0 && b.Growing() == 0 {
				t.Error("the log does not count as growing")
			}
			sub := subscribe(t, b, log, "g", backend.Options{})
			for _, want := range []string{"6", "8", "9"} {
				if d := receive(t, sub); string(d.Data) != want {
					t.Errorf("received %q, want %q", d.Data, want)
				}
			}
			if n := b.Expired(); n != 0 {
				t.Errorf("%d records count as expired", n)
			}
		})
	}
}

// commitAs commits an offset for another program's consumer group.
func commitAs(t *testing.T, address, group, topic string, offset int64) {
	t.Helper()
	r := kmsg.NewOffsetCommitRequest()
	r.Group, r.Generation = group, -1
	p := kmsg.NewOffsetCommitRequestTopicPartition()
	p.Offset = offset
	r.Topics = []kmsg.OffsetCommitRequestTopic{{Topic: topic, Partitions: []kmsg.OffsetCommitRequestTopicPartition{p}}}
	c := client(t, address, kgo.MaxVersions(kversion.V3_0_0())) // later protocol versions identify topics by ID
	await.For(t, "commit", func() error {
		answer, err := r.RequestWith(ctxOf(t), c)
		if err == nil && answer.Topics[0].Partitions[0].ErrorCode != 0 {
			err = fmt.Errorf("error %d", answer.Topics[0].Partitions[0].ErrorCode)
		}
		return err
	})
}

// memberOf starts another program's consumer, which reads the topic but never commits.
func memberOf(t *testing.T, address, group, topic string, newer bool) {
	t.Helper()
	o := []kgo.Opt{
		kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic), kgo.DisableAutoCommit(),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
	}
	if newer {
		o = append(o, kgo.ServerSideBalancer())
	}
	if got := client(t, address, o...).PollRecords(ctxOf(t), 1); got.Err() != nil || got.NumRecords() != 1 {
		t.Fatalf("%d records, %v", got.NumRecords(), got.Err())
	}
}

// The broker does not reveal which topics a rebalancing group reads. That blocks removal in all topics, so this test must not run
// in parallel with others.
func TestARebalancingGroupMayReadAll(t *testing.T) {
	address := sharedBroker(t).Address
	b := connectTo(t, Config{Brokers: []string{address}})
	log := makeLog(t, b, false, "g")
	settleTen(t, b, log, "g", 10)
	leave := joinOnly(t, address, "busy-"+newID(), topicNamed(t, b, log))
	must(t, b.peers.join(ctxOf(t)))
	r := newRemover(b)
	must(t, r.runOnce(ctxOf(t)))
	wantError(t, "while the group rebalances", r.runOnce(ctxOf(t)), errRebalancing)
	if n := firstOf(t, b, log); n != 0 || b.Growing() != 1 {
		t.Errorf("the first record is %d, and %d logs count as growing", n, b.Growing())
	}
	leave()
	must(t, r.runOnce(ctxOf(t)))
	if n := firstOf(t, b, log); n != 10 || b.Growing() != 0 {
		t.Errorf("without the group the first record is %d, and %d logs count as growing", n, b.Growing())
	}
}

// joinOnly joins a group, posing as another program, and never completes the rebalance. The rebalance therefore lasts until the
// returned function is called.
func joinOnly(t *testing.T, address, group, topic string) (leave func()) {
	t.Helper()
	of := kmsg.NewConsumerMemberMetadata()
	of.Topics = []string{topic}
	p := kmsg.NewJoinGroupRequestProtocol()
	p.Name, p.Metadata = "range", of.AppendTo(nil)
	r := kmsg.NewJoinGroupRequest()
	r.Group, r.ProtocolType, r.SessionTimeoutMillis, r.RebalanceTimeoutMillis = group, "consumer", 60_000, 60_000
	r.Protocols = append(r.Protocols, p)
	c := client(t, address)
	await.For(t, "join the group", func() error {
		answer, err := r.RequestWith(ctxOf(t), c)
		if err == nil {
			r.MemberID = answer.MemberID // the broker requires a second join with this member ID
			err = kerr.ErrorForCode(answer.ErrorCode)
		}
		return err
	})
	return func() {
		l := kmsg.NewLeaveGroupRequest()
		m := kmsg.NewLeaveGroupRequestMember()
		m.MemberID = r.MemberID
		l.Group, l.MemberID, l.Members = group, r.MemberID, append(l.Members, m)
		_, err := l.RequestWith(ctxOf(t), c)
		must(t, err)
	}
}

func TestWhatAShareGroupHasYetToReadStays(t *testing.T) {
	t.Parallel()
	address := sharedBroker(t).Address
	for _, stopped := range []bool{false, true} {
		t.Run(fmt.Sprint("stopped ", stopped), func(t *testing.T) {
			t.Parallel()
			b := connectTo(t, Config{Brokers: []string{address}})
			log := makeLog(t, b, false, "g")
			settleTen(t, b, log, "g", 10)
			group := "share-" + newID()
			c := shareGroupOf(t, address, group, topicNamed(t, b, log))
			before := sharePosition(t, address, group)
			want := 0
			if stopped {
				c.Close()
				want = 1
			}
			must(t, b.peers.join(ctxOf(t)))
			r := newRemover(b)
			must(t, r.runOnce(ctxOf(t)))
			if err := r.runOnce(ctxOf(t)); stopped != errors.Is(err, errUnused) || !stopped && err != nil || b.Growing() != want {
				t.Errorf("the removal says %v, and %d logs count as growing, want %d", err, b.Growing(), want)
			}
			// The broker stores the position lazily, so it may catch up with the acks while the remover runs.
			if n, after := firstOf(t, b, log), sharePosition(t, address, group); n < before || n > min(after, 4) {
				t.Errorf("the first record is %d; the share group acked 4, and its position went from %d to %d", n, before, after)
			}
		})
	}
}

// shareGroupOf reads the topic with a share group, as another program would, and acks four records in two rounds.
func shareGroupOf(t *testing.T, address, group, topic string) *kgo.Client {
	t.Helper()
	set := kmsg.NewIncrementalAlterConfigsRequest()
	of := kmsg.NewIncrementalAlterConfigsRequestResource()
	of.ResourceType, of.ResourceName = kmsg.ConfigResourceTypeGroupConfig, group
	start := kmsg.NewIncrementalAlterConfigsRequestResourceConfig()
	start.Name, start.Value = "share.auto.offset.reset", kmsg.StringPtr("earliest")
	of.Configs = append(of.Configs, start)
	set.Resources = append(set.Resources, of)
	answer, err := set.RequestWith(ctxOf(t), client(t, address))
	must(t, err)
	must(t, kerr.ErrorForCode(answer.Resources[0].ErrorCode))
	c := client(t, address, kgo.ShareGroup(group), kgo.ConsumeTopics(topic), kgo.ShareMaxRecords(2), kgo.ShareMaxRecordsStrict())
	for range 2 {
		got := c.PollRecords(ctxOf(t), 2)
		if got.Err() != nil || got.NumRecords() != 2 {
			t.Fatalf("%d records, %v", got.NumRecords(), got.Err())
		}
		for _, r := range got.Records() {
			r.Ack(kgo.AckAccept)
		}
		must(t, c.FlushAcks(ctxOf(t)))
	}
	return c
}

// sharePosition waits until the broker has stored a position above 0 for a share group, and returns it.
func sharePosition(t *testing.T, address, group string) (at int64) {
	t.Helper()
	plain := client(t, address)
	await.For(t, "the share group's position", func() error {
		r := kmsg.NewDescribeShareGroupOffsetsRequest()
		g := kmsg.NewDescribeShareGroupOffsetsRequestGroup()
		g.GroupID = group
		r.Groups = append(r.Groups, g)
		answer, err := r.RequestWith(ctxOf(t), plain)
		if err == nil && len(answer.Groups[0].Topics) == 1 {
			at = answer.Groups[0].Topics[0].Partitions[0].StartOffset
		}
		if err == nil && at <= 0 {
			err = fmt.Errorf("none yet: %+v", answer.Groups[0])
		}
		return err
	})
	return at
}

// By default, logs created by earlier releases keep acked records, and new logs delete them. Config.Settled overrides both.
func TestSettledRecordsAreRemovedAsConfigured(t *testing.T) {
	t.Parallel()
	address := startFake(t, 1).ListenAddrs()[0]
	for _, tt := range []struct {
		made, now string
		want      int64
	}{
		{"", "", 10},
		{SettledKeep, "", 0},
		{SettledKeep, SettledRemove, 10},
	} {
		c := Config{Brokers: []string{address}, Prefix: newPrefix(), Settled: tt.made}
		b := connect(t, c)
		log := makeLog(t, b, false, "g")
		settleTen(t, b, log, "g", 10)
		closeBackend(t, b)
		c.Settled = tt.now
		b = connectTo(t, c)
		removeTwice(t, b)
		if n := firstOf(t, b, log); n != tt.want {
			t.Errorf("%+v: the first record is %d", tt, n)
		}
	}
}

// Exactly one of several processes deletes a log's acked records, and does so automatically.
func TestOneProcessRemovesWhatIsSettled(t *testing.T) {
	t.Parallel()
	address := startFake(t, 1).ListenAddrs()[0]
	c := Config{Brokers: []string{address}, Prefix: newPrefix(), Refresh: 10 * time.Millisecond}
	a, b := connectTo(t, c), connectTo(t, c)
	must(t, b.peers.join(ctxOf(t)))
	log := makeLog(t, a, false, "g")
	settleTen(t, a, log, "g", 10)
	await.For(t, "removal", func() error {
		if n := firstOf(t, a, log); n != 10 {
			return fmt.Errorf("the first record is %d", n)
		}
		return nil
	})
	await.For(t, "both to know each other", func() error {
		if m, n := len(a.peers.present()), len(b.peers.present()); m != 2 || n != 2 {
			return fmt.Errorf("they know of %d and %d processes", m, n)
		}
		return nil
	})
	if n := len(a.removable()) + len(b.removable()); n != 1 {
		t.Errorf("%d processes see to the log", n)
	}
}

func TestOurGroupsAreToldFromOthers(t *testing.T) {
	t.Parallel()
	b := &Backend{config: Config{Prefix: "s"}}
	for group, want := range map[string]bool{
		b.groupOf(&groupEntry{Group: "a.b", ID: newID()}): true,
		"s.audit": false, "s.": false, "s": false, "other.g." + newID(): false, "s.g.not-quite-so-random-abcdef": false,
	} {
		if got := isOurGroup("s", group); got != want {
			t.Errorf("group %s: ours %v", group, got)
		}
	}
	if errors.Is(errGroupsHidden, backend.ErrUnavailable) {
		t.Error("it is no use to try again")
	}
}
