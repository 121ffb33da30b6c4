package store

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/natsbackend"
	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/claimcheck/natsstore"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
	"github.com/sidestep-dev/sidestep/internal/testing/brokertest"
	"github.com/sidestep-dev/sidestep/internal/testing/powercut"
)

// A child process runs a store under load, while strace records its writes and syncs:
//
//	senders --> log "in" --> mover: publish, then ack --> log "out" --> last step: acks most, keeps the others
//	a note, replaced again and again
//
// The child prints each confirmation and delivery. The test truncates the trace at random lines to simulate power failures, and
// starts a store on the files that each would leave.
const (
	loadVariable    = "SIDESTEP_POWER_LOAD"    // the child process's data directory
	membersVariable = "SIDESTEP_POWER_MEMBERS" // two addresses per store member; empty for the embedded server

	senders     = 32
	loadRecords = 1500
	// The last records are sent one at a time, to exercise the inline sync path.
	loneRecords = 50
	lonePause   = 20 * time.Millisecond
	keptEvery   = 25
	// smallStream is a stream size limit that results in 32 KB blocks, so that the load fills, removes and compacts many blocks.
	smallStream = 120_000
	cutTimeout  = 90 * time.Second
)

func TestAPowerCutLosesNothingThatWasConfirmed(t *testing.T) {
	if _, err := exec.LookPath("strace"); err != nil {
		t.Skip("strace is needed")
	}
	long := os.Getenv("SIDESTEP_LONG") != ""
	for name, tt := range map[string]struct{ members, cuts, longCuts int }{
		"embedded":         {0, 8, 200},
		"a store of one":   {1, 3, 30},
		"a store of three": {3, 0, 6},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if long {
				tt.cuts = tt.longCuts
			}
			if tt.cuts == 0 {
				t.Skip("its elections take long: set SIDESTEP_LONG=1")
			}
			seed := rand.Uint64()
			t.Logf("seed %d", seed)
			cuts := recordCuts(t, tt.members, tt.cuts, rand.New(rand.NewPCG(seed, 0)))
			for some := range slices.Chunk(cuts, 8) { // run checks in parallel, as they mostly wait
				var checks sync.WaitGroup
				for _, c := range some {
					checks.Go(func() {
						if err := c.check(t, tt.members); err != nil {
							t.Errorf("after a cut at line %d: %.400s", c.line, err)
						}
					})
				}
				if checks.Wait(); t.Failed() {
					return
				}
			}
		})
	}
}

// powerCut describes the files left by a simulated power failure, and the data that they must contain.
type powerCut struct {
	dir  string
	line int
	owed map[int]bool // records that were confirmed or delivered, and have not passed the last step
	note int          // the last confirmed version of the repeatedly replaced object
}

func recordCuts(t *testing.T, members, n int, chance *rand.Rand) (cuts []powerCut) {
	root, trace := filepath.Join(t.TempDir(), "disk"), filepath.Join(t.TempDir(), "trace")
	load := exec.CommandContext(t.Context(), "strace", append(powercut.Flags(trace), os.Args[0])...)
	load.Env = append(os.Environ(), loadVariable+"="+root, membersVariable+"="+strings.Join(addressesOf(t, members), " "))
	var said strings.Builder
	load.Stderr = &said
	if err := load.Run(); err != nil {
		t.Fatalf("the load: %v\n%s", err, said.String())
	}

	var disk *powercut.Disk
	moments, confirmed, syncsBefore := chance.Perm(loadRecords - loneRecords)[:n], 0, 0
	for i, lone := range chance.Perm(loneRecords)[:(n+3)/4] {
		moments[4*i] = loadRecords - 1 - lone
	}
	now, done := powerCut{owed: map[int]bool{}}, map[int]bool{}
	cut := func(allNames bool) {
		cuts = append(cuts, powerCut{t.TempDir(), disk.Line, maps.Clone(now.owed), now.note})
		if err := disk.Cut(cuts[len(cuts)-1].dir, chance, allNames); err != nil {
			t.Fatal(err)
		}
	}
	// Half of the simulated power failures wait for the worst moment: a file's removal is on disk, but other writes may not be.
	waiting := 0
	afterRemoval := func() {
		if waiting > 0 {
			waiting--
			cut(true)
		}
	}
	disk = powercut.NewDisk(root, func(line string) {
		what, arg, _ := strings.Cut(line, " ")
		switch id := number(arg); what {
		case "begin":
			syncsBefore = disk.BlockSyncs
		case "note":
			now.note = id
		case "done":
			done[id] = true
			delete(now.owed, id)
		default:
			if !done[id] {
				now.owed[id] = true
			}
		}
		if what != "confirmed" {
			return
		}
		if i := slices.Index(moments, confirmed); i%2 == 0 {
			cut(chance.IntN(2) == 0)
		} else if i > 0 {
			waiting++
		}
		confirmed++
	}, afterRemoval)
	err := disk.Replay(trace)
	for waiting > 0 {
		afterRemoval()
	}
	if err != nil || len(cuts) != n {
		t.Fatalf("%d of %d cuts: %v", len(cuts), n, err)
	}
	// Check that records share syncs. Without sharing, each record costs four syncs, for two writes and two removals. The limit
	// is generous, because an overloaded machine may still sync both writes separately.
	syncs := float64(disk.BlockSyncs-syncsBefore) / loadRecords
	t.Logf("%.2f syncs of blocks for each record, %d notes, %d blocks compacted", syncs, now.note, disk.Replaced)
	if members < 3 && syncs > 2.5 {
		t.Errorf("%.2f syncs for each record: they are not shared", syncs)
	}
	return cuts
}

func addressesOf(t *testing.T, members int) (addresses []string) {
	for range 2 * members {
		addresses = append(addresses, brokertest.FreeAddress(t))
	}
	return addresses
}

// check starts a store on the files and verifies that nothing is lost. It also sends a new record through each log, to detect a
// consumer whose saved position is past the end of its stream.
func (c powerCut) check(t *testing.T, members int) error {
	ctx, cancel := context.WithTimeout(t.Context(), cutTimeout)
	defer cancel()
	s, err := openStore(ctx, c.dir, addressesOf(t, members))
	defer s.close()
	if err != nil {
		return err
	}
	if c.note > 0 {
		if version, err := s.readNote(ctx); err != nil || version < c.note {
			return fmt.Errorf("the note has version %d, and %d was confirmed (error: %v)", version, c.note, err)
		}
	}
	var mu sync.Mutex
	var readers sync.WaitGroup
	c.owed[loadRecords], c.owed[loadRecords+1] = true, true
	for i, log := range []string{"in", "out"} {
		readers.Go(func() { _ = s.publish(ctx, log, loadRecords+i) }) // a failed publish shows up as a missing record
		readers.Go(func() {
			_ = s.consume(ctx, log, func(id int) bool {
				mu.Lock()
				defer mu.Unlock()
				if delete(c.owed, id); len(c.owed) == 0 {
					cancel()
				}
				return true
			})
		})
	}
	if readers.Wait(); len(c.owed) > 0 {
		return fmt.Errorf("records are lost: %v", slices.Sorted(maps.Keys(c.owed)))
	}
	return nil
}

// runLoad is the main function of the child process.
func runLoad(dir string) int {
	ctx, cancel := context.WithTimeout(context.Background(), 3*cutTimeout)
	defer cancel()
	s, err := openStore(ctx, dir, strings.Fields(os.Getenv(membersVariable)))
	if err == nil {
		err = s.load(ctx)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	return 0
}

func (s *loadedStore) load(ctx context.Context) error {
	err := persist(ctx, func() error {
		var errs []error
		for _, log := range []string{"in", "out"} {
			_, err := s.EnsureLog(ctx, backend.Log{Name: log})
			errs = append(errs, err, s.EnsureGroup(ctx, log, backend.Group{Name: "g"}))
		}
		return errors.Join(errs...)
	})
	if err != nil {
		return err
	}
	fmt.Println("begin 0")
	// The goroutines below are never stopped, because they end with this child process.
	go s.consume(ctx, "in", func(id int) bool {
		fmt.Println("delivered", id)
		return s.publish(ctx, "out", id) == nil
	})
	go s.consume(ctx, "out", func(id int) bool {
		if id%keptEvery != 0 {
			fmt.Println("done", id)
		}
		return id%keptEvery != 0
	})
	go func() {
		for version := 1; sleep.For(ctx, 20*time.Millisecond); version++ {
			if s.notes.Put(ctx, "note", strings.NewReader(fmt.Sprintf("%-8000d", version))) == nil {
				fmt.Println("note", version)
			}
		}
	}()
	var next atomic.Int64
	var sending sync.WaitGroup
	for range senders {
		sending.Go(func() {
			for id := int(next.Add(1) - 1); id < loadRecords-loneRecords && s.publish(ctx, "in", id) == nil; id = int(next.Add(1) - 1) {
				fmt.Println("confirmed", id)
			}
		})
	}
	sending.Wait()
	for id := loadRecords - loneRecords; id < loadRecords && sleep.For(ctx, lonePause) && s.publish(ctx, "in", id) == nil; id++ {
		fmt.Println("confirmed", id)
	}
	return ctx.Err()
}

// loadedStore is a store with SyncAlways, together with its clients.
type loadedStore struct {
	*natsbackend.Backend
	notes   claimcheck.Store
	closers []func()
}

func (s *loadedStore) close() {
	for _, c := range slices.Backward(s.closers) {
		c()
	}
}

// openStore starts a store with one member per pair of addresses, or an embedded server if there are none. The caller must close
// the result, even after an error.
func openStore(ctx context.Context, dir string, addresses []string) (*loadedStore, error) {
	s := new(loadedStore)
	c := natsbackend.Config{Replicas: max(1, len(addresses)/2), MaxBytesPerShard: smallStream, AckWait: time.Second, Persist: true}
	c.OwnStore = c.Replicas > 1
	c.AccountLimits = c.OwnStore
	err := s.serve(dir, addresses, &c)
	if err == nil {
		s.Backend, err = natsbackend.Connect(ctx, c)
	}
	if err != nil {
		return s, err
	}
	s.closers = append(s.closers, func() { _ = s.Close(context.Background()) })
	conn, err := s.Dial("notes")
	if err != nil {
		return s, err
	}
	s.closers = append(s.closers, conn.Close)
	return s, persist(ctx, func() (err error) {
		s.notes, err = natsstore.Open(ctx, conn, natsstore.Config{Bucket: "notes", Replicas: c.Replicas, MaxBytes: smallStream})
		return err
	})
}

func (s *loadedStore) serve(dir string, addresses []string, c *natsbackend.Config) (err error) {
	if len(addresses) == 0 {
		// Use a short SyncInterval, because that is also how often the server compacts blocks.
		c.Server, err = natsbackend.StartServer(natsbackend.ServerConfig{Dir: dir, SyncAlways: true, SyncInterval: 300 * time.Millisecond})
		if err == nil {
			s.closers = append(s.closers, func() { _ = c.Server.Close(context.Background()) })
		}
		return err
	}
	secret := filepath.Join(dir, "password")
	if err := errors.Join(os.MkdirAll(dir, 0o700), os.WriteFile(secret, []byte(password), 0o600)); err != nil {
		return err
	}
	clients, peers := addresses[:len(addresses)/2], addresses[len(addresses)/2:]
	c.URL, c.User, c.Password = "nats://"+strings.Join(clients, ",nats://"), "sidestep", password
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	s.closers = append(s.closers, running.Wait, cancel)
	for i := range peers {
		name := fmt.Sprint("s-", i)
		running.Go(func() {
			if err := Run(ctx, Config{
				Dir: filepath.Join(dir, name), Name: name, Listen: clients[i], Cluster: peers[i], Peers: peers,
				User: "sidestep", PasswordFile: secret, SyncAlways: true,
			}); err != nil {
				fmt.Fprintln(os.Stderr, err) // Printing is enough, because the store's clients will fail too.
			}
		})
	}
	return nil
}

// persist retries a call until it succeeds, as senders do while a store is full or electing a leader.
func persist(ctx context.Context, try func() error) error {
	for {
		if err := try(); err == nil || !sleep.For(ctx, 20*time.Millisecond) {
			return err
		}
	}
}

func (s *loadedStore) publish(ctx context.Context, log string, id int) error {
	return persist(ctx, func() error { return s.Publish(ctx, log, &backend.Record{Data: fmt.Appendf(nil, "%-200d", id)}) })
}

// consume reads a log until ctx is done. It calls handle in a new goroutine for each record, and acks if handle returns true.
func (s *loadedStore) consume(ctx context.Context, log string, handle func(id int) (ack bool)) error {
	var handling sync.WaitGroup
	defer handling.Wait()
	return persist(ctx, func() error {
		sub, err := s.Subscribe(ctx, log, "g", backend.Options{Window: 256})
		for err == nil {
			var d *backend.Delivery
			if d, err = sub.Receive(ctx); err == nil {
				handling.Go(func() {
					if handle(number(strings.TrimSpace(string(d.Data)))) {
						_ = sub.Ack(d) // a failed ack only causes a redelivery
					}
				})
			}
		}
		return err
	})
}

func (s *loadedStore) readNote(ctx context.Context) (version int, err error) {
	err = persist(ctx, func() error {
		r, err := s.notes.Open(ctx, "note", 0, -1)
		if err != nil {
			return err
		}
		defer r.Close()
		text, err := io.ReadAll(r)
		if err == nil {
			version = number(strings.TrimSpace(string(text)))
		}
		return err
	})
	return version, err
}

func number(text string) (n int) {
	if _, err := fmt.Sscan(text, &n); err != nil {
		panic(err)
	}
	return n
}
