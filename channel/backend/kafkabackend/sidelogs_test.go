package kafkabackend

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// makeSide creates a side log of a log.
func makeSide(t *testing.T, b *Backend, log, group string, ordered bool) string {
	t.Helper()
	name := backend.SideLog(log, group, "retry-1m")
	_, err := b.EnsureLog(ctxOf(t), backend.Log{Name: name, Ordered: ordered})
	must(t, err)
	must(t, b.EnsureGroup(ctxOf(t), name, backend.Group{Name: group}))
	return name
}

func TestASideLogHasOnePartition(t *testing.T) {
	t.Parallel()
	b := connectTo(t, Config{Brokers: startFake(t, 1).ListenAddrs(), Partitions: 5})
	log := makeLog(t, b, false, "g", "h")
	for group, ordered := range map[string]bool{"g": false, "h": true} {
		side := makeSide(t, b, log, group, ordered)
		if got := len(b.cluster.KnownLeaders(topicNamed(t, b, side))); got != 1 {
			t.Errorf("ordered %v: %d partitions, want 1", ordered, got)
		}
	}
}

func TestTopicsOfSideLogsSayWhatTheyAre(t *testing.T) {
	t.Parallel()
	const group = "6ba7b810-9dad-11d1-80b4-00c04fd430c8"
	long := strings.Repeat("n", 63)
	for log, want := range map[string]string{
		"default/greet-0":       "s.default.greet-0-6ba7b810-retry-1m.ID",
		"a.b/c_d":               "s.a-b.c-d-6ba7b810-retry-1m.ID",
		"noslash":               "s..noslash-6ba7b810-retry-1m.ID",
		long + "/" + long + "x": "s." + long + "." + long[:63-len("-6ba7b810-retry-1m")] + "-6ba7b810-retry-1m.ID",
	} {
		if got := topicOf("s.{namespace}.{name}.{id}", backend.SideLog(log, group, "retry-1m"), "ID"); got != want {
			t.Errorf("log %.20q: topic %s, want %s", log, got, want)
		}
	}
}

// asBefore marks a log or group as deleted in the catalog, but leaves its side logs behind. This simulates an older release, or a
// process that dies during the deletion.
func asBefore(t *testing.T, b *Backend, log, group string) {
	t.Helper()
	e, err := b.catalog.find(ctxOf(t), log)
	must(t, err)
	k, m := key(kindLogDeleted, e.Name), &marker{Deleted: time.Now(), Topics: []string{e.Topic}, Keys: [][]byte{e.key()}}
	if group != "" {
		k, m = key(kindGroupDeleted, []byte(e.Incarnation), []byte(group)), &marker{Deleted: time.Now()}
	}
	must(t, b.catalog.write(ctxOf(t), k, m))
}

func TestSideLogsGoAlsoWhenTheirLogWasDeletedByOthers(t *testing.T) {
	t.Parallel()
	c := Config{Brokers: startFake(t, 1).ListenAddrs(), Prefix: newPrefix(), Refresh: 50 * time.Millisecond}
	other := c
	other.Refresh = time.Hour
	b := connectTo(t, other)
	for _, group := range []string{"", "g"} {
		log := makeLog(t, b, false, "g")
		side := makeSide(t, b, log, "g", false)
		topic := topicNamed(t, b, side)
		sub := subscribe(t, b, side, "g", backend.Options{})
		asBefore(t, b, log, group)
		wantError(t, "Publish", b.Publish(ctxOf(t), side, &backend.Record{}), backend.ErrNotFound)
		_, err := sub.Receive(ctxOf(t))
		wantError(t, "Receive", err, backend.ErrNotFound)
		if all, err := b.SideLogs(ctxOf(t)); err != nil || slices.Contains(all, side) {
			t.Errorf("side logs are %q, %v", all, err)
		}
		// The next process that checks for orphans deletes the side log's topic.
		late := connectTo(t, c)
		await.For(t, "topic", func() error {
			if !late.cluster.UnknownToAll(ctxOf(t), topic) {
				return fmt.Errorf("topic %s is there", topic)
			}
			return nil
		})
		await.For(t, "claim", func() error {
			if n := len(b.catalog.orphans("")); n > 0 {
				return fmt.Errorf("%d claims are left", n)
			}
			return nil
		})
	}
}

// A side log is deleted with its log, and does not reappear when a log of the same name is created.
func TestASideLogIsOfOneLifeOfItsLog(t *testing.T) {
	t.Parallel()
	b := connectTo(t, Config{Brokers: startFake(t, 1).ListenAddrs(), Refresh: time.Hour})
	log := makeLog(t, b, false, "g")
	side := makeSide(t, b, log, "g", false)
	publish(t, b, side, "of the former one")
	asBefore(t, b, log, "")
	_, err := b.EnsureLog(ctxOf(t), backend.Log{Name: log})
	must(t, err)
	must(t, b.EnsureGroup(ctxOf(t), log, backend.Group{Name: "g"}))
	wantError(t, "Publish", b.Publish(ctxOf(t), side, &backend.Record{}), backend.ErrNotFound)
	makeSide(t, b, log, "g", false)
	publish(t, b, side, "new")
	if d := receive(t, subscribe(t, b, side, "g", backend.Options{})); string(d.Data) != "new" {
		t.Errorf("received %q", d.Data)
	}
	must(t, b.removeOrphans(ctxOf(t), ""))
	publish(t, b, side, "still there")
}

// A side log belongs to its group even if it was created before the group.
func TestDeletingAGroupDeletesSideLogsMadeBeforeIt(t *testing.T) {
	t.Parallel()
	b := connectTo(t, Config{Brokers: startFake(t, 1).ListenAddrs()})
	for _, made := range []bool{false, true} {
		log := makeLog(t, b, false)
		side := makeSide(t, b, log, "g", false)
		if made {
			must(t, b.EnsureGroup(ctxOf(t), log, backend.Group{Name: "g"}))
		}
		must(t, b.DeleteGroup(ctxOf(t), log, "g"))
		wantError(t, "Publish", b.Publish(ctxOf(t), side, &backend.Record{}), backend.ErrNotFound)
	}
}

// When a log's topic is deleted externally, its side logs are in other topics and must survive.
func TestSideLogsOutliveATopicDeletedBehindOurBack(t *testing.T) {
	t.Parallel()
	address := startFake(t, 1).ListenAddrs()[0]
	b := connectTo(t, Config{Brokers: []string{address}, Refresh: 100 * time.Millisecond})
	log := makeLog(t, b, false, "g")
	side := makeSide(t, b, log, "g", false)
	publish(t, b, side, "kept")
	topic := topicNamed(t, b, log)
	r := kmsg.NewDeleteTopicsRequest()
	r.TopicNames, r.Topics = []string{topic}, []kmsg.DeleteTopicsRequestTopic{{Topic: &topic}}
	_, err := r.RequestWith(ctxOf(t), client(t, address))
	must(t, err)
	wantError(t, "Publish", b.Publish(ctxOf(t), log, &backend.Record{}), backend.ErrNotFound)
	_, err = b.EnsureLog(ctxOf(t), backend.Log{Name: log})
	must(t, err)
	must(t, b.EnsureGroup(ctxOf(t), log, backend.Group{Name: "g"}))
	time.Sleep(500 * time.Millisecond) // long enough for several checks for orphans
	if d := receive(t, subscribe(t, b, side, "g", backend.Options{})); string(d.Data) != "kept" {
		t.Errorf("received %q", d.Data)
	}
	must(t, b.DeleteGroup(ctxOf(t), log, "g"))
	if all, err := b.SideLogs(ctxOf(t)); err != nil || len(all) > 0 {
		t.Errorf("side logs are %q, %v", all, err)
	}
}

func TestIsOurGroup_KnowsTheGroupsOfPartitions(t *testing.T) {
	t.Parallel()
	for id, want := range map[string]bool{partitionGroupID(newID(), 10): true, newID() + "-1-copy": false} {
		if got := isOurGroup("s", "s.g."+id); got != want {
			t.Errorf("group %s: ours %v", id, got)
		}
	}
}
