package kafkabackend

import (
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

func TestAnExistingLogIsKeptForEverOnceThatIsAskedFor(t *testing.T) {
	t.Parallel()
	address := startFake(t, 1).ListenAddrs()[0]
	b := connectTo(t, Config{Brokers: []string{address}, Retention: time.Hour, Refresh: 20 * time.Millisecond})
	log := makeLog(t, b, true, "g")
	topic := topicNamed(t, b, log)
	keepsFor(t, address, topic, hour)
	ensure(t, b, backend.Log{Name: log, Ordered: true, Retention: backend.Forever})
	keepsFor(t, address, topic, unlimited)
}

func TestAServiceThatKeepsNothingForEverGivesTheDefaultRetention(t *testing.T) {
	t.Parallel()
	fakes := startFake(t, 1)
	refuseSettings(fakes, eventHubsRefuse)
	b := connectTo(t, Config{Brokers: fakes.ListenAddrs(), Retention: 10 * time.Minute})
	l := backend.Log{Name: "test/forever", Retention: backend.Forever}
	ensure(t, b, l)
	publish(t, b, l.Name, "1")
	// Pretend that a later check found a one-hour retention and could not change it. Kept must still report no error.
	topic := topicNamed(t, b, l.Name)
	b.retention.note([]topicRules{{topic: topic, log: l.Name, rules: b.rulesOf(l.Name)}},
		map[string]map[string]string{topic: {retentionTime: hour}}, backend.ErrUnavailable)
	if err := b.Kept(l.Name); err != nil {
		t.Errorf("a false alarm: %v", err)
	}
}
