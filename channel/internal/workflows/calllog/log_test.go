package calllog

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
)

var name = backend.SideLog("ns/c", "u", backend.CallLog)

// broker is a test backend with one call log and a small record size limit.
type broker struct {
	*testing.T
	backend   *membackend.Backend
	oldestDue time.Time
	before    func() error // hook called before each write
}

func withBroker(t *testing.T, test func(*broker)) {
	synctest.Test(t, func(t *testing.T) {
		b := &broker{T: t, backend: membackend.New(membackend.Options{MaxRecordBytes: 4 << 10}), before: func() error { return nil }}
		_, err := b.backend.EnsureLog(t.Context(), backend.Log{Name: "ns/c", Groups: &backend.Groups{{Name: "u"}}})
		b.must(errors.Join(err, backend.EnsureSideLog(t.Context(), b.backend, name)))
		test(b)
	})
}

func (b *broker) must(err error) {
	if b.Helper(); err != nil {
		b.Fatal(err)
	}
}

func (b *broker) process() *Log {
	return New(Config{
		Backend: b.backend, Name: name, OldestDue: func(context.Context) (time.Time, error) { return b.oldestDue, nil },
		Append: func(ctx context.Context, r *backend.Record) error {
			if err := b.before(); err != nil {
				return err
			}
			return b.backend.Publish(ctx, name, r)
		},
	})
}

func chainOf(l *Log, run int) *Chain {
	return &Chain{Log: l, Activation: Activation{Run: Key{byte(run)}}, Retry: func(err error, _ int) error { return err }}
}

func (b *broker) read(c *Chain) (writes []string, err error) {
	err = c.Read(b.Context(), func(write []byte) error {
		writes = append(writes, string(write))
		return nil
	})
	return writes, err
}

func (b *broker) trimFor(l *Log, d time.Duration) {
	for range d / TrimInterval {
		time.Sleep(TrimInterval)
		b.must(l.Trim(b.Context()))
	}
}

func (b *broker) records() int64 {
	lag, err := b.backend.Lag(b.Context(), name, "u")
	b.must(err)
	return lag.Records
}

// Competing writers take over from each other and crash mid-write while the log is trimmed. Readers must see only confirmed writes.
func TestEveryReaderFindsTheConfirmedWritesAndNoOthers(t *testing.T) {
	for seed := range uint64(100) {
		withBroker(t, func(b *broker) {
			random, logs := rand.New(rand.NewPCG(seed, 0)), []*Log{b.process(), b.process(), b.process()}
			confirmed, chains := map[int][]string{}, map[[2]int]*Chain{}
			for n := range 200 {
				process, run := random.IntN(len(logs)), n/50+random.IntN(2)
				l, task := logs[process], [2]int{process, run}
				switch c, what := chains[task], random.IntN(10); {
				case n%50 == 49:
					b.must(l.Finish(b.Context(), chainOf(l, n/50).Activation, time.Now()))
				case what < 2:
					b.trimFor(l, TrimInterval)
				case what == 2:
					logs[process] = b.process()
				case c == nil:
					chains[task] = chainOf(l, run)
					if got, err := b.read(chains[task]); err != nil || !slices.Equal(got, confirmed[run]) {
						b.Fatalf("seed %d: got %.4q, %v; want %.4q", seed, got, err, confirmed[run])
					}
				default:
					write := fmt.Sprint(n, strings.Repeat(".", random.IntN(2)*random.IntN(12<<10)))
					b.before = func() error { return map[int]error{0: backend.ErrClosed}[random.IntN(8)] }
					if c.Append(b.Context(), []byte(write)) == nil {
						confirmed[run] = append(confirmed[run], write)
					} else {
						delete(chains, task)
					}
					b.before = func() error { return nil }
				}
			}
			if len(confirmed) < 3 {
				b.Errorf("seed %d: only %d runs have written", seed, len(confirmed))
			}
		})
	}
}

func TestRunsShareTheRecordThatFollowsASlowWrite(t *testing.T) {
	withBroker(t, func(b *broker) {
		b.before = func() error { time.Sleep(time.Millisecond); return nil }
		l := b.process()
		var runs sync.WaitGroup
		for run := range 50 {
			runs.Go(func() {
				if err := chainOf(l, run).Append(b.Context(), []byte("a")); err != nil {
					b.Error(err)
				}
			})
		}
		if runs.Wait(); b.records() > 2 {
			b.Errorf("50 runs have written %d records", b.records())
		}
	})
}

func TestNothingEndsByTheClockAloneAndNothingIsLeftAfterwards(t *testing.T) {
	withBroker(t, func(b *broker) {
		l, ctx, text := b.process(), b.Context(), bytes.Repeat([]byte("definition"), 1000)
		working, ended := chainOf(l, 1), chainOf(l, 2)
		key, err := working.Share(ctx, "d", func() []byte { return text })
		b.must(errors.Join(err, working.Append(ctx, []byte("a")), ended.Append(ctx, make([]byte, 50<<10)), l.Finish(ctx, ended.Activation, time.Now())))
		b.oldestDue = time.Now()
		time.Sleep(7 * 24 * time.Hour)
		b.trimFor(b.process(), time.Hour)

		l = b.process()
		writes, _ := b.read(chainOf(l, 1))
		shared, _ := chainOf(l, 1).Shared(ctx, key)
		if _, err := b.read(chainOf(l, 2)); len(writes) != 1 || !bytes.Equal(shared, text) || !errors.Is(err, ErrDone) || b.records() > 6 {
			b.Fatalf("after a week: %q, %d shared bytes, %v, in %d records", writes, len(shared), err, b.records())
		}
		b.oldestDue = time.Time{}
		if b.trimFor(l, 2*Linger); b.records() > 0 {
			b.Errorf("%d records are left", b.records())
		}
		if err := working.Append(ctx, []byte("b")); !errors.Is(err, ErrOvertaken) {
			b.Errorf("a process that has slept through all this goes on with %v", err)
		}
	})
}

func FuzzARecordIsReadAsItWasWritten(f *testing.F) {
	f.Add((&entry{flags: isMarker, due: 1}).appendTo((&entry{id: 1, after: 1, data: []byte("a")}).appendTo(nil)))
	f.Fuzz(func(t *testing.T, record []byte) {
		var again []byte
		x := newIndex()
		x.see(&backend.Delivery{Record: backend.Record{Data: record}})
		for e := range entriesOf(record) {
			again = e.appendTo(again)
			x.chain(e.Activation, e.after) // must terminate even if the entries form a cycle
		}
		if !bytes.HasPrefix(record, again) {
			t.Errorf("%x is read as %x", record, again)
		}
	})
}

func TestShareMarks_ShortensOnlyThoseOfTheNamespaceThatHasTooMany(t *testing.T) {
	withBroker(t, func(b *broker) {
		quiet, noisy, sibling := b.process(), b.process(), b.process()
		b.oldestDue, quiet.Namespace = time.Now(), "quiet"
		b.must(quiet.Finish(b.Context(), chainOf(quiet, 1).Activation, time.Now()))
		sibling.trimming.marks = sharedMarks
		ShareMarks([]*Log{quiet, noisy, sibling})
		b.trimFor(quiet, 2*Linger)
		if b.trimFor(noisy, 2*Linger); quiet.trimming.marks != 1 || noisy.trimming.marks != 0 {
			b.Errorf("the quiet namespace has %d marks, the noisy one %d", quiet.trimming.marks, noisy.trimming.marks)
		}
	})
}

// countingBrowser counts the reads of a log.
type countingBrowser struct {
	backend.Browser
	reads int
}

func (c *countingBrowser) Browse(ctx context.Context, log string, after backend.Position, show func(*backend.Delivery) bool) error {
	c.reads++
	return c.Browser.Browse(ctx, log, after, show)
}

func TestTrim_RestsUntilAMarkerCanExpire(t *testing.T) {
	withBroker(t, func(b *broker) {
		l, counted := b.process(), &countingBrowser{Browser: b.backend}
		l.Backend = counted
		b.must(l.Finish(b.Context(), Activation{Key{1}, 1}, time.Now()))
		b.trimFor(l, Remember-Linger)
		if _, err := b.read(chainOf(l, 1)); !errors.Is(err, ErrDone) || counted.reads > 20 {
			b.Errorf("after %d reads in an hour, a stale copy of the run gets %v", counted.reads, err)
		}
		if b.trimFor(l, Linger+2*TrimInterval); b.records() > 0 {
			b.Errorf("%d records are left", b.records())
		}
	})
}
