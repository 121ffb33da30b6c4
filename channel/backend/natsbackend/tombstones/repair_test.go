package tombstones

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

const syncInterval = 200 * time.Millisecond

func startServer(t *testing.T, dir string) (jetstream.JetStream, func()) {
	t.Helper()
	s, err := server.NewServer(&server.Options{
		DontListen: true, JetStream: true, StoreDir: dir, SyncInterval: syncInterval, NoSigs: true, NoLog: true,
	})
	if err != nil {
		t.Fatal(err)
	}
	s.Start()
	if !s.ReadyForConnections(30 * time.Second) {
		t.Fatal("the server does not become ready")
	}
	nc, err := nats.Connect("", nats.InProcessServer(s))
	if err != nil {
		t.Fatal(err)
	}
	js, err := jetstream.New(nc, jetstream.WithPublishAsyncMaxPending(1000))
	if err != nil {
		t.Fatal(err)
	}
	return js, func() { nc.Close(); s.Shutdown(); s.WaitForShutdown() }
}

const (
	published = 4000
	kept      = 10
)

// killed returns the directory of a server that was killed after compacting its files. Its stream ends with unacked records.
func killed(t *testing.T) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	dir := t.TempDir()
	js, stop := startServer(t, dir)
	defer stop()
	stream, err := js.CreateStream(ctx, jetstream.StreamConfig{
		Name: "s", Subjects: []string{"x"}, Retention: jetstream.InterestPolicy, Discard: jetstream.DiscardNew,
		MaxBytes: 127_000, // a low limit makes the server use small block files
	})
	if err != nil {
		t.Fatal(err)
	}
	c, err := stream.CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: "c", AckPolicy: jetstream.AckExplicitPolicy, MaxAckPending: -1})
	if err != nil {
		t.Fatal(err)
	}
	for range published {
		if _, err := js.PublishAsync("x", nil, jetstream.WithStallWait(time.Minute)); err != nil {
			t.Fatal(err)
		}
	}
	<-js.PublishAsyncComplete()
	for done := 0; done < published-kept; {
		batch, err := c.Fetch(min(500, published-kept-done))
		if err != nil {
			t.Fatal(err)
		}
		for m := range batch.Messages() {
			if err := m.Ack(); err != nil {
				t.Fatal(err)
			}
			done++
		}
	}
	time.Sleep(10 * syncInterval)
	// Copy the files of the running server to simulate a kill.
	copied := t.TempDir()
	if err := os.CopyFS(copied, os.DirFS(dir)); err != nil {
		t.Fatal(err)
	}
	return copied
}

// recordsIn starts a server on dir, counts its records, and shuts it down cleanly.
func recordsIn(t *testing.T, dir string) int {
	t.Helper()
	js, stop := startServer(t, dir)
	defer stop()
	s, err := js.Stream(t.Context(), "s")
	if err != nil {
		t.Fatal(err)
	}
	return int(s.CachedInfo().State.Msgs)
}

func mend(t *testing.T, dir string) (log string) {
	t.Helper()
	var b strings.Builder
	Mend(dir, slog.New(slog.NewTextHandler(&b, nil)))
	return b.String()
}

func TestARecordThatNobodyAckedSurvivesItsFalseTombstone(t *testing.T) {
	t.Parallel()
	dir := killed(t)
	asItWas := t.TempDir()
	if err := os.CopyFS(asItWas, os.DirFS(dir)); err != nil {
		t.Fatal(err)
	}
	if n := recordsIn(t, asItWas); n == kept {
		t.Skip("this version of the server marks no record by mistake")
	}
	if log := mend(t, dir); !strings.Contains(log, "stream=s") {
		t.Errorf("the log does not say what was kept: %q", log)
	}
	if log := mend(t, dir); log != "" {
		t.Errorf("mended twice: %q", log)
	}
	if n := recordsIn(t, dir); n != kept {
		t.Errorf("%d records are left, want %d", n, kept)
	}
}

// After a clean shutdown the server does not rescan its blocks, so Mend skips them too.
func TestBlocksAreReadOnlyAfterAKill(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	js, stop := startServer(t, dir)
	_, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "s", Subjects: []string{"x"}})
	if err == nil {
		_, err = js.Publish(t.Context(), "x", nil)
	}
	if err != nil {
		t.Fatal(err)
	}
	for _, ended := range []bool{false, true} {
		if ended {
			stop()
		}
		blocks, err := blocksIn(filepath.Join(dir, "jetstream", "$G", "streams", "s", "msgs"), "s")
		if err != nil || len(blocks) != 1 {
			t.Fatalf("%d blocks, %v", len(blocks), err)
		}
		if got := stoppedCleanly(blocks[0]); got != ended {
			t.Errorf("ended in order: %v, want %v", got, ended)
		}
	}
}

// Mend must not bring back acked records.
func TestWhatWasDeletedStaysDeleted(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	js, stop := startServer(t, dir)
	defer stop()
	s, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "s", Subjects: []string{"x"}})
	if err != nil {
		t.Fatal(err)
	}
	for range 3 {
		if _, err := js.Publish(t.Context(), "x", nil); err != nil {
			t.Fatal(err)
		}
	}
	if err := s.DeleteMsg(t.Context(), 3); err != nil {
		t.Fatal(err)
	}
	copied := t.TempDir()
	if err := os.CopyFS(copied, os.DirFS(dir)); err != nil {
		t.Fatal(err)
	}
	if log := mend(t, copied); log != "" {
		t.Errorf("mended what is right: %q", log)
	}
	if n := recordsIn(t, copied); n != 2 {
		t.Errorf("%d messages, want 2", n)
	}
}

func TestAFolderWithoutAServersFilesIsLeftAlone(t *testing.T) {
	t.Parallel()
	if log := mend(t, t.TempDir()); log != "" {
		t.Errorf("it says %q", log)
	}
}
