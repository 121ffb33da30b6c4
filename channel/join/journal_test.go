package join_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/channel/backend/records"
	"github.com/sidestep-dev/sidestep/channel/join"
)

var journalLog = backend.SideLog("ns/c", "u", "join-parts"+backend.OrderedSuffix)

type fixture struct {
	*join.Journal
	t *testing.T
	b backend.Backend
}

func newFixture(t *testing.T) *fixture {
	return newFixtureOn(t, membackend.NewStore(membackend.Options{}).Connect())
}

func newFixtureOn(t *testing.T, b backend.Backend) *fixture {
	f := &fixture{t: t, b: b}
	_, err := f.b.EnsureLog(t.Context(), backend.Log{Name: "ns/c", Groups: &backend.Groups{{Name: "u"}}})
	f.check(errors.Join(err, backend.EnsureSideLog(t.Context(), f.b, journalLog)))
	f.open()
	return f
}

func (f *fixture) check(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

func (f *fixture) open() {
	f.t.Helper()
	var err error
	f.Journal, err = join.Open(f.t.Context(), join.Config{
		Backend: f.b, Log: journalLog,
		Append: func(ctx context.Context, r *backend.Record) error { return f.b.Publish(ctx, journalLog, r) },
		Renew:  func(_ context.Context, r *backend.Record) (*backend.Record, error) { return r, nil },
	})
	f.check(err)
}

func part(key string, branch int) (*join.Part, *backend.Record) {
	ticket := join.Ticket{Key: join.KeyOf(key), Branch: branch, Branches: 2, Subject: key, Entered: time.Now()}
	p := ticket.Part(join.Arrived, time.Hour, time.Now())
	return &p, &backend.Record{Header: []backend.Header{p.Header()}, Data: fmt.Append(nil, key, "/", branch)}
}

func (f *fixture) add(key string, branch int) *join.Claim {
	f.t.Helper()
	p, r := part(key, branch)
	c, err := f.Add(f.t.Context(), p, r)
	f.check(err)
	return c
}

// finish finishes a lease and returns the data of its parts.
func (f *fixture) finish(c *join.Claim) (data []string) {
	f.t.Helper()
	if c == nil {
		f.t.Fatal("no wait has ended")
	}
	all, err := f.Read(f.t.Context(), c)
	f.check(errors.Join(err, f.Finish(f.t.Context(), c)))
	for _, r := range all {
		data = append(data, string(r.Data))
	}
	return data
}

// trim trims the journal and returns how many records are left.
func (f *fixture) trim() int64 {
	f.t.Helper()
	for range 3 {
		f.check(errors.Join(f.CatchUp(f.t.Context()), f.Trim(f.t.Context(), join.Linger)))
	}
	lag, err := f.b.Lag(f.t.Context(), journalLog, "u")
	f.check(err)
	return lag.Records
}

func (f *fixture) wantKeys(want int) {
	f.t.Helper()
	if got, _ := f.Waiting(); got != want {
		f.t.Fatalf("%d keys wait, want %d", got, want)
	}
}

func TestAPartWaitsThroughARestartAndGoesOnOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		if first, again := f.add("a", 0), f.add("a", 0); first != nil || again != nil {
			t.Fatal("one part that came twice has completed a key")
		}
		f.open()
		if got := f.finish(f.add("a", 1)); !slices.Equal(got, []string{"a/0", "a/1"}) {
			t.Errorf("joined %v", got)
		}
		f.open()
		if f.add("a", 1) != nil || f.add("a", 0) != nil {
			t.Error("parts that came again were joined again")
		}
		f.wantKeys(0)
		if left := f.trim(); left != 1 {
			t.Errorf("%d records are left at once, want the mark", left)
		}
		time.Sleep(join.Linger)
		if left := f.trim(); left != 0 {
			t.Errorf("%d records are left", left)
		}
	})
}

func TestAClaimThatIsReleasedIsDueAgain(t *testing.T) {
	f := newFixture(t)
	f.add("a", 0)
	c := f.add("a", 1)
	if f.Next(time.Now()) != nil || f.add("a", 1) != nil {
		t.Fatal("a key was leased twice")
	}
	f.Release(c)
	if got := f.finish(f.Next(time.Now())); len(got) != 2 {
		t.Errorf("joined %v", got)
	}
}

func TestAPartThatComesWhileItsKeyTimesOutIsLate(t *testing.T) {
	f := newFixture(t)
	f.add("a", 0)
	c := f.Next(time.Now().Add(2 * time.Hour))
	f.add("a", 1)
	if got := f.finish(c); c.Reason != join.TimedOut || len(got) != 1 {
		t.Errorf("%v with %v, want a timeout with one part", c.Reason, got)
	}
	c = f.Next(time.Now())
	if got := f.finish(c); c.Reason != join.Late || !slices.Equal(got, []string{"a/1"}) {
		t.Errorf("%v with %v, want the late part", c.Reason, got)
	}
}

func TestAWaitingPartDoesNotKeepTheJournalFromShrinking(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.add("slow", 0)
		for i := range 1000 {
			f.add(fmt.Sprint(i), 0)
			f.finish(f.add(fmt.Sprint(i), 1))
		}
		time.Sleep(join.Linger)
		if left := f.trim(); left != 1 {
			t.Errorf("%d records are left, want the part that waits", left)
		}
		if got := f.finish(f.add("slow", 1)); !slices.Equal(got, []string{"slow/0", "slow/1"}) {
			t.Errorf("joined %v", got)
		}
	})
}

// A move to another backend may duplicate and reorder records.
func TestPartsThatHaveGoneOnStayGoneInAnyOrderOfTheJournal(t *testing.T) {
	for seed := range uint64(100) {
		synctest.Test(t, func(t *testing.T) {
			from, f, r := newFixture(t), newFixture(t), rand.New(rand.NewPCG(seed, 0))
			for _, key := range []string{"a", "b", "waits", "c"} {
				if from.add(key, 0); key != "waits" {
					from.finish(from.add(key, 1))
				}
			}
			var all []*backend.Record
			for d, err := range records.All(t.Context(), from.b, journalLog, backend.Position{}) {
				f.check(err)
				all = append(all, slices.Repeat([]*backend.Record{&d.Record}, 1+r.IntN(2))...)
			}
			for _, i := range r.Perm(len(all)) {
				f.check(f.b.Publish(t.Context(), journalLog, all[i]))
			}
			for range 3 {
				f.open()
				f.wantKeys(1)
				time.Sleep(join.Linger)
				f.trim()
			}
		})
	}
}

// While a journal moves to another backend, new records can be stored there before the older records have been copied.
func TestJournal_APartKeepsItsDeadlineBeforeTheRecordsOfAnEarlierWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, now, mailbox := newFixture(t), time.Now(), join.KeyOf("mailbox")
		signal := join.PartFor(mailbox, join.LetterRole, join.KeyOf("paid"), "/", "1", now, now.Add(time.Hour))
		run := join.RunPart(mailbox, "0", "run", "", now, now.Add(time.Minute))
		for _, p := range []join.Part{signal, run} {
			f.check(f.Append(t.Context(), &backend.Record{Header: []backend.Header{p.Header()}}))
		}
		f.check(f.Withdraw(t.Context(), []join.Part{run}, nil))
		f.open()
		if keys, due := f.Waiting(); keys != 1 || due.Sub(signal.Deadline).Abs() > time.Second {
			t.Errorf("%d keys wait for %v, want one for an hour", keys, due.Sub(now))
		}
	})
}

func TestAKeyTakesOnlySoManyParts(t *testing.T) {
	f := newFixture(t)
	for i := range join.MaxPartsPerKey + 1 {
		p := join.Part{Key: join.KeyOf("k"), ID: join.EventID(0, 2, "s", fmt.Sprint(i)), Deadline: time.Now().Add(time.Hour)}
		c, err := f.Add(t.Context(), &p, &backend.Record{Header: []backend.Header{p.Header()}})
		if full := c != nil && c.Reason == join.Full; err != nil || full != (i == join.MaxPartsPerKey) {
			t.Fatalf("part %d: claim %+v, error %v", i, c, err)
		}
	}
}

// generated is a fake journal that generates its parts on demand, so it uses no memory.
type generated struct {
	backend.Browser
	parts int
}

func (g generated) Browse(_ context.Context, _ string, _ backend.Position, show func(*backend.Delivery) bool) error {
	for i := range g.parts {
		_, r := part(fmt.Sprint(i), 0)
		show(&backend.Delivery{Record: *r, Incarnation: "i", Offset: uint64(i)})
	}
	return nil
}

func TestAWaitingKeyTakesLittleMemory(t *testing.T) {
	const keys, limit = 100_000, 64
	inUse := func() int {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return int(m.HeapAlloc)
	}
	before := inUse()
	j, err := join.Open(t.Context(), join.Config{Backend: generated{parts: keys}})
	if err != nil {
		t.Fatal(err)
	}
	each := (inUse() - before) / keys
	if got, _ := j.Waiting(); got != keys || each > limit {
		t.Errorf("%d keys take %d bytes each, want %d keys of %d bytes at most", got, each, keys, limit)
	}
}

func TestManyKeysComeAndGoInAnyOrder(t *testing.T) {
	f, r := newFixture(t), rand.New(rand.NewPCG(1, 2))
	const keys = 3000
	for round := range 2 { // the second round checks that the index still works after it has freed its memory
		seen := make(map[string]bool)
		waiting := 0
		for _, i := range r.Perm(2 * keys) {
			key := fmt.Sprint(round, "-", i/2)
			if c := f.add(key, i%2); seen[key] {
				if got := f.finish(c); len(got) != 2 || got[1] != fmt.Sprint(key, "/", i%2) {
					t.Fatalf("key %s: joined %v", key, got)
				}
				waiting--
			} else {
				seen[key] = true
				waiting++
			}
			f.wantKeys(waiting)
		}
	}
}
