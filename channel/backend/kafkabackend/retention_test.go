package kafkabackend

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/kafkabroker"
)

// setTopic changes a topic's settings as an administrator would. A nil value restores the broker's default.
func setTopic(t *testing.T, address, topic string, settings map[string]*string) {
	t.Helper()
	change := kmsg.NewIncrementalAlterConfigsRequestResource()
	change.ResourceType, change.ResourceName = kmsg.ConfigResourceTypeTopic, topic
	for name, value := range settings {
		c := kmsg.NewIncrementalAlterConfigsRequestResourceConfig()
		if c.Name, c.Value = name, value; value == nil {
			c.Op = kmsg.IncrementalAlterConfigOpDelete
		}
		change.Configs = append(change.Configs, c)
	}
	r := kmsg.NewIncrementalAlterConfigsRequest()
	r.Resources = append(r.Resources, change)
	answer, err := r.RequestWith(ctxOf(t), client(t, address))
	must(t, err)
	must(t, kerr.ErrorForCode(answer.Resources[0].ErrorCode))
}

// inForce returns a topic's effective settings, including those inherited from the broker.
func inForce(t *testing.T, address, topic string) map[string]string {
	t.Helper()
	of := kmsg.NewDescribeConfigsRequestResource()
	of.ResourceType, of.ResourceName = kmsg.ConfigResourceTypeTopic, topic
	r := kmsg.NewDescribeConfigsRequest()
	r.Resources = append(r.Resources, of)
	answer, err := r.RequestWith(ctxOf(t), client(t, address))
	must(t, err)
	must(t, kerr.ErrorForCode(answer.Resources[0].ErrorCode))
	has := make(map[string]string)
	for _, c := range answer.Resources[0].Configs {
		if c.Value != nil {
			has[c.Name] = *c.Value
		}
	}
	return has
}

// The broker's default retention.bytes, here 1 MiB, must not delete records, even in topics that early releases created without
// that setting.
func TestNothingIsRemovedForItsSize(t *testing.T) {
	if testing.Short() {
		t.Skip("it starts a broker of its own")
	}
	t.Parallel()
	const n, each = 60, 100 << 10
	broker := kafkabroker.StartForTest(t, kafkabroker.Options{Properties: map[string]string{
		"log.retention.bytes": "1048576", "log.segment.bytes": "1048576", "log.retention.ms": "100000000",
		"log.retention.check.interval.ms": "200", "log.initial.task.delay.ms": "1",
	}})
	// With SettledKeep, topics keep the broker's small segment size. The test needs that, because only closed segments expire.
	c := Config{Brokers: []string{broker.Address}, Prefix: newPrefix(), Refresh: 100 * time.Millisecond, Settled: SettledKeep}
	b := connectTo(t, c)
	for _, older := range []bool{false, true} {
		log := makeLog(t, b, false, "g")
		topic := topicNamed(t, b, log)
		if older {
			const marker = "1000000" // once this value is visible, the broker has applied the change
			setTopic(t, broker.Address, topic, map[string]*string{"retention.bytes": nil, "retention.ms": nil, "flush.messages": value(marker)})
			await.For(t, "mend", func() error {
				if has := inForce(t, broker.Address, topic); has["flush.messages"] != marker || has["retention.bytes"] != "-1" || has["retention.ms"] != "-1" {
					return fmt.Errorf("retention.bytes=%s retention.ms=%s", has["retention.bytes"], has["retention.ms"])
				}
				return nil
			})
		}
		for i := range n {
			publish(t, b, log, fmt.Sprintf("%d %s", i, bytes.Repeat([]byte("x"), each)))
		}
		time.Sleep(time.Second) // long enough for five retention checks by the broker
		sub := subscribe(t, b, log, "g", backend.Options{})
		for i := range n {
			d := receive(t, sub)
			if nr, _, _ := strings.Cut(string(d.Data), " "); nr != fmt.Sprint(i) {
				t.Fatalf("older %v: received event %s, want %d", older, nr, i)
			}
			must(t, sub.Ack(d))
		}
		if err := b.Kept(log); err != nil {
			t.Errorf("older %v: %v", older, err)
		}
	}
	if n := b.Expired(); n != 0 {
		t.Errorf("%d records expired", n)
	}
}

// awaitFirstCheck waits for the retention check that runs right after Connect.
func awaitFirstCheck(t *testing.T, b *Backend) {
	t.Helper()
	await.For(t, "first look", func() error {
		b.retention.mu.Lock()
		defer b.retention.mu.Unlock()
		if len(b.retention.checked) < 2 {
			return errors.New("it has not ended")
		}
		return nil
	})
}

// checkAgain runs the retention check on all topics.
func checkAgain(t *testing.T, b *Backend) {
	t.Helper()
	b.retention.mu.Lock()
	clear(b.retention.checked)
	b.retention.mu.Unlock()
	must(t, b.retention.runOnce(ctxOf(t)))
}

func value(s string) *string { return &s }

// Settings that retain too little are corrected, but retention is never lowered.
func TestTopicsKeepWhatTheyShould(t *testing.T) {
	t.Parallel()
	address := startFake(t, 1).ListenAddrs()[0]
	c := Config{Brokers: []string{address}, Prefix: newPrefix(), Retention: 48 * time.Hour, Refresh: time.Hour}
	b := connectTo(t, c)
	awaitFirstCheck(t, b)
	topic := topicNamed(t, b, makeLog(t, b, false))
	catalog := c.Prefix + ".catalog"
	for _, tt := range []struct{ topic, name, is, want string }{
		{topic, "retention.ms", "1000", "172800000"},
		{topic, "retention.ms", "-1", "-1"},
		{topic, "retention.ms", "999999999", "999999999"},
		{topic, "retention.bytes", "1000000", "-1"},
		{topic, "cleanup.policy", "compact", "delete"},
		{topic, "message.timestamp.type", "CreateTime", "LogAppendTime"},
		{catalog, "cleanup.policy", "delete", "compact"},
		{catalog, "delete.retention.ms", "1", "86400000"},
	} {
		setTopic(t, address, tt.topic, map[string]*string{tt.name: value(tt.is)})
		checkAgain(t, b)
		if got := inForce(t, address, tt.topic)[tt.name]; got != tt.want {
			t.Errorf("%s=%s became %s, want %s", tt.name, tt.is, got, tt.want)
		}
	}
	if n := b.Expiring(); n != 0 {
		t.Errorf("%d topics could lose records", n)
	}
}

// Without permission to change a topic, the backend reports the wrong setting and how to fix it.
func TestWhatCannotBeMendedIsSaid(t *testing.T) {
	t.Parallel()
	fakes := startFake(t, 1)
	b := connectTo(t, Config{Brokers: fakes.ListenAddrs(), Refresh: time.Hour})
	awaitFirstCheck(t, b)
	log, other := makeLog(t, b, false), makeLog(t, b, false)
	setTopic(t, fakes.ListenAddrs()[0], topicNamed(t, b, log), map[string]*string{"retention.bytes": value("1000000")})
	refuseChanges(fakes)
	checkAgain(t, b)
	err := b.Kept(log)
	if !errors.Is(err, ErrExpiring) || !strings.Contains(err.Error(), "retention.bytes=1000000; set it to -1") {
		t.Errorf("Kept: %v", err)
	}
	if err := b.Kept(other); err != nil {
		t.Errorf("Kept of another log: %v", err)
	}
	if n := b.Expiring(); n != 1 {
		t.Errorf("%d topics could lose records, want 1", n)
	}
}

func TestACatalogThatCouldExpireConcernsAllLogs(t *testing.T) {
	t.Parallel()
	fakes := startFake(t, 1)
	b := connectTo(t, Config{Brokers: fakes.ListenAddrs(), Refresh: time.Hour})
	log := makeLog(t, b, false)
	awaitFirstCheck(t, b)
	setTopic(t, fakes.ListenAddrs()[0], b.catalog.reader.Partition.Topic, map[string]*string{"cleanup.policy": value("delete")})
	refuseChanges(fakes)
	checkAgain(t, b)
	if err := b.Kept(log); !errors.Is(err, ErrExpiring) || !strings.Contains(err.Error(), "cleanup.policy=delete") {
		t.Errorf("Kept: %v", err)
	}
}

// refuseChanges makes the brokers reject changes of topic settings as unauthorized.
func refuseChanges(fakes *kfake.Cluster) {
	fakes.ControlKey(int16(kmsg.IncrementalAlterConfigs), func(r kmsg.Request) (kmsg.Response, error, bool) {
		fakes.KeepControl()
		answer := r.ResponseKind().(*kmsg.IncrementalAlterConfigsResponse)
		for _, asked := range r.(*kmsg.IncrementalAlterConfigsRequest).Resources {
			a := kmsg.NewIncrementalAlterConfigsResponseResource()
			a.ResourceType, a.ResourceName, a.ErrorCode = asked.ResourceType, asked.ResourceName, kerr.TopicAuthorizationFailed.Code
			answer.Resources = append(answer.Resources, a)
		}
		return answer, nil, true
	})
}

// The backend reports unacked records that are about to expire, and reports them again once they have expired.
func TestEventsThatExpireAreToldOf(t *testing.T) {
	t.Parallel()
	fakes := startFake(t, 1)
	b := connectTo(t, Config{Brokers: fakes.ListenAddrs(), Retention: time.Minute, Refresh: time.Hour})
	awaitFirstCheck(t, b)
	log := makeLog(t, b, false, "g")
	sub := subscribe(t, b, log, "g", backend.Options{Window: 1})
	publish(t, b, log, "1", "2", "3", "4")
	receive(t, sub)
	must(t, b.retention.runOnce(ctxOf(t)))
	must(t, b.Kept(log))
	b.retention.mu.Lock()
	b.retention.finite[log] = time.Millisecond
	b.retention.mu.Unlock()
	b.retention.checkAge(ctxOf(t))
	if err := b.Kept(log); !errors.Is(err, ErrExpiring) || !strings.Contains(err.Error(), "set a longer retention") {
		t.Errorf("Kept, of what is about to expire: %v", err)
	}
	must(t, sub.Close())
	topic := topicNamed(t, b, log)
	r := kmsg.NewDeleteRecordsRequest()
	r.Topics = []kmsg.DeleteRecordsRequestTopic{{Topic: topic, Partitions: []kmsg.DeleteRecordsRequestTopicPartition{{Offset: 3}}}}
	_, err := r.RequestWith(ctxOf(t), client(t, fakes.ListenAddrs()[0]))
	must(t, err)
	sub = subscribe(t, b, log, "g", backend.Options{})
	if d := receive(t, sub); string(d.Data) != "4" {
		t.Errorf("received %q", d.Data)
	}
	if err := b.Kept(log); !errors.Is(err, ErrExpired) || b.Expired() != 3 {
		t.Errorf("Kept, of what has expired: %v; %d expired", err, b.Expired())
	}
}
