package brokertest

import (
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/minio/highwayhash"
	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"github.com/sidestep-dev/sidestep/internal/testing/freeport"
)

// The child process's environment variables.
const (
	dirVariable     = "SIDESTEP_TEST_BROKER_DIR"
	portVariable    = "SIDESTEP_TEST_BROKER_PORT"
	clusterVariable = "SIDESTEP_TEST_BROKER_CLUSTER" // cluster route addresses, this node's first
)

// startTimeout is how long a broker may take to load its store.
const startTimeout = time.Minute

// IsBroker reports whether this process is meant to be a broker.
func IsBroker() bool { return os.Getenv(dirVariable) != "" }

// Serve runs a broker until the parent process closes stdin or dies. It returns the exit status.
func Serve() int {
	port, err := strconv.Atoi(os.Getenv(portVariable))
	if err != nil {
		fmt.Fprintln(os.Stderr, "broker:", err)
		return 2
	}
	o := &server.Options{
		Host: "127.0.0.1", Port: port, JetStream: true, StoreDir: os.Getenv(dirVariable),
		NoLog: true,
	}
	if routes := os.Getenv(clusterVariable); routes != "" {
		if err := joinCluster(o, strings.Split(routes, ",")); err != nil {
			fmt.Fprintln(os.Stderr, "broker:", err)
			return 2
		}
	}
	s, err := server.NewServer(o)
	if err != nil {
		fmt.Fprintln(os.Stderr, "broker:", err)
		return 1
	}
	s.Start()
	_, _ = os.Stdin.Read(make([]byte, 1))
	s.Shutdown()
	return 0
}

// Broker is a NATS server with file-based JetStream that runs in a child process.
type Broker struct {
	// Address is the broker's host and port. It stays the same across restarts.
	Address string

	dir    string
	routes string // comma-separated cluster route addresses; "" for a single server
	cmd    *exec.Cmd
}

// Start starts a broker in a temporary folder, and waits until it serves JetStream.
func Start(t testing.TB) *Broker {
	t.Helper()
	b := &Broker{dir: t.TempDir(), Address: FreeAddress(t)}
	b.start(t)
	t.Cleanup(b.Kill)
	return b
}

// start launches the broker, and waits until it serves JetStream.
func (b *Broker) start(t testing.TB) {
	t.Helper()
	b.launch(t)
	b.await(t)
}

func (b *Broker) launch(t testing.TB) {
	t.Helper()
	program, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	_, port, _ := net.SplitHostPort(b.Address)
	b.cmd = exec.Command(program)
	b.cmd.Env = append(os.Environ(), dirVariable+"="+b.dir, portVariable+"="+port,
		clusterVariable+"="+b.routes)
	if other := os.Getenv(programVariable); other != "" && b.routes != "" {
		b.cmd = exec.Command(other, b.nodeFlags(port)...)
	}
	b.cmd.Stderr = os.Stderr
	b.cmd.SysProcAttr = childAttr()
	if _, err := b.cmd.StdinPipe(); err != nil { // the pipe closes when the test process exits, which stops the child
		t.Fatal(err)
	}
	if err := b.cmd.Start(); err != nil {
		t.Fatal(err)
	}
}

func (b *Broker) await(t testing.TB) {
	t.Helper()
	for deadline := time.Now().Add(startTimeout); ; time.Sleep(10 * time.Millisecond) {
		err := b.reachable()
		if err == nil {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("the broker on %s does not come up: %v", b.Address, err)
		}
	}
}

// FreeAddress reserves an unused loopback address. No other test gets it, so it stays free while its server is down.
func FreeAddress(t testing.TB) string {
	t.Helper()
	address, err := freeport.Address()
	if err != nil {
		t.Fatal(err)
	}
	return address
}

// reachable returns nil once the server has read its store and serves JetStream.
func (b *Broker) reachable() error {
	nc, err := nats.Connect("nats://"+b.Address, nats.NoReconnect())
	if err != nil {
		return err
	}
	defer nc.Close()
	m, err := nc.Request("$JS.API.INFO", nil, time.Second)
	if err == nil && strings.Contains(string(m.Data), `"error"`) {
		err = fmt.Errorf("JetStream: %s", m.Data)
	}
	return err
}

// Kill ends the broker with SIGKILL.
func (b *Broker) Kill() {
	_ = b.cmd.Process.Kill()
	_ = b.cmd.Wait()
}

// Stop shuts the broker down gracefully.
func (b *Broker) Stop() {
	b.Signal(os.Interrupt)
	_ = b.cmd.Wait()
}

// Signal sends a signal to the broker's process, for example to freeze it.
func (b *Broker) Signal(s os.Signal) { _ = b.cmd.Process.Signal(s) }

// Restart kills the broker and starts it again with its stored data.
func (b *Broker) Restart(t testing.TB) {
	t.Helper()
	b.Kill()
	b.completeChanges(t)
	b.start(t)
}

// completeChanges rewrites the checksum of each stream's configuration. A single NATS server that dies between writing the
// configuration and its checksum loses the stream (see docs/design/jetstream.md), which would make tests flaky.
func (b *Broker) completeChanges(t testing.TB) {
	t.Helper()
	files, _ := fs.Glob(os.DirFS(b.dir), "jetstream/*/streams/*/"+server.JetStreamMetaFile) // the pattern is valid
	for _, file := range files {
		stream := filepath.Join(b.dir, filepath.Dir(file))
		key := sha256.Sum256([]byte(filepath.Base(stream)))
		sum, _ := highwayhash.NewDigest64(key[:]) // cannot fail with a 32-byte key
		config, err := os.ReadFile(filepath.Join(b.dir, file))
		if sum.Write(config); err == nil {
			err = os.WriteFile(filepath.Join(stream, server.JetStreamMetaFileSum), []byte(hex.EncodeToString(sum.Sum(nil))), 0o600)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

// Empty kills the broker and starts it again without its data.
func (b *Broker) Empty(t testing.TB) {
	t.Helper()
	b.Kill()
	if err := os.RemoveAll(b.dir); err != nil {
		t.Fatal(err)
	}
	b.start(t)
}

// Bytes returns the total size of a stream's message files.
func (b *Broker) Bytes(stream string) (n int64) {
	dir := os.DirFS(b.dir)
	files, _ := fs.Glob(dir, "jetstream/*/streams/"+stream+"/msgs/*.blk") // the pattern is valid
	for _, file := range files {
		if info, err := fs.Stat(dir, file); err == nil {
			n += info.Size()
		}
	}
	return n
}
