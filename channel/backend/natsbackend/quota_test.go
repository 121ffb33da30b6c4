package natsbackend

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// logOf creates the named log with one group.
func logOf(t testing.TB, b *Backend, name string) string {
	t.Helper()
	if _, err := b.EnsureLog(ctxOf(t), backend.Log{Name: name}); err != nil {
		t.Fatal(err)
	}
	if err := b.EnsureGroup(ctxOf(t), name, backend.Group{Name: "g"}); err != nil {
		t.Fatal(err)
	}
	return name
}

// offer checks Room and then publishes, as the ingress does.
func offer(t testing.TB, b *Backend, log string, size int) error {
	t.Helper()
	if err := b.Room(log); err != nil {
		return err
	}
	return b.Publish(ctxOf(t), log, &backend.Record{Data: bytes.Repeat([]byte("x"), size)})
}

// wantExceeded checks that err is a quota error for the given namespace.
func wantExceeded(t testing.TB, err error, namespace string) {
	t.Helper()
	var quota *backend.QuotaError
	if !errors.As(err, &quota) || !errors.Is(err, backend.ErrFull) || quota.Namespace != namespace {
		t.Fatalf("got %v, want that the quota of %s is used up", err, namespace)
	}
}

// One namespace's subscriber is down, so its log grows until new events are rejected. The other namespace must never be rejected,
// and events already in a flow must continue in both.
func TestABacklogOfOneNamespaceLeavesRoomForTheOthers(t *testing.T) {
	t.Parallel()
	b := connectTo(t, Config{Server: startServer(t, ServerConfig{Dir: filepath.Join(smallDisk(t), "store")})})
	dead, alive := logOf(t, b, "dead/log"), logOf(t, b, "alive/log")
	sub := subscribe(t, b, alive, "g", backend.Options{})
	use := func() {
		t.Helper()
		if err := offer(t, b, alive, 1<<10); err != nil {
			t.Fatalf("the other namespace is refused: %v", err)
		}
		ackAll(t, sub, receive(t, sub))
	}
	var refused error
	for refused == nil {
		refused = offer(t, b, dead, 8<<10)
		use()
		time.Sleep(2 * time.Millisecond) // slow down, so that the tiny disk does not fill up between two measurements
	}
	wantExceeded(t, refused, "dead")
	if all := b.Exceeded(); len(all) != 1 || all[0].Namespace != "dead" {
		t.Errorf("exceeded: %v, want dead", all)
	}
	// Use a fixed count. Acked records linger on disk, so on a fast machine a timed loop could fill the disk.
	for range 300 {
		use()
	}
	if err := b.Publish(ctxOf(t), dead, &backend.Record{Data: []byte("on its way through")}); err != nil {
		t.Errorf("a reply is refused: %v", err)
	}

	// Drain the backlog of the namespace "dead", which must then accept events again.
	late := subscribe(t, b, dead, "g", backend.Options{})
	await.For(t, "room", func() error {
		for range 50 {
			lag, err := b.Lag(ctxOf(t), dead, "g")
			if err != nil || lag.Records == 0 {
				break
			}
			ctx, cancel := context.WithTimeout(ctxOf(t), time.Second)
			d, err := late.Receive(ctx)
			cancel()
			if err != nil {
				break // no records remain; the server just has not counted the last ack yet
			}
			ackAll(t, late, d)
		}
		return b.Room(dead)
	})
}

// With only one namespace, no space needs to be reserved for others.
func TestTheOnlyNamespaceMayUseMoreThanHalfOfTheDisk(t *testing.T) {
	t.Parallel()
	b := connectTo(t, Config{Server: startServer(t, ServerConfig{Dir: filepath.Join(smallDisk(t), "store")})})
	log := logOf(t, b, "only/log")
	publish(t, b, log, slices.Repeat([]string{string(make([]byte, 1<<20))}, 9)...)
	for end := time.Now().Add(4 * quotaTick); time.Now().Before(end); time.Sleep(quotaTick / 10) {
		if err := b.Room(log); err != nil {
			t.Fatal(err)
		}
	}
	logOf(t, b, "next/log")
	b.quota.again.Store(true)
	await.For(t, "refusal", func() error {
		if b.Room(log) == nil {
			return errors.New("there is room, and another namespace")
		}
		return nil
	})
	wantExceeded(t, b.Room(log), "only")
}

func TestAQuotaHoldsForLogsAndTheirSideLogs(t *testing.T) {
	t.Parallel()
	b := connectTo(t, Config{Server: startServer(t, ServerConfig{})})
	log, other := logOf(t, b, "a/log"), logOf(t, b, "b/log")
	side := logOf(t, b, backend.SideLog(log, "g", "retry-1s"))
	publish(t, b, side, string(make([]byte, 1<<20)))
	publish(t, b, other, "small")
	b.SetQuota(1 << 19)
	await.For(t, "refusal", func() error {
		if b.Room(log) == nil {
			return errors.New("there is room")
		}
		return nil
	})
	wantExceeded(t, b.Room(log), "a")
	if err := b.Room(other); err != nil {
		t.Error(err)
	}
	b.SetQuota(-1)
	await.For(t, "room", func() error { return b.Room(log) })
}

// Usage must be attributed to the right namespace even if logs share one stream and have records of different sizes.
func TestASurveyTellsWhatNamespacesKeep(t *testing.T) {
	t.Parallel()
	b := connectTo(t, Config{Server: startServer(t, ServerConfig{}), Streams: 1})
	const kib = 1 << 10
	for _, l := range []struct {
		namespace     string
		records, size int
	}{{"small", 400, kib}, {"large", 20, 100 * kib}, {"none", 0, 0}} {
		log := logOf(t, b, l.namespace+"/log")
		for range l.records {
			publish(t, b, log, string(make([]byte, l.size)))
		}
	}
	uses, err := b.usageByNamespace(0)
	if err != nil {
		t.Fatal(err)
	}
	for namespace, want := range map[string]int64{"small": 400 * kib, "large": 2000 * kib, "none": 0} {
		if got, known := uses[namespace]; !known || got < want*9/10 || got > want*5/4 {
			t.Errorf("%s keeps %d bytes, want about %d", namespace, got, want)
		}
	}
	if uses, err = b.usageByNamespace(100 << 20); uses != nil || err != nil {
		t.Errorf("got %v, %v though all together keep less", uses, err)
	}
}

// For an external server, the available space comes from the account's limits.
func TestTheLimitsOfAnAccountAreShared(t *testing.T) {
	t.Parallel()
	address := runConfigured(t, `
		listen: "ADDRESS"
		jetstream: {store_dir: "FOLDER"}
		accounts: {A: {jetstream: {max_file: 8MB, max_mem: 1MB}, users: [{user: a, password: a}]}}`)
	b := connectTo(t, Config{URL: "nats://" + address, User: "a", Password: "a", AccountLimits: true})
	dead, alive := logOf(t, b, "dead/log"), logOf(t, b, "alive/log")
	publish(t, b, dead, slices.Repeat([]string{string(make([]byte, 1<<19))}, 10)...)
	await.For(t, "refusal", func() error {
		if b.Room(dead) == nil {
			return errors.New("there is room")
		}
		return nil
	})
	wantExceeded(t, b.Room(dead), "dead")
	if err := offer(t, b, alive, 1<<10); err != nil {
		t.Error(fmt.Errorf("the other namespace: %w", err))
	}
}

// The store size is the size of the disk, or the namespace quota if that is smaller.
func TestAnEmbeddedServerTellsHowLargeItsStoreIs(t *testing.T) {
	t.Parallel()
	b := connectTo(t, Config{Server: startServer(t, ServerConfig{Dir: filepath.Join(smallDisk(t), "store")})})
	log := logOf(t, b, "a/log")
	size := func() int64 {
		t.Helper()
		n, err := b.StoreSize(ctxOf(t), log)
		if err != nil {
			t.Fatal(err)
		}
		return n
	}
	whole, _, err := space(b.config.Server.disk.dir)
	if err != nil {
		t.Fatal(err)
	}
	if n := size(); n < whole/2 || n > whole {
		t.Errorf("it has %d bytes, want nearly those of its disk, %d", n, whole)
	}
	b.SetQuota(1 << 20)
	if n := size(); n != 1<<20 {
		t.Errorf("with a quota it has %d bytes", n)
	}
}
