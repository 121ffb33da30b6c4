package natsbackend

import (
	"errors"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/brokertest"
)

// abandon leaves a record at the end of its stream, as if its publisher had died before appending the usual dummy message (anchor).
func abandon(t *testing.T, b *Backend, log string) (sequence uint64) {
	t.Helper()
	_, subject := subjectOf(t, b, log)
	a, err := b.js.Publish(ctxOf(t), subject, []byte("accepted"))
	if err != nil {
		t.Fatal(err)
	}
	return a.Sequence
}

// endsAfter returns a check that the stream has a message, normally an anchor, after the given sequence.
func endsAfter(t *testing.T, b *Backend, log string, sequence uint64) func() error {
	return func() error {
		s, err := b.js.Stream(ctxOf(t), b.names.shardStream(shardOf(log)))
		if err == nil && s.CachedInfo().State.LastSeq <= sequence {
			err = errors.New("nothing follows")
		}
		return err
	}
}

func TestNoStreamEndsWithARecord(t *testing.T) {
	t.Parallel()
	s := startServer(t, ServerConfig{})
	b := connectTo(t, Config{Server: s})
	log := makeLog(t, b, false, "g", "h")
	sub := subscribe(t, b, log, "g", backend.Options{})
	for what, do := range map[string]func(){
		"a publish":        func() { publish(t, b, log, "1") },
		"an ack":           func() { ackAll(t, sub, receive(t, sub)) },
		"another process":  func() { connectTo(t, Config{Server: s}) },
		"a new connection": func() { _ = b.nc.ForceReconnect() },
		"a deletion": func() {
			if err := b.DeleteGroup(ctxOf(t), log, "h"); err != nil {
				t.Fatal(err)
			}
		},
	} {
		time.Sleep(2 * anchorInterval) // wait for the anchors triggered by earlier activity
		last := abandon(t, b, log)
		do()
		await.For(t, "anchor after "+what, endsAfter(t, b, log, last))
	}
}

func TestARecordThatWasLastForLongIsCopied(t *testing.T) {
	t.Parallel()
	var c Config
	var b *Backend
	var log string
	var last uint64
	// The record must be the stream's last message. On a slow machine, the dummy message from startup may land after the record;
	// if so, repeat the setup.
	for tries := 0; tries == 0 || tries < 4 && endsAfter(t, b, log, last)() == nil; tries++ {
		c = Config{URL: "nats://" + brokertest.Start(t).Address}
		b = connectTo(t, c)
		log = makeLog(t, b, false, "g")
		time.Sleep(2 * anchorInterval << tries)
		last = abandon(t, b, log)
		time.Sleep(abandoned)
	}
	for range 3 {
		connectTo(t, c)
	}
	await.For(t, "what follows the record", endsAfter(t, b, log, last))
	sub := subscribe(t, b, log, "g", backend.Options{})
	first, second := receive(t, sub), receive(t, sub)
	if string(first.Data) != "accepted" || string(second.Data) != "accepted" || first.Offset != last {
		t.Errorf("received %q and %q", first.Data, second.Data)
	}
	ackAll(t, sub, first, second)
	await.For(t, "records", settled(t, b, log, "g"))
}
