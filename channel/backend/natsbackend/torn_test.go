package natsbackend

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/nats-io/nats-server/v2/server"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// The server replaces a stream's configuration and then its checksum. A kill in between must not lose the stream's records.
func TestAServerKilledAsItChangedAStreamKeepsItsRecords(t *testing.T) {
	t.Parallel()
	dir, s, b, e := serverWithLog(t)
	log := e.Name
	publish(t, b, log, "accepted")
	sum := filepath.Join(streamFiles(dir, b.names.shardStream(e.shard)), server.JetStreamMetaFileSum)
	before := readFile(t, sum)
	later := makeLogInShard(t, b, e.shard)
	if string(readFile(t, sum)) == string(before) {
		t.Fatal("the stream's configuration has not changed")
	}
	closeBackend(t, b)
	stopServer(t, s)
	if err := os.WriteFile(sum, before, 0o600); err != nil {
		t.Fatal(err)
	}

	b = connectTo(t, Config{Server: startServer(t, ServerConfig{Dir: dir})})
	if d := receive(t, subscribe(t, b, log, "g", backend.Options{})); string(d.Data) != "accepted" {
		t.Fatalf("received %q", d.Data)
	}
	publish(t, b, later, "to the log made last")
}

// A consumer that was half created when the server was killed must be recreated properly, so that later records survive a restart.
func TestAServerKilledAsItMadeAConsumerLeavesNothingOfIt(t *testing.T) {
	t.Parallel()
	dir, s, b, e := serverWithLog(t)
	log := e.Name
	files := filepath.Join(streamFiles(dir, b.names.shardStream(e.shard)), "obs", consumer(e.Incarnation, "g"))
	closeBackend(t, b)
	stopServer(t, s)
	for _, f := range []string{server.JetStreamMetaFileSum, "o.dat"} {
		if err := os.Remove(filepath.Join(files, f)); err != nil {
			t.Fatal(err)
		}
	}

	s = startServer(t, ServerConfig{Dir: dir})
	b = connectTo(t, Config{Server: s})
	if err := b.EnsureGroup(ctxOf(t), log, backend.Group{Name: "g"}); err != nil {
		t.Fatal(err)
	}
	publish(t, b, log, "accepted")
	closeBackend(t, b)
	stopServer(t, s)
	b = connectTo(t, Config{Server: startServer(t, ServerConfig{Dir: dir})})
	if d := receive(t, subscribe(t, b, log, "g", backend.Options{})); string(d.Data) != "accepted" {
		t.Fatalf("received %q", d.Data)
	}
}

// A side log's catalog entry is written before its stream is created. After a kill in between, the log must be empty and usable.
func TestASideLogWhoseStreamWasHalfMadeIsEmpty(t *testing.T) {
	t.Parallel()
	dir, s, b, e := serverWithLog(t)
	side := sideLogInAnotherShard(b, e)
	if _, _, err := b.ensureEntry(ctxOf(t), backend.Log{Name: side}, b.catalog.read); err != nil {
		t.Fatal(err)
	}
	files := streamFiles(dir, b.names.shardStream(b.names.shardOf(side)))
	closeBackend(t, b)
	stopServer(t, s)
	if err := os.MkdirAll(filepath.Join(files, "msgs"), 0o700); err != nil {
		t.Fatal(err)
	}

	b = connectTo(t, Config{Server: startServer(t, ServerConfig{Dir: dir})})
	for want := range 2 {
		shown := 0
		if err := b.Browse(ctxOf(t), side, backend.Position{}, func(*backend.Delivery) bool { shown++; return true }); err != nil || shown != want {
			t.Fatalf("%d records are shown, want %d: %v", shown, want, err)
		}
		publish(t, b, side, "accepted")
	}
}

// A missing stream may be restored, so its logs must not be reported as empty.
func TestBrowsingASideLogWhoseStreamIsGoneNamesTheRemedy(t *testing.T) {
	t.Parallel()
	_, _, b, e := serverWithLog(t)
	side := sideLogInAnotherShard(b, e)
	if err := backend.EnsureSideLog(ctxOf(t), b, side); err != nil {
		t.Fatal(err)
	}
	publish(t, b, side, "accepted")
	if err := b.js.DeleteStream(ctxOf(t), b.names.shardStream(b.names.shardOf(side))); err != nil {
		t.Fatal(err)
	}
	if err := b.Browse(ctxOf(t), side, backend.Position{}, func(*backend.Delivery) bool { return true }); !errors.Is(err, errGone) {
		t.Errorf("Browse: %v", err)
	}
}

// sideLogInAnotherShard returns the name of a side log of e that is not in the stream of e.
func sideLogInAnotherShard(b *Backend, e entry) string {
	for i := 0; ; i++ {
		if side := backend.SideLog(e.Name, "g", fmt.Sprint("parts-", i)); b.names.shardOf(side) != e.shard {
			return side
		}
	}
}

func TestAServerDoesNotStartWithoutAStreamThatItCannotRead(t *testing.T) {
	t.Parallel()
	dir, s, b, e := serverWithLog(t)
	meta := filepath.Join(streamFiles(dir, b.names.shardStream(e.shard)), server.JetStreamMetaFile)
	closeBackend(t, b)
	stopServer(t, s)
	if err := os.Truncate(meta, 20); err != nil {
		t.Fatal(err)
	}
	s, err := StartServer(ServerConfig{Dir: dir})
	if err == nil {
		stopServer(t, s)
		t.Fatal("it starts without the stream")
	}
	if !strings.Contains(err.Error(), meta) {
		t.Errorf("the error does not name the file: %v", err)
	}
}

// serverWithLog starts a server and creates one log with the group "g".
func serverWithLog(t *testing.T) (dir string, s *Server, b *Backend, e entry) {
	t.Helper()
	dir = t.TempDir()
	s = startServer(t, ServerConfig{Dir: dir})
	b = connectTo(t, Config{Server: s})
	e, err := b.catalog.read(ctxOf(t), makeLog(t, b, false, "g"))
	if err != nil {
		t.Fatal(err)
	}
	return dir, s, b, e
}

// streamFiles returns the directory of a stream's files.
func streamFiles(dir, stream string) string {
	return filepath.Join(dir, server.JetStreamStoreDir, server.DEFAULT_GLOBAL_ACCOUNT, "streams", stream)
}

func readFile(t *testing.T, file string) []byte {
	t.Helper()
	b, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	return b
}
