package natsbackend

import (
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// A server that was killed rereads all its streams at startup, and must report its progress while it does.
func TestAServerThatReadsItsLogSaysHowFarItIs(t *testing.T) {
	t.Parallel()
	dir, s, b, e := serverWithLog(t)
	const records, size = 32, 1 << 20
	for range records {
		if err := b.Publish(ctxOf(t), e.Name, &backend.Record{Data: make([]byte, size)}); err != nil {
			t.Fatal(err)
		}
	}
	killed := filepath.Join(t.TempDir(), "killed")
	if err := os.CopyFS(killed, os.DirFS(dir)); err != nil {
		t.Fatal(err)
	}
	closeBackend(t, b)
	stopServer(t, s)
	var most, all int64
	s = startServer(t, ServerConfig{Dir: killed, Progress: func(read, of int64) {
		if read < most || read > of {
			t.Errorf("%d of %d bytes were read, after %d", read, of, most)
		}
		most, all = read, of
	}})
	if all < records*size {
		t.Errorf("it tells of %d bytes, want those of %d records at least", all, records)
	}
	// The last progress report depends on the machine's speed, so check the underlying byte count instead.
	if runtime.GOOS == "linux" && bytesRead() < records*size {
		t.Errorf("%d bytes were read by this process", bytesRead())
	}
	b = connectTo(t, Config{Server: s})
	if lag, err := b.Lag(ctxOf(t), e.Name, "g"); err != nil || lag.Records != records {
		t.Errorf("%d records are left, %v; want %d", lag.Records, err, records)
	}
}

func TestAServerThatDoesNotStartSaysWhy(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "jetstream"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	began := time.Now()
	s, err := StartServer(ServerConfig{Dir: dir})
	if err == nil {
		stopServer(t, s)
		t.Fatal("it starts without a folder")
	}
	if !strings.Contains(err.Error(), "Can't start JetStream") {
		t.Errorf("got %v, want the server's reason", err)
	}
	if took := time.Since(began); took > 20*time.Second {
		t.Errorf("it took %v", took)
	}
}
