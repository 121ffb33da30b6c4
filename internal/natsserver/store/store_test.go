package store

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"go.uber.org/goleak"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/brokertest"
)

func TestMain(m *testing.M) {
	if dir := os.Getenv(loadVariable); dir != "" {
		os.Exit(runLoad(dir))
	}
	if config := os.Getenv(memberVariable); config != "" {
		os.Exit(runMember(config))
	}
	goleak.VerifyTestMain(m)
}

const password = "correct horse battery"

func passwordFile(t testing.TB, content string) string {
	t.Helper()
	f := filepath.Join(t.TempDir(), "password")
	if err := os.WriteFile(f, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return f
}

// start runs a store until the test ends, or stop is called.
func start(t testing.TB, c Config) (stop func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- Run(ctx, c) }()
	stopped := false
	stop = func() {
		if stopped {
			return
		}
		stopped = true
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	}
	t.Cleanup(stop)
	return stop
}

func connect(t testing.TB, address, password string) (*nats.Conn, error) {
	t.Helper()
	var err error
	for range 600 {
		var nc *nats.Conn
		if nc, err = nats.Connect("nats://"+address, nats.UserInfo("sidestep", password), nats.MaxReconnects(0)); err == nil {
			t.Cleanup(nc.Close)
			return nc, nil
		}
		if strings.Contains(err.Error(), "Authorization") {
			return nil, err
		}
		time.Sleep(50 * time.Millisecond)
	}
	return nil, err
}

func TestOneServerIsAClusterAndKeepsWhatItConfirmed(t *testing.T) {
	c := Config{
		Dir: t.TempDir(), Name: "s-0", Listen: brokertest.FreeAddress(t), Cluster: brokertest.FreeAddress(t),
		User: "sidestep", PasswordFile: passwordFile(t, password+"\n"), SyncAlways: true,
	}
	c.Peers = []string{c.Cluster}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	for round := range 2 {
		stop := start(t, c)
		js := streams(t, c)
		stream := makeStream(ctx, t, js, jetstream.StreamConfig{Name: "x", Subjects: []string{"x"}})
		info, err := stream.Info(ctx)
		if err != nil {
			t.Fatal(err)
		}
		if info.Cluster == nil || info.Cluster.Name != clusterName {
			t.Errorf("the stream is not of a cluster: %+v", info.Cluster)
		}
		if info.State.Msgs != uint64(round) {
			t.Errorf("round %d begins with %d records", round, info.State.Msgs)
		}
		if _, err := js.Publish(ctx, "x", []byte("y")); err != nil {
			t.Fatal(err)
		}
		await.For(t, "its one member to be shown", func() error {
			var table strings.Builder
			if err := PrintMembers(ctx, js.Conn(), &table); err != nil || !strings.Contains(table.String(), "s-0     current  1/1      1") {
				return errors.Join(err, errors.New(table.String()))
			}
			return nil
		})
		js.Conn().Close()
		stop()
	}
}

// The store is killed after writing a stream's configuration, but before writing the checksum. The stream's records must survive,
// because the cluster's Raft log still lists the stream.
func TestAStoreKilledAsItChangedAStreamKeepsItsRecords(t *testing.T) {
	c := Config{
		Dir: t.TempDir(), Name: "s-0", Listen: brokertest.FreeAddress(t), Cluster: brokertest.FreeAddress(t),
		User: "sidestep", PasswordFile: passwordFile(t, password),
	}
	sum := filepath.Join(c.Dir, "jetstream", "$G", "streams", "x", "meta.sum")
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	stop := start(t, c)
	js := streams(t, c)
	config := jetstream.StreamConfig{Name: "x", Subjects: []string{"x"}, Retention: jetstream.InterestPolicy}
	s := makeStream(ctx, t, js, config)
	if _, err := s.CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: "c", AckPolicy: jetstream.AckExplicitPolicy}); err != nil {
		t.Fatal(err)
	}
	if _, err := js.Publish(ctx, "x", []byte("y")); err != nil {
		t.Fatal(err)
	}
	before, err := os.ReadFile(sum)
	if err != nil {
		t.Fatal(err)
	}
	config.Subjects = append(config.Subjects, "z")
	if _, err := js.UpdateStream(ctx, config); err != nil {
		t.Fatal(err)
	}
	js.Conn().Close()
	stop()
	if err := os.WriteFile(sum, before, 0o600); err != nil {
		t.Fatal(err)
	}

	start(t, c)
	js = streams(t, c)
	defer js.Conn().Close()
	makeStream(ctx, t, js, config) // waits until a leader is elected
	consumer, err := js.Consumer(ctx, "x", "c")
	if err != nil {
		t.Fatal(err)
	}
	m, err := consumer.Next(jetstream.FetchMaxWait(20 * time.Second))
	if err != nil {
		t.Fatal(err)
	}
	if string(m.Data()) != "y" {
		t.Errorf("received %q", m.Data())
	}
}

func streams(t *testing.T, c Config) jetstream.JetStream {
	t.Helper()
	nc, err := connect(t, c.Listen, password)
	if err != nil {
		t.Fatal(err)
	}
	js, err := jetstream.New(nc)
	if err != nil {
		t.Fatal(err)
	}
	return js
}

// makeStream creates a stream if it does not exist. It retries, because requests go unanswered until a leader is elected.
func makeStream(ctx context.Context, t *testing.T, js jetstream.JetStream, config jetstream.StreamConfig) jetstream.Stream {
	t.Helper()
	for {
		try, cancel := context.WithTimeout(ctx, time.Second)
		s, err := js.CreateStream(try, config)
		cancel()
		if err == nil {
			return s
		}
		if ctx.Err() != nil {
			t.Fatal(err)
		}
		time.Sleep(50 * time.Millisecond)
	}
}

func TestNobodyIsServedWithoutThePassword(t *testing.T) {
	c := Config{
		Dir: t.TempDir(), Name: "s-0", Listen: brokertest.FreeAddress(t), Cluster: brokertest.FreeAddress(t),
		User: "sidestep", PasswordFile: passwordFile(t, password),
	}
	start(t, c)
	if _, err := connect(t, c.Listen, password); err != nil {
		t.Fatal(err)
	}
	if _, err := connect(t, c.Listen, "wrong horse battery"); err == nil {
		t.Error("a wrong password is let in")
	}
}

func TestAStoreSaysWhatItWants(t *testing.T) {
	good := func() Config {
		return Config{
			Dir: t.TempDir(), Name: "s-0", Listen: "127.0.0.1:4222", Cluster: "127.0.0.1:6222",
			User: "sidestep", PasswordFile: passwordFile(t, password),
		}
	}
	tests := []struct {
		name   string
		change func(*Config)
		want   string
	}{
		{"no folder", func(c *Config) { c.Dir = "" }, "want a folder"},
		{"no port", func(c *Config) { c.Listen = "127.0.0.1" }, "want host:port"},
		{"bad peer", func(c *Config) { c.Peers = []string{"y:6222", "x:99999"} }, "want a port from 1 to 65535"},
		{"short password", func(c *Config) { c.PasswordFile = passwordFile(t, "short") }, "has 5 bytes: want 16"},
		{"no password", func(c *Config) { c.PasswordFile = "/nonexistent" }, "read password"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			c := good()
			tt.change(&c)
			if err := Run(context.Background(), c); err == nil || !strings.Contains(err.Error(), tt.want) {
				t.Errorf("got %v, want %q", err, tt.want)
			}
		})
	}
}

// Run must report the error immediately, without waiting as it would for a slow recovery.
func TestAStoreWhoseAddressIsTakenSaysSo(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	began := time.Now()
	err = Run(t.Context(), Config{
		Dir: t.TempDir(), Name: "s-0", Listen: l.Addr().String(), Cluster: brokertest.FreeAddress(t),
		User: "sidestep", PasswordFile: passwordFile(t, password),
	})
	if err == nil || !strings.Contains(err.Error(), "address already in use") {
		t.Errorf("got %v, want to be told that the address is in use", err)
	}
	if took := time.Since(began); took > 30*time.Second {
		t.Errorf("it took %v", took)
	}
}

func TestAStoreThatIsSlowToStartSaysWhatItReads(t *testing.T) {
	var text strings.Builder
	told := make(chan struct{})
	l := &logger{log: slog.New(slog.NewTextHandler(writer(func(p []byte) (int, error) {
		if text.Len() == 0 {
			defer close(told)
		}
		return text.Write(p)
	}), nil))}
	l.Noticef("  Starting restore for stream '%s > %s'", "$G", "x")
	started := l.logProgress(time.Millisecond)
	<-told
	started()
	if got := text.String(); !strings.Contains(got, `msg="still starting" progress="Starting restore for stream '$G > x'"`) {
		t.Errorf("it says %q", got)
	}
}

type writer func([]byte) (int, error)

func (w writer) Write(p []byte) (int, error) { return w(p) }
