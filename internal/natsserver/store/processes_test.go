package store

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/natsbackend"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/brokertest"
)

// memberVariable is the environment variable that passes the Config to a child process running a store member.
const memberVariable = "SIDESTEP_STORE_MEMBER"

// runMember runs a store member until stdin is closed.
func runMember(config string) int {
	ctx, cancel := context.WithCancel(context.Background())
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin)
		cancel()
	}()
	var c Config
	err := json.Unmarshal([]byte(config), &c)
	if c.Logger = slog.Default().With("member", c.Name); err == nil {
		err = Run(ctx, c)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return 0
}

func long(t *testing.T) {
	if os.Getenv("SIDESTEP_LONG") == "" {
		t.Skip(`waits for many elections: run "make test-long"`)
	}
}

// process is a store member that runs as a child process.
type process struct {
	Config
	cmd   *exec.Cmd
	input io.Closer
}

// processes configures the n members of a store without starting them.
func processes(t testing.TB, n int) (all []*process) {
	peers := make([]string, n)
	for i := range peers {
		peers[i] = brokertest.FreeAddress(t)
		all = append(all, &process{Config: Config{
			Dir: t.TempDir(), Name: fmt.Sprint("s-", i), Listen: brokertest.FreeAddress(t), Cluster: peers[i], Peers: peers,
			User: "sidestep", PasswordFile: passwordFile(t, password), SyncAlways: true,
		}})
		t.Cleanup(all[i].kill)
	}
	return all
}

func startAll(t testing.TB, all ...*process) {
	t.Helper()
	for _, p := range all {
		config, err := json.Marshal(p.Config)
		must(t, err)
		cmd := exec.Command(os.Args[0])
		cmd.Env = append(os.Environ(), memberVariable+"="+string(config))
		if testing.Verbose() {
			cmd.Stderr = t.Output()
		}
		p.input, err = cmd.StdinPipe()
		must(t, err)
		must(t, cmd.Start())
		p.cmd = cmd
	}
}

func (p *process) stop(t testing.TB) { must(t, errors.Join(p.input.Close(), p.cmd.Wait())) }

func (p *process) kill() {
	if p.cmd != nil && p.cmd.Process.Kill() == nil {
		_ = p.cmd.Wait() // the error only reports the kill
	}
}

func (p *process) signal(t testing.TB, s syscall.Signal) { must(t, p.cmd.Process.Signal(s)) }

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// client connects to the store as a dispatcher does, and remembers which records were accepted.
type client struct {
	*natsbackend.Backend
	js jetstream.JetStream

	mu       sync.Mutex
	accepted map[string]map[string]bool // by log
}

func clientOf(t testing.TB, replicas int, members ...*process) *client {
	t.Helper()
	return connectClient(t, replicas, true, members)
}

func connectClient(t testing.TB, replicas int, ownStore bool, members []*process) *client {
	t.Helper()
	var urls []string
	for _, p := range members {
		urls = append(urls, "nats://"+p.Listen)
	}
	c := &client{accepted: make(map[string]map[string]bool)}
	await.For(t, "the store", func() (err error) {
		c.Backend, err = natsbackend.Connect(t.Context(), natsbackend.Config{
			URL: strings.Join(urls, ","), User: "sidestep", Password: password, Streams: 2, AckWait: 5 * time.Second,
			Replicas: replicas, AccountLimits: true, OwnStore: ownStore, OnlyURL: true,
		})
		return err
	})
	t.Cleanup(func() { _ = c.Close(context.Background()) })
	nc, err := c.Dial("test")
	must(t, err)
	t.Cleanup(nc.Close)
	c.js, err = jetstream.New(nc)
	must(t, err)
	return c
}

func (c *client) makeLog(t testing.TB, log, group string) {
	t.Helper()
	await.For(t, "log "+log, func() error {
		_, err := c.EnsureLog(t.Context(), backend.Log{Name: log, Groups: &backend.Groups{{Name: group}}})
		return err
	})
}

func (c *client) send(ctx context.Context, log string, n int) error {
	id := fmt.Sprint(n)
	if err := c.Publish(ctx, log, &backend.Record{Data: []byte(id)}); err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.accepted[log] == nil {
		c.accepted[log] = make(map[string]bool)
	}
	c.accepted[log][id] = true
	return nil
}

// fill creates the group "g" on a log and then publishes records to it.
func (c *client) fill(t testing.TB, log string) {
	t.Helper()
	c.makeLog(t, log, "g")
	for n := range 10 {
		await.For(t, "a record to be taken", func() error { return c.send(t.Context(), log, n) })
	}
}

func (c *client) awaitCopies(t testing.TB) {
	t.Helper()
	await.For(t, "three current members", func() error {
		var table strings.Builder
		if err := PrintMembers(t.Context(), c.js.Conn(), &table); err != nil || strings.Count(table.String(), "current") != 3 {
			time.Sleep(200 * time.Millisecond) // poll slowly, as each check sends the store many requests
			return errors.Join(err, errors.New(table.String()))
		}
		return nil
	})
}

// readFrom makes p the leader of all consumers, so that records are read from its replica.
func (c *client) readFrom(t testing.TB, p *process) {
	t.Helper()
	await.For(t, p.Name+" to lead", func() (errs error) {
		defer time.Sleep(200 * time.Millisecond)
		streams := c.js.StreamNames(t.Context())
		for name := range streams.Name() {
			errs = errors.Join(errs, c.handOver(t.Context(), name, p))
		}
		return errors.Join(errs, streams.Err())
	})
}

func (c *client) handOver(ctx context.Context, stream string, to *process) error {
	s, err := c.js.Stream(ctx, stream)
	if err != nil {
		return err
	}
	list, left := s.ListConsumers(ctx), s.CachedInfo().State.Consumers
	for i := range list.Info() {
		if i.Config.Durable == "" || i.Cluster != nil && i.Cluster.Leader == to.Name {
			left--
			continue
		}
		err = c.js.Conn().PublishRequest("$JS.API.CONSUMER.LEADER.STEPDOWN."+stream+"."+i.Name, nats.NewInbox(),
			fmt.Appendf(nil, `{"placement":{"preferred":%q}}`, to.Name))
	}
	if left > 0 {
		return errors.Join(err, fmt.Errorf("%d consumers of %s have another leader", left, stream))
	}
	return list.Err()
}

// receive acks a group's records and checks that every accepted record arrives. It may be called from any goroutine.
func (c *client) receive(t testing.TB, log, group string) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	c.mu.Lock()
	owed := maps.Clone(c.accepted[log])
	c.mu.Unlock()
	accepted := len(owed)
	var s backend.Subscription
	err := persist(ctx, func() (err error) { s, err = c.Subscribe(ctx, log, group, backend.Options{}); return err })
	for err == nil && len(owed) > 0 {
		var d *backend.Delivery
		if d, err = s.Receive(ctx); err == nil {
			delete(owed, string(d.Data))
			_ = s.Ack(d) // a failed ack only causes a redelivery
		}
	}
	if err != nil {
		t.Errorf("%s has lost %d of %d records for %s: %.80s: %v", log, len(owed), accepted, group, fmt.Sprint(slices.Sorted(maps.Keys(owed))), err)
	}
}

// receiveAll checks that the accepted records of all logs arrive. Call it only after all senders have stopped.
func (c *client) receiveAll(t testing.TB) {
	var readers sync.WaitGroup
	for log := range c.accepted {
		readers.Go(func() { c.receive(t, log, "g") })
	}
	readers.Wait()
}
