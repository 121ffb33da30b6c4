package kafkabackend

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

func ensure(t *testing.T, b *Backend, l backend.Log) {
	t.Helper()
	_, err := b.EnsureLog(ctxOf(t), l)
	must(t, err)
}

// keepsFor waits until a topic's retention.ms equals want.
func keepsFor(t *testing.T, address, topic, want string) {
	t.Helper()
	await.For(t, "retention of "+topic, func() error {
		if is := inForce(t, address, topic)[retentionTime]; is != want {
			return fmt.Errorf("it is %s, want %s", is, want)
		}
		return nil
	})
}

const hour, day, week = "3600000", "86400000", "604800000"

// A log's partitions and side logs inherit its settings. Other logs use the values in Config.
func TestALogHasReplicasAndRetentionOfItsOwn(t *testing.T) {
	t.Parallel()
	fakes := startFake(t, 3)
	address := fakes.ListenAddrs()[0]
	b := connectTo(t, Config{Brokers: fakes.ListenAddrs(), Replicas: 1, Retention: 24 * time.Hour})
	l := backend.Log{Name: "test/own", Replicas: 3, Retention: time.Hour}
	ensure(t, b, l)
	must(t, b.EnsureGroup(ctxOf(t), l.Name, backend.Group{Name: "g"}))
	partition := backend.Partition(l.Name, 1)
	ensure(t, b, backend.Log{Name: partition, Replicas: 1, Retention: time.Minute}) // a partition's own settings are ignored
	for _, tt := range []struct {
		log, keeps, inSync string
		replicas           int
	}{
		{l.Name, hour, "2", 3},
		{partition, hour, "2", 3},
		{makeSide(t, b, l.Name, "g", false), hour, "2", 3},
		{makeLog(t, b, false), day, "1", 1},
	} {
		topic := topicNamed(t, b, tt.log)
		has := inForce(t, address, topic)
		if n := copiesOf(t, address, topic); n != tt.replicas || has[retentionTime] != tt.keeps || has[minInSync] != tt.inSync {
			t.Errorf("%s: %d replicas, %s in sync, kept for %s; want %+v", tt.log, n, has[minInSync], has[retentionTime], tt)
		}
	}
	if !b.Adjusted(l) || b.Adjusted(backend.Log{Name: l.Name}) || !b.Adjusted(backend.Log{Name: "test/none", Replicas: 2}) {
		t.Error("Adjusted does not tell whether there is something to change")
	}
}

// Every process enforces a changed retention, even one that starts later and never calls EnsureLog.
func TestTopicsFollowTheRetentionOfTheirLog(t *testing.T) {
	t.Parallel()
	fakes := startFake(t, 3)
	address := fakes.ListenAddrs()[0]
	c := Config{Brokers: fakes.ListenAddrs(), Prefix: newPrefix(), Replicas: 1, Retention: 24 * time.Hour, Refresh: time.Hour}
	b := connectTo(t, c)
	c.Refresh = 20 * time.Millisecond
	other := connectTo(t, c)
	l := backend.Log{Name: "test/own"}
	ensure(t, b, l)
	must(t, b.EnsureGroup(ctxOf(t), l.Name, backend.Group{Name: "g"}))
	topics := []string{topicNamed(t, b, l.Name), topicNamed(t, b, makeSide(t, b, l.Name, "g", false))}
	for _, tt := range []struct {
		own  time.Duration
		want string
	}{
		{7 * 24 * time.Hour, week},
		{time.Hour, hour},
		{0, day},
		{7 * 24 * time.Hour, week},
		{0, week}, // stays a week: lowering it to the default of a day would delete events unasked
	} {
		l.Retention, l.Replicas = tt.own, 3
		ensure(t, b, l)
		for _, topic := range topics {
			keepsFor(t, address, topic, tt.want)
		}
	}
	if n := copiesOf(t, address, topics[0]); n != 1 {
		t.Errorf("a topic that exists has %d replicas", n)
	}
	if n := copiesOf(t, address, topicNamed(t, b, makeSide(t, b, l.Name, "h", false))); n != 3 {
		t.Errorf("a topic that was made later has %d replicas, want 3", n)
	}

	l.Retention = time.Hour
	ensure(t, b, l)
	keepsFor(t, address, topics[0], hour)
	must(t, other.Close(ctxOf(t)))
	setTopic(t, address, topics[0], map[string]*string{retentionTime: value("-1")}) // simulate an older release, which resets the retention
	connectTo(t, c)
	keepsFor(t, address, topics[0], hour)
}

// A log's settings are deleted with it, so a new log of the same name does not inherit them.
func TestSettingsOfALogEndWithIt(t *testing.T) {
	t.Parallel()
	b := connectTo(t, Config{Brokers: startFake(t, 1).ListenAddrs()})
	l := backend.Log{Name: "test/own", Retention: time.Hour}
	ensure(t, b, l)
	must(t, b.DeleteLog(ctxOf(t), l.Name))
	b.catalog.mu.Lock()
	left := len(b.catalog.own)
	b.catalog.mu.Unlock()
	if left != 0 {
		t.Errorf("settings of %d logs are left", left)
	}
	ensure(t, b, backend.Log{Name: l.Name})
	if s := b.catalog.ownOf(l.Name); s != (ownSettings{}) {
		t.Errorf("the next log has %+v", s)
	}
}

// After asking for more replicas than the cluster has brokers, a retry with fewer must work.
func TestTooManyReplicasCanBeCorrected(t *testing.T) {
	t.Parallel()
	fakes := startFake(t, 2)
	b := connectTo(t, Config{Brokers: fakes.ListenAddrs()})
	l := backend.Log{Name: "test/own", Replicas: 5}
	if _, err := b.EnsureLog(ctxOf(t), l); err == nil {
		t.Fatal("two brokers have made five replicas")
	}
	l.Replicas = 2
	ensure(t, b, l)
	if n := copiesOf(t, fakes.ListenAddrs()[0], topicNamed(t, b, l.Name)); n != 2 {
		t.Errorf("%d replicas, want 2", n)
	}
}

// If waiting events are about to outlive the log's retention, the error says so, and says where to raise the retention.
func TestEventsThatWaitForLongerThanTheirLogKeepsThemAreToldOf(t *testing.T) {
	t.Parallel()
	fakes := startFake(t, 1)
	b := connectTo(t, Config{Brokers: fakes.ListenAddrs(), Refresh: time.Hour})
	awaitFirstCheck(t, b)
	l := backend.Log{Name: "test/own", Retention: time.Minute}
	ensure(t, b, l)
	must(t, b.EnsureGroup(ctxOf(t), l.Name, backend.Group{Name: "g"}))
	sub := subscribe(t, b, l.Name, "g", backend.Options{Window: 1})
	publish(t, b, l.Name, "1")
	receive(t, sub)
	checkAgain(t, b)
	must(t, b.Kept(l.Name))
	b.retention.mu.Lock()
	if keeps := b.retention.finite[l.Name]; keeps != time.Minute {
		t.Errorf("it is taken to keep its records for %v", keeps)
	}
	b.retention.finite[l.Name] = time.Millisecond // shorten the cached retention, so that the record seems about to expire
	b.retention.mu.Unlock()
	b.retention.checkAge(ctxOf(t))
	if err := b.Kept(l.Name); !errors.Is(err, ErrExpiring) || !strings.Contains(err.Error(), "set a longer retention for the channel") {
		t.Errorf("Kept: %v", err)
	}
}

// If a topic's retention is too long and cannot be lowered, its events must not be reported as at risk.
func TestATopicThatCannotBeMadeToKeepLessIsNoRisk(t *testing.T) {
	t.Parallel()
	fakes := startFake(t, 1)
	b := connectTo(t, Config{Brokers: fakes.ListenAddrs(), Refresh: time.Hour})
	awaitFirstCheck(t, b)
	l := backend.Log{Name: "test/own", Retention: 24 * time.Hour}
	ensure(t, b, l)
	refuseChanges(fakes)
	l.Retention = time.Hour
	ensure(t, b, l)
	checkAgain(t, b)
	if err := b.Kept(l.Name); err != nil || b.Expiring() != 0 {
		t.Errorf("Kept: %v, %d topics could lose records", err, b.Expiring())
	}
}
