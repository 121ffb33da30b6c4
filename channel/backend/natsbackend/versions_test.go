package natsbackend

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/brokertest"
)

// buildOld builds nats-server 2.10. It always uses the same output path, so later test runs reuse the binary.
var buildOld = sync.OnceValues(func() (string, error) {
	cache, err := os.UserCacheDir()
	if err != nil {
		cache = os.TempDir()
	}
	program := filepath.Join(cache, "sidestep", "nats210")
	cmd := exec.Command("go", "build", "-ldflags=-w", "-o", program, ".")
	cmd.Dir = filepath.Join("..", "..", "..", "hack", "nats210")
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build %s: %w\n%s", cmd.Dir, err, out)
	}
	return program, nil
})

// startOld starts nats-server 2.10 on dir, and returns a function that stops it.
func startOld(t *testing.T, dir, address string) (stop func()) {
	t.Helper()
	if testing.Short() {
		t.Skip("needs an older server, which takes minutes to build the first time: run it without -short")
	}
	program, err := buildOld()
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(program, "-dir", dir, "-addr", address)
	cmd.Stderr = t.Output()
	stdin, err := cmd.StdinPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	stop = sync.OnceFunc(func() { stdin.Close(); _ = cmd.Wait() })
	t.Cleanup(stop)
	awaitServer(t, address)
	return stop
}

func awaitServer(t *testing.T, address string) {
	t.Helper()
	await.For(t, "server", func() error {
		nc, err := nats.Connect("nats://" + address)
		if err == nil {
			defer nc.Close()
			_, err = nc.Request("$JS.API.INFO", nil, time.Second)
		}
		return err
	})
}

// perKeyLog creates an ordered log without checking the server version.
func perKeyLog(t *testing.T, b *Backend, group string) string {
	t.Helper()
	e := entry{Name: newLogName(), Incarnation: newIncarnation(), State: live, Ordered: true}
	if _, err := b.catalog.write(ctxOf(t), e); err != nil {
		t.Fatal(err)
	}
	if err := b.EnsureGroup(ctxOf(t), e.Name, backend.Group{Name: group}); err != nil {
		t.Fatal(err)
	}
	return e.Name
}

// abandonedLease takes the lease of a group and never renews it, like a leader that has died.
func abandonedLease(t *testing.T, b *Backend, log, group string) *lease {
	t.Helper()
	e, err := b.catalog.read(ctxOf(t), log)
	if err != nil {
		t.Fatal(err)
	}
	l := b.newLease(consumer(e.Incarnation, group), testAckWait+leaseSlack)
	if err := l.acquire(ctxOf(t)); err != nil {
		t.Fatal(err)
	}
	return l
}

func TestAServerThatForgetsNothing(t *testing.T) {
	t.Parallel()
	address := brokertest.FreeAddress(t)
	startOld(t, t.TempDir(), address)
	c := Config{URL: "nats://" + address}
	b := connectTo(t, c)

	t.Run("takes no new log with an order", func(t *testing.T) {
		_, err := b.EnsureLog(ctxOf(t), backend.Log{Name: newLogName(), Ordered: true})
		if !errors.Is(err, errNoTTL) || !strings.Contains(err.Error(), "2.10.") {
			t.Errorf("EnsureLog: %v, want an error that says what to do", err)
		}
	})
	t.Run("has others", func(t *testing.T) {
		log := makeLog(t, b, false, "g")
		publish(t, b, log, "1")
		sub := subscribe(t, b, log, "g", backend.Options{})
		ackAll(t, sub, receive(t, sub))
		await.For(t, "record", settled(t, b, log, "g"))
		time.Sleep(2 * anchorInterval)
		if n, err := anchors(t, b, shardOf(log)); err != nil || n != 0 {
			t.Errorf("%d anchors, %v: they stay for ever", n, err)
		}
	})
	t.Run("gets no copies of last records", func(t *testing.T) {
		t.Parallel()
		log := makeLog(t, b, false, "g")
		publish(t, b, log, "1")
		time.Sleep(abandoned)
		connectTo(t, c)
		time.Sleep(time.Second)
		if lag, err := b.Lag(ctxOf(t), log, "g"); err != nil || lag.Records != 1 {
			t.Errorf("lag %+v, %v; want 1 record", lag, err)
		}
	})
	t.Run("delivers what the holder of a lease left", func(t *testing.T) {
		t.Parallel()
		log := perKeyLog(t, b, "g")
		publish(t, b, log, "1", "2")
		dead := abandonedLease(t, b, log, "g")
		sub := subscribe(t, b, log, "g", backend.Options{})
		for _, want := range []string{"1", "2"} {
			d := receive(t, sub)
			if string(d.Data) != want {
				t.Errorf("received %q, want %q", d.Data, want)
			}
			ackAll(t, sub, d)
		}
		if early := time.Until(dead.until); early > 0 {
			t.Errorf("the lease was taken over %v before its end", early)
		}
	})
	// Short-lived subscribers, like those that trim a call log, must also detect a lease that the server fails to expire.
	t.Run("delivers it also to members that each stay for less than a lease", func(t *testing.T) {
		t.Parallel()
		log := perKeyLog(t, b, "g")
		publish(t, b, log, "1")
		dead := abandonedLease(t, b, log, "g")
		await.For(t, "the record", func() error {
			sub := subscribe(t, b, log, "g", backend.Options{})
			defer sub.Close()
			soon, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			_, err := sub.Receive(soon)
			return err
		})
		if early := time.Until(dead.until); early > 0 {
			t.Errorf("the lease was taken over %v before its end", early)
		}
	})
	t.Run("changes a stream that one who died was changing", func(t *testing.T) {
		t.Parallel()
		const shard = 9
		dead := b.newLease(fmt.Sprintf("shard.%02x", shard), shardLease)
		if err := dead.acquire(ctxOf(t)); err != nil {
			t.Fatal(err)
		}
		publish(t, b, makeLogInShard(t, b, shard), "1")
	})
}

func TestAServerThatIsUpgradedTakesLogsWithAnOrder(t *testing.T) {
	t.Parallel()
	dir, address := t.TempDir(), brokertest.FreeAddress(t)
	stop := startOld(t, dir, address)
	b := connectTo(t, Config{URL: "nats://" + address})
	log := makeLog(t, b, false, "g")
	publish(t, b, log, "1")
	stop()

	host, port, _ := net.SplitHostPort(address)
	p, _ := strconv.Atoi(port)
	s, err := server.NewServer(&server.Options{Host: host, Port: p, JetStream: true, StoreDir: dir, NoLog: true, NoSigs: true})
	if err != nil {
		t.Fatal(err)
	}
	s.Start()
	t.Cleanup(func() { s.Shutdown(); s.WaitForShutdown() })
	awaitServer(t, address)
	await.For(t, "log with an order", func() error {
		_, err := b.EnsureLog(ctxOf(t), backend.Log{Name: newLogName(), Ordered: true})
		return err
	})
	awaitAnchor(t, b, shardOf(log)) // filler messages, which need TTLs, must now work in the old server's stream
}

func TestVersions(t *testing.T) {
	t.Parallel()
	for version, want := range map[string]bool{
		"2.10.27": true, "2.9.1": true, "1.4.1": true, "2.11.0": false, "2.11.0-RC.1": false, "2.15.3": false, "3.0.0": false,
		"": false, "dev": false,
	} {
		if got := tooOld(version) != nil; got != want {
			t.Errorf("%q is too old: %v, want %v", version, got, want)
		}
	}
}

func TestWarnIfUntested_WarnsOnceAndOnlyOfClusters(t *testing.T) {
	t.Parallel()
	var log strings.Builder
	b := &Backend{config: Config{Logger: slog.New(slog.NewTextHandler(&log, nil))}}
	for _, s := range [][2]string{{"", "2.11.0"}, {"c", testedVersion}, {"c", "2.15.2"}, {"c", "2.12.0"}} {
		b.warnIfUntested(s[0], s[1])
	}
	if strings.Count(log.String(), "\n") != 1 || !strings.Contains(log.String(), "version=2.15.2") {
		t.Errorf("logged %q, want one warning of 2.15.2, which can skip events", &log)
	}
}
