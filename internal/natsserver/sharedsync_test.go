package natsserver

import (
	"context"
	"log/slog"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// The power failure tests are in internal/natsserver/store.

const testTimeout = 30 * time.Second

// startUntended starts a server with SyncAlways and a stream "s", but without shared syncs.
func startUntended(t *testing.T, c jetstream.StreamConfig) (*server.Server, jetstream.JetStream) {
	t.Helper()
	s, err := server.NewServer(&server.Options{DontListen: true, NoSigs: true, JetStream: true, StoreDir: t.TempDir(), SyncAlways: true})
	if err != nil {
		t.Fatal(err)
	}
	s.Start()
	t.Cleanup(func() { s.Shutdown(); s.WaitForShutdown() })
	conn, err := nats.Connect("", nats.InProcessServer(s))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(conn.Close)
	js, err := jetstream.New(conn, jetstream.WithDefaultTimeout(testTimeout))
	if err == nil {
		c.Name = "s"
		_, err = js.CreateStream(t.Context(), c)
	}
	if err != nil {
		t.Fatal(err)
	}
	return s, js
}

// startStream is like startUntended, but also calls tend once and then publishes one message.
func startStream(t *testing.T, c jetstream.StreamConfig, log *slog.Logger) (*server.Server, jetstream.JetStream) {
	t.Helper()
	s, js := startUntended(t, c)
	err := reach(func() { tend(s, nil, log) })
	if err == nil {
		_, err = js.Publish(t.Context(), "s", nil)
	}
	if err != nil {
		t.Fatal(err)
	}
	return s, js
}

func TestOnlyVersionsThatHaveHadAPowerCutShareSyncs(t *testing.T) {
	t.Parallel()
	for version, want := range map[string]bool{server.VERSION: true, server.VERSION + "0": false, server.VERSION + "-RC.1": false} {
		s, js := startUntended(t, jetstream.StreamConfig{Discard: jetstream.DiscardNew})
		var logged strings.Builder
		shareSyncs(s, version, slog.New(slog.NewTextHandler(&logged, nil)))() // stopping immediately still runs one pass of tend
		if _, err := js.Publish(t.Context(), "s", nil); err != nil {
			t.Fatal(err)
		}
		if shares := !blocksOf(fileStreamsOf(s)[0].files, nil).syncAlways.Load(); shares != want || strings.Contains(logged.String(), unshared) == want {
			t.Errorf("%s: shares syncs: %t, with the log %q; see powerCutVersions", version, shares, &logged)
		}
	}
}

func TestOnlyStreamsThatKeepTheirMessagesShareSyncs(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		config jetstream.StreamConfig
		shares bool
	}{
		"logs":          {jetstream.StreamConfig{Discard: jetstream.DiscardNew}, true},
		"bounded logs":  {jetstream.StreamConfig{Discard: jetstream.DiscardNew, MaxMsgsPerSubject: 5, DiscardNewPerSubject: true}, true},
		"the catalog":   {jetstream.StreamConfig{Discard: jetstream.DiscardNew, MaxMsgsPerSubject: 1}, false},
		"a ring buffer": {jetstream.StreamConfig{MaxMsgs: 5}, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, js := startStream(t, tt.config, slog.New(slog.DiscardHandler))
			b := blocksOf(fileStreamsOf(s)[0].files, nil)
			check := func(when string) {
				if b.syncAlways.Load() == tt.shares || b.syncOnFlush.Load() != tt.shares {
					t.Errorf("%s: syncAlways %v, syncOnFlush %v", when, b.syncAlways.Load(), b.syncOnFlush.Load())
				}
			}
			check("at first")
			tt.config.Name, tt.config.Subjects = "s", []string{"s", "more"}
			_, changed := js.UpdateStream(t.Context(), tt.config)
			if _, err := js.Publish(t.Context(), "more", nil); err != nil || changed != nil {
				t.Fatal(changed, err)
			}
			check("after a change of subjects")
		})
	}
}

// A rollup can call sync between takeOver and installGate. That call must not yet turn off the server's own sync per write.
func TestAStreamSyncsEachWriteUntilItHasAGate(t *testing.T) {
	t.Parallel()
	s, js := startUntended(t, jetstream.StreamConfig{Discard: jetstream.DiscardNew, AllowRollup: true})
	b := blocksOf(fileStreamsOf(s)[0].files, nil)
	b.takeOver()
	for range 2 {
		if _, err := js.PublishMsg(t.Context(), &nats.Msg{Subject: "s", Header: nats.Header{"Nats-Rollup": {"sub"}}}); err != nil {
			t.Fatal(err)
		}
	}
	if !b.syncAlways.Load() {
		t.Error("the stream would confirm messages that nobody syncs")
	}
}

// The first sync must cover older blocks too. After a kill, the server confirms a retried publish as a duplicate without writing
// it again, so the original message must be on disk.
func TestTheFirstSyncCoversTheBlocksThatAKilledProcessHasFilledAtOnce(t *testing.T) {
	t.Parallel()
	const blocks = 6
	s, js := startUntended(t, jetstream.StreamConfig{Discard: jetstream.DiscardNew, MaxBytes: 127_000}) // blocks of 32 KB
	for range blocks {
		if _, err := js.Publish(t.Context(), "s", make([]byte, 20_000)); err != nil {
			t.Fatal(err)
		}
	}
	b := blocksOf(fileStreamsOf(s)[0].files, nil)
	b.takeOver()
	if files, _, err := b.unsynced(false); err != nil || len(files) != blocks {
		t.Errorf("the first sync is of %v, %v; want %d blocks", files, err, blocks)
	}
}

func TestABlockIsSyncedByItsNameOnceTheServerHasClosedIt(t *testing.T) {
	t.Parallel()
	closed, err := os.Create(t.TempDir() + "/1.blk")
	if err == nil {
		err = closed.Close()
	}
	if err != nil {
		t.Fatal(err)
	}
	for name, fails := range map[string]bool{closed.Name(): false, closed.Name() + ".removed": false, os.DevNull: true} {
		if err := (blockFile{name, closed}).sync(); (err != nil) != fails {
			t.Errorf("%s: %v", name, err)
		}
	}
}

type writerFunc func([]byte) (int, error)

func (w writerFunc) Write(p []byte) (int, error) { return w(p) }

func TestAMessageThatCannotBeSyncedIsNotConfirmed(t *testing.T) {
	t.Parallel()
	ctx, logged := context.WithCancel(t.Context())
	defer logged()
	log := slog.New(slog.NewTextHandler(writerFunc(func(p []byte) (int, error) { logged(); return len(p), nil }), nil))
	s, js := startStream(t, jetstream.StreamConfig{Discard: jetstream.DiscardNew}, log)
	// Use the null device to simulate a failing sync: writing to it succeeds, but syncing it fails.
	null, err := os.OpenFile(os.DevNull, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	block := blockOf(blocksOf(fileStreamsOf(s)[0].files, nil).list.Index(0).Elem())
	block.mu.Lock()
	err, *block.open = (*block.open).Close(), null
	block.mu.Unlock()
	if err != nil {
		t.Fatal(err)
	}
	first, err := js.PublishAsync("s", nil)
	if err != nil {
		t.Fatal(err)
	}
	select {
	case <-ctx.Done():
	case <-first.Ok():
		t.Fatal("it is confirmed")
	}
	// The health check must report a write error, because that is what triggers a restart of the embedded server.
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	for {
		_ = js.Conn().Publish("s", nil) // Keep publishing, because the stream notices the error only when it stores a message.
		if errs := s.Healthz(&server.HealthzOptions{Details: true}).Errors; len(errs) > 0 && strings.Contains(errs[0].Error, "write error") {
			break
		}
		if !sleep.For(ctx, time.Millisecond) {
			t.Fatal("the server is still healthy")
		}
	}
	select {
	case <-first.Ok():
		t.Error("it is confirmed")
	default:
	}
}
