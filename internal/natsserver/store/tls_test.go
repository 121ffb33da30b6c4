//go:build !lean

package store

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	corev1 "k8s.io/api/core/v1"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/brokertest"
	"github.com/sidestep-dev/sidestep/kube/ring"
)

// wallet simulates the certificate Secret, which each pod mounts into its own directory.
type wallet struct {
	t      *testing.T
	ring   *ring.Ring
	secret corev1.Secret
	now    time.Time
	mode   string
}

func newWallet(t *testing.T) *wallet {
	w := &wallet{t: t, ring: ring.Members("store.example", "127.0.0.1")}
	w.now = time.Now().Add(-w.ring.Age - 3*w.ring.Overlap) // start in the past, leaving time for a full rotation
	w.turn(0)
	return w
}

// turn advances the fake clock and performs the next step of the certificate rotation.
func (w *wallet) turn(after time.Duration) {
	w.t.Helper()
	w.now = w.now.Add(after)
	if changed, err := w.ring.Turn(&w.secret, w.now); err != nil || !changed {
		w.t.Fatalf("changed %v, %v", changed, err)
	}
}

// mount writes the Secret's current content to a directory, as a kubelet eventually does.
func (w *wallet) mount(folder string) {
	w.t.Helper()
	trusted, err := w.ring.Trusted(&w.secret)
	if err != nil {
		w.t.Fatal(err)
	}
	for name, content := range map[string][]byte{
		CertificateFile: w.secret.Data[ring.Current], TrustFile: trusted, ModeFile: []byte(w.mode),
	} {
		file := filepath.Join(folder, name)
		if err := os.WriteFile(file+".new", content, 0o600); err != nil {
			w.t.Fatal(err)
		}
		if err := os.Rename(file+".new", file); err != nil {
			w.t.Fatal(err)
		}
	}
}

// dial makes one connection attempt. It uses TLS if trust names a directory with trusted certificates.
func dial(address, trust string) (*nats.Conn, error) {
	options := []nats.Option{nats.UserInfo("sidestep", password), nats.MaxReconnects(-1), nats.ReconnectWait(20 * time.Millisecond), nats.IgnoreAuthErrorAbort()}
	if trust != "" {
		options = append(options, nats.RootCAs(filepath.Join(trust, TrustFile)))
	}
	return nats.Connect("nats://"+address, options...)
}

func secured(c *nats.Conn) bool { _, err := c.TLSConnectionState(); return err == nil }

func TestAStoreLearnsTLSWhileItRuns(t *testing.T) {
	w, folder := newWallet(t), t.TempDir()
	c := Config{
		Dir: t.TempDir(), Name: "s-0", Listen: brokertest.FreeAddress(t), Cluster: brokertest.FreeAddress(t),
		User: "sidestep", PasswordFile: passwordFile(t, password), Certificates: folder, pace: 20 * time.Millisecond,
	}
	start(t, c)
	old, err := connect(t, c.Listen, password) // Connect without TLS, as the store has no certificates yet.
	if err != nil {
		t.Fatal(err)
	}
	w.mount(folder)
	await.For(t, "a client with TLS", func() error {
		nc, err := dial(c.Listen, folder)
		if err == nil {
			defer nc.Close()
			if !secured(nc) {
				err = fmt.Errorf("it has none")
			}
		}
		return err
	})
	if err := old.Flush(); err != nil {
		t.Errorf("an old client was cut off: %v", err)
	}
	w.mode = Required
	w.mount(folder)
	await.For(t, "the end of the old client", func() error {
		if old.IsConnected() {
			return fmt.Errorf("it goes on")
		}
		return nil
	})
	if nc, err := dial(c.Listen, ""); err == nil {
		nc.Close()
		t.Error("a client without TLS is served")
	}
	other, trust := newWallet(t), t.TempDir()
	other.mount(trust)
	if nc, err := dial(c.Listen, trust); err == nil {
		nc.Close()
		t.Error("a client took the certificate of somebody else")
	}
	nc, err := dial(c.Listen, folder)
	if err != nil {
		t.Fatal(err)
	}
	defer nc.Close()
	wantAccountLimit(t, nc, &c)
}

// wantAccountLimit waits until the account's storage limit, on which quotas are based, matches the members' total capacity. The
// limit must survive a reload of the server's options.
func wantAccountLimit(t *testing.T, nc *nats.Conn, c *Config) {
	t.Helper()
	js, err := jetstream.New(nc)
	if err != nil {
		t.Fatal(err)
	}
	await.For(t, "room that clients are told of", func() error {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		maxBytes, left, err := diskSpace(c.Dir)
		if err != nil {
			return err
		}
		account, err := js.AccountInfo(ctx)
		want := min(maxBytes, left) * int64(max(1, len(c.Peers))) // approximate, as other programs also write to this disk
		if err == nil && (account.Limits.MaxStore < want*9/10 || account.Limits.MaxStore > want*11/10) {
			err = fmt.Errorf("they are told of %d bytes, want %d", account.Limits.MaxStore, want)
		}
		return err
	})
}

type trio struct {
	t       *testing.T
	config  [3]Config
	stop    [3]func()
	servers [3]atomic.Pointer[server.Server]
	log     *lines
}

// lines collects the members' log output, to check whether they use TLS.
type lines struct {
	mu   sync.Mutex
	text strings.Builder
}

func (l *lines) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

func newTrio(t *testing.T) *trio {
	trio := &trio{t: t, log: new(lines)}
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(trio.log.text.String())
		}
	})
	var peers []string
	for range trio.config {
		peers = append(peers, brokertest.FreeAddress(t))
	}
	for i := range trio.config {
		trio.config[i] = Config{
			Dir: t.TempDir(), Name: fmt.Sprint("s-", i), Listen: brokertest.FreeAddress(t), Cluster: peers[i], Peers: peers,
			User: "sidestep", PasswordFile: passwordFile(t, password), pace: 50 * time.Millisecond,
			Logger:  slog.New(slog.NewTextHandler(trio.log, nil)).With("member", i),
			running: trio.servers[i].Store,
		}
	}
	return trio
}

func (s *trio) start(i int) { s.stop[i] = start(s.t, s.config[i]) }

func (s *trio) addresses() string {
	return s.config[0].Listen + ",nats://" + s.config[1].Listen + ",nats://" + s.config[2].Listen
}

// secured checks that each member has reopened its routes since it was told to require TLS, and rejects plain-text peers.
func (s *trio) secured(told [3]time.Time) error {
	for i := range s.servers {
		routes, err := s.servers[i].Load().Routez(nil)
		if err != nil || routes.NumRoutes == 0 {
			return fmt.Errorf("member %d has %d connections, %v", i, routes.NumRoutes, err)
		}
		for _, r := range routes.Routes {
			if r.Start.Before(told[i]) {
				return fmt.Errorf("member %d goes on without TLS to %s", i, r.RemoteName)
			}
		}
	}
	for i := range s.config {
		// Wait for every member's options reload. The reloads happen at different times, and each disconnects clients.
		v, err := s.servers[i].Load().Varz(nil)
		if err != nil || v.ConfigLoadTime.Before(told[i].Add(200*s.config[i].pace)) {
			return fmt.Errorf("member %d has yet to go over to TLS alone, %v", i, err)
		}
		c, err := net.Dial("tcp", s.config[i].Cluster)
		if err != nil {
			return err
		}
		defer c.Close()
		if _, err := c.Write([]byte("INFO {}\r\n")); err != nil {
			return err
		}
		answer := make([]byte, 1)
		if n, _ := c.Read(answer); n > 0 && answer[0] != 0x15 { // 0x15 starts a TLS alert
			return fmt.Errorf("member %d answers %q without TLS", i, answer)
		}
	}
	return nil
}

// current returns an error unless all replicas of the stream have caught up with its leader.
func current(ctx context.Context, js jetstream.JetStream) error {
	try, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	s, err := js.Stream(try, "x")
	if err != nil {
		return err
	}
	info := s.CachedInfo()
	if info.Cluster == nil || info.Cluster.Leader == "" || len(info.Cluster.Replicas) != 2 {
		return fmt.Errorf("cluster %+v", info.Cluster)
	}
	for _, r := range info.Cluster.Replicas {
		if !r.Current || r.Offline {
			return fmt.Errorf("member %s is behind", r.Name)
		}
	}
	return nil
}

// load is a client that publishes records until it is stopped.
type load struct {
	t         *testing.T
	js        jetstream.JetStream
	done      chan struct{}
	running   sync.WaitGroup
	confirmed atomic.Int64
	longest   time.Duration // longest wait for a confirmation
}

// flow starts publishing consecutive numbers, retrying each until it is confirmed.
func flow(ctx context.Context, t *testing.T, js jetstream.JetStream, from int64) *load {
	l := &load{t: t, js: js, done: make(chan struct{})}
	l.confirmed.Store(from)
	l.running.Go(func() {
		last := time.Now()
		for {
			select {
			case <-l.done:
				return
			case <-ctx.Done():
				t.Error("time is up")
				return
			default:
			}
			n := l.confirmed.Load()
			try, cancel := context.WithTimeout(ctx, time.Second)
			_, err := js.Publish(try, "x", fmt.Append(nil, n), jetstream.WithMsgID(fmt.Sprint(n)))
			cancel()
			if err != nil {
				time.Sleep(10 * time.Millisecond)
				continue
			}
			l.confirmed.Add(1)
			l.longest, last = max(l.longest, time.Since(last)), time.Now()
		}
	})
	return l
}

// progress waits until several more records have been confirmed.
func (l *load) progress() {
	l.t.Helper()
	from := l.confirmed.Load()
	await.For(l.t, "progress", func() error {
		if l.confirmed.Load() < from+20 {
			return fmt.Errorf("at %d", l.confirmed.Load())
		}
		return nil
	})
}

// end stops the load and checks that every confirmed record was stored exactly once.
func (l *load) end(ctx context.Context) {
	l.t.Helper()
	close(l.done)
	l.running.Wait()
	s, err := l.js.Stream(ctx, "x")
	if err != nil {
		l.t.Fatal(err)
	}
	info, err := s.Info(ctx)
	if err != nil {
		l.t.Fatal(err)
	}
	if n := uint64(l.confirmed.Load()); info.State.Msgs < n || info.State.Msgs > n+1 {
		l.t.Errorf("%d records are there, %d were confirmed", info.State.Msgs, n)
	}
	l.t.Logf("%d records, the longest pause was %v", l.confirmed.Load(), l.longest)
}

// TestThreeMembersLearnTLSOneAfterTheOther upgrades a plain-text store to TLS while old and new clients use it, and then renews
// the certificate.
func TestThreeMembersLearnTLSOneAfterTheOther(t *testing.T) {
	if testing.Short() {
		t.Skip("it elects leaders")
	}
	ctx, cancel := context.WithTimeout(t.Context(), 4*time.Minute)
	defer cancel()
	s, w := newTrio(t), newWallet(t)
	for i := range s.config {
		s.start(i)
	}
	if _, err := connect(t, s.config[0].Listen, password); err != nil {
		t.Fatal(err)
	}
	old, err := dial(s.addresses(), "")
	if err != nil {
		t.Fatal(err)
	}
	defer old.Close()
	js, err := jetstream.New(old)
	if err != nil {
		t.Fatal(err)
	}
	makeStream(ctx, t, js, jetstream.StreamConfig{Name: "x", Subjects: []string{"x"}, Replicas: 3})
	records := flow(ctx, t, js, 0)
	folders := [3]string{t.TempDir(), t.TempDir(), t.TempDir()}
	for i := range s.config {
		records.progress()
		s.stop[i]()
		w.mount(folders[i])
		s.config[i].Certificates = folders[i]
		s.start(i)
		records.progress()
		await.For(t, "member that has caught up", func() error { return current(ctx, js) })
	}
	trust := t.TempDir()
	w.mount(trust)
	client, err := dial(s.addresses(), trust)
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	if !secured(client) {
		t.Error("a new client has no TLS")
	}
	if js, err = jetstream.New(client); err != nil {
		t.Fatal(err)
	}
	records.end(ctx) // stop and verify the old client's load
	old.Close()
	more := flow(ctx, t, js, records.confirmed.Load())

	// All clients and members support TLS by now, so require it.
	w.mode = Required
	var told [3]time.Time
	for i, f := range folders {
		told[i] = time.Now()
		w.mount(f)
		more.progress()
	}
	await.For(t, "members with TLS alone", func() error { return s.secured(told) })
	more.progress()
	if nc, err := dial(s.addresses(), ""); err == nil {
		nc.Close()
		t.Error("a client without TLS is served")
	}
	before := client.Stats().Reconnects
	// Rotate the certificate in three steps: trust the new one, present it, and stop trusting the old one.
	for i := range 3 {
		w.turn([]time.Duration{w.ring.Age, w.ring.Overlap, w.ring.Overlap}[i])
		w.mount(trust)
		for _, f := range folders {
			w.mount(f)
			more.progress()
		}
	}
	if n := client.Stats().Reconnects - before; n > 0 {
		t.Errorf("a client was cut off %d times for the new certificate", n)
	}
	s.stop[1]()
	more.progress()
	s.start(1) // the restarted member must connect to the others with the new certificate
	await.For(t, "member that has caught up", func() error { return current(ctx, js) })
	more.end(ctx)
	wantAccountLimit(t, client, &s.config[0])

	// Check that each server's in-process connection, which has no TLS, still works. The replicas of a stream with interest
	// retention apply nothing until they have queried the cluster over that connection.
	makeStream(ctx, t, js, jetstream.StreamConfig{Name: "y", Replicas: 3, Retention: jetstream.InterestPolicy})
	await.For(t, "a record to be taken", func() error { _, err := js.Publish(t.Context(), "y", nil); return err })
	for i := range s.servers {
		await.For(t, "each replica to apply it", func() bool {
			is, err := s.servers[i].Load().JszAccount(&server.JSzOptions{Account: server.DEFAULT_GLOBAL_ACCOUNT, Streams: true})
			return err == nil && slices.ContainsFunc(is.Streams, func(d server.StreamDetail) bool { return d.Name == "y" && d.State.LastSeq > 0 })
		})
	}
}
