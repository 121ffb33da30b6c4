package natsbackend

import (
	"context"
	"fmt"
	"path/filepath"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/testlog"
)

// A restarted process reads its predecessor's acks. The files are deleted once the server has processed those acks.
func TestAckFilesOutliveTheirProcessAndNotTheirUse(t *testing.T) {
	dir := t.TempDir()
	var said testlog.Buffer
	one, two := consumer("log", "one"), consumer("log", "two")
	ack := func(sequence uint64) *metadata {
		return &metadata{sequence: sequence, stored: time.Unix(int64(sequence), 5)}
	}
	process := func(f func(a *ackFiles)) {
		t.Helper()
		synctest.Test(t, func(t *testing.T) {
			a, err := openAckFiles(dir, true, said.Logger())
			if err != nil {
				t.Fatal(err)
			}
			ctx, stop := context.WithCancel(t.Context())
			go a.run(ctx)
			f(a)
			time.Sleep(ackWrite)
			stop()
			synctest.Wait()
		})
	}
	files := func() int {
		all, err := filepath.Glob(filepath.Join(dir, ackFilePrefix+"*"))
		if err != nil {
			t.Fatal(err)
		}
		return len(all)
	}
	process(func(a *ackFiles) {
		for sequence := range uint64(30) {
			a.add(one, ack(sequence))
			a.add(two, ack(100+sequence))
			time.Sleep(time.Second)
		}
	})
	if n := files(); n < 2 {
		t.Errorf("%d files for 30 s", n)
	}
	process(func(a *ackFiles) {
		acks := a.take(one)
		for sequence := range uint64(30) {
			if !acks.has(ack(sequence)) {
				t.Errorf("the ack of record %d is forgotten", sequence)
			}
		}
		if other := ack(7); acks.has(ack(107)) || acks.has(&metadata{sequence: 7, stored: other.stored.Add(1)}) {
			t.Error("a record was taken for another that was acked")
		}
		a.settled(one, 1000)
		a.settled(two, 99)
	})
	if n := files(); n < 2 {
		t.Errorf("%d files while a consumer has something to settle", n)
	}
	process(func(a *ackFiles) {
		a.settled(one, 1000)
		a.settled(two, 1000)
	})
	if n := files(); n != 0 || said.String() != "" {
		t.Errorf("%d files are left when all is settled; %s", n, said.String())
	}
}

// An ack must be remembered until the server has processed it, because a slow server may redeliver the record until then.
func TestRecentAcksAreKeptUntilTheServerHasSettledThem(t *testing.T) {
	t.Parallel()
	b := connectTo(t, Config{Server: startServer(t, ServerConfig{SyncAlways: true})})
	log := makeLog(t, b, false, "g")
	m := subscribe(t, b, log, "g", backend.Options{})
	const records = 2 * fewAcks
	for i := range records {
		publish(t, b, log, fmt.Sprint(i))
		ackAll(t, m, receive(t, m))
	}
	await.For(t, "acks to be forgotten", func() error {
		m.mu.Lock()
		defer m.mu.Unlock()
		if n := m.recentAcks.len(); n > 0 {
			return fmt.Errorf("%d are kept", n)
		}
		return nil
	})
	if info, err := b.consumerInfo(ctxOf(t), m.entry.shard, m.consumer); err != nil || info.NumAckPending > 0 {
		t.Errorf("they are forgotten while %d have yet to be settled, %v", info.NumAckPending, err)
	}
}
