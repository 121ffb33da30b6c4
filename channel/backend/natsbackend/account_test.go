package natsbackend

import (
	"crypto/tls"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/brokertest"
	"github.com/sidestep-dev/sidestep/internal/testing/testlog"
)

// runConfigured runs a server from a nats-server configuration, and returns its address. It replaces ADDRESS in config with a
// free address, and FOLDER with an empty directory.
func runConfigured(t *testing.T, config string, trace ...server.Logger) (address string) {
	t.Helper()
	address = brokertest.FreeAddress(t)
	file := filepath.Join(t.TempDir(), "nats.conf")
	config = strings.NewReplacer("ADDRESS", address, "FOLDER", t.TempDir()).Replace(config)
	if err := os.WriteFile(file, []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	o, err := server.ProcessConfigFile(file)
	if err != nil {
		t.Fatalf("%v in\n%s", err, config)
	}
	o.NoLog, o.NoSigs = true, true
	s, err := server.NewServer(o)
	if err != nil {
		t.Fatal(err)
	}
	for _, l := range trace {
		s.SetLoggerV2(l, false, true, false)
	}
	s.Start()
	t.Cleanup(func() { s.Shutdown(); s.WaitForShutdown() })
	if !s.ReadyForConnections(testTimeout) {
		t.Fatal("the server does not become ready")
	}
	return address
}

// everything performs each operation of a channel's lifecycle once.
func everything(t *testing.T, b *Backend) {
	t.Helper()
	for _, ordered := range []bool{false, true} {
		log := makeLog(t, b, ordered, "g", "h")
		side := backend.SideLog(log, "g", "retry")
		if _, err := b.EnsureLog(ctxOf(t), backend.Log{Name: side}); err != nil {
			t.Fatal(err)
		}
		publish(t, b, log, "1", "2")
		sub := subscribe(t, b, log, "g", backend.Options{})
		ackAll(t, sub, receive(t, sub), receive(t, sub))
		await.For(t, "records", settled(t, b, log, "g"))
		await.For(t, "records of the other group", left(t, b, log, "h", 2))
		if lag, err := b.Lag(ctxOf(t), log, "h"); err != nil || lag.Records != 2 || lag.Oldest.IsZero() {
			t.Errorf("lag %+v, %v", lag, err)
		}
		if _, err := b.SideLogs(ctxOf(t)); err != nil {
			t.Error(err)
		}
		sub.Close()
		for what, err := range map[string]error{
			"Seal": b.Seal(ctxOf(t), log), "DeleteGroup": b.DeleteGroup(ctxOf(t), log, "g"), "DeleteLog": b.DeleteLog(ctxOf(t), log),
		} {
			if err != nil {
				t.Errorf("%s: %v", what, err)
			}
		}
	}
}

func TestAccountsWithLimits(t *testing.T) {
	t.Parallel()
	address := runConfigured(t, `
		listen: "ADDRESS"
		max_payload: 64KB
		jetstream: {store_dir: "FOLDER"}
		accounts: {
			A: {
				jetstream: {max_file: 100MB, max_mem: 1MB, max_streams: 5, max_bytes_required: true}
				users: [{user: a, password: a}]
			}
		}`)
	c := Config{URL: "nats://" + address, User: "a", Password: "a"}
	_, err := Connect(ctxOf(t), c)
	if err == nil || !strings.Contains(err.Error(), "set nats.maxBytes") {
		t.Errorf("without a bound: %v", err)
	}
	c.MaxBytes, c.Streams = 100_000_000, 4
	everything(t, connectTo(t, c))

	// A later process that asks for 64 streams must keep using the 4 that the first one stored.
	var l testlog.Buffer
	c.Streams, c.Logger = 64, l.Logger()
	b := connectTo(t, c)
	everything(t, b)
	if b.names.streams != 4 || !strings.Contains(l.String(), "logs stay spread") {
		t.Errorf("%d streams, want 4; it says %s", b.names.streams, l.String())
	}
	c.MaxBytes = 1 << 20
	_, err = Connect(ctxOf(t), c)
	if err == nil || !strings.Contains(err.Error(), "allow more, or have fewer streams") {
		t.Errorf("with too few bytes: %v", err)
	}
}

func TestTooManyStreamsForAnAccountSayWhatToDo(t *testing.T) {
	t.Parallel()
	address := runConfigured(t, `
		listen: "ADDRESS"
		jetstream: {store_dir: "FOLDER"}
		accounts: {A: {jetstream: {max_file: 1GB, max_mem: 1MB, max_streams: 2}, users: [{user: a, password: a}]}}`)
	b := connectTo(t, Config{URL: "nats://" + address, User: "a", Password: "a"})
	makeLogInShard(t, b, 1)
	_, err := b.EnsureLog(ctxOf(t), backend.Log{Name: nameInShard(2)})
	if err == nil || !strings.Contains(err.Error(), "nats.streams") {
		t.Errorf("EnsureLog: %v", err)
	}
}

// Earlier releases always used 64 streams and did not store that number. Their logs must stay in the same streams after an upgrade.
func TestLogsOfBeforeStayWhereTheyAre(t *testing.T) {
	t.Parallel()
	s := startServer(t, ServerConfig{})
	b := connectTo(t, Config{Server: s})
	log := makeLogInShard(t, b, 63)
	note, err := b.catalog.stream.GetLastMsgForSubject(ctxOf(t), b.names.streamsNote())
	if err != nil {
		t.Fatal(err)
	}
	if err := b.catalog.stream.DeleteMsg(ctxOf(t), note.Sequence); err != nil {
		t.Fatal(err)
	}
	again := connectTo(t, Config{Server: s, Streams: 3})
	if again.names.streams != shardCount {
		t.Errorf("%d streams, want %d", again.names.streams, shardCount)
	}
	publish(t, again, log, "1")
}

// The client connects to a leaf node without JetStream, and reaches JetStream in another domain through it.
func TestJetStreamInAnotherDomain(t *testing.T) {
	t.Parallel()
	leaves := brokertest.FreeAddress(t)
	runConfigured(t, fmt.Sprintf(`
		server_name: hub, listen: "ADDRESS"
		jetstream: {store_dir: "FOLDER", domain: hub}
		leafnodes: {listen: %q}`, leaves))
	// Use the documented permissions, adapted to the domain.
	leaf := runConfigured(t, fmt.Sprintf(`
		server_name: leaf, listen: "ADDRESS"
		authorization: {users: [{user: a, password: a, %s}]}
		leafnodes: {remotes: [{url: "nats://%s"}]}`, strings.ReplaceAll(documented(t, 0), "$JS.API", "$JS.hub.API"), leaves))
	var complaints testlog.Buffer
	everything(t, connectTo(t, Config{
		URL: "nats://" + leaf, User: "a", Password: "a", InboxPrefix: "_INBOX_sidestep", Domain: "hub",
		RequestTimeout: 2 * time.Second, Persist: true, Logger: complaints.Logger(),
	}))
	wantNoViolation(t, &complaints)
}

// JetStream belongs to another account, which exports its API under a custom prefix.
func TestJetStreamOfAnotherAccount(t *testing.T) {
	t.Parallel()
	address := runConfigured(t, `
		listen: "ADDRESS"
		jetstream: {store_dir: "FOLDER"}
		accounts: {
			STORE: {
				jetstream: enabled
				users: [{user: s, password: s}]
				exports: [
					{service: "$JS.API.>", response: stream}
					{service: "$JS.ACK.>"}
					{service: "sidestep.>"}
				]
			}
			A: {
				users: [{user: a, password: a}]
				imports: [
					{service: {account: STORE, subject: "$JS.API.>"}, to: "store.API.>"}
					{service: {account: STORE, subject: "$JS.ACK.>"}}
					{service: {account: STORE, subject: "sidestep.>"}}
				]
			}
		}`)
	everything(t, connectTo(t, Config{URL: "nats://" + address, User: "a", Password: "a", APIPrefix: "store.API"}))
}

func TestAServerThatWantsTLSFirst(t *testing.T) {
	t.Parallel()
	ours := newAuthority(t)
	url := startListening(t, server.Options{
		TLS: true, TLSTimeout: 5, TLSHandshakeFirst: true,
		TLSConfig: &tls.Config{Certificates: []tls.Certificate{ours.server(t)}, MinVersion: tls.VersionTLS13},
	})
	c := Config{URL: url, CAFile: ours.file, TLSFirst: true}
	works(t, c)
	c.TLSFirst, c.RequestTimeout = false, time.Second
	refused(t, c, "handshake_first")
}
