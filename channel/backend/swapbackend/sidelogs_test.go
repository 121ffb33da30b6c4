package swapbackend_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/faultbackend"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/channel/backend/natsbackend"
	"github.com/sidestep-dev/sidestep/channel/backend/swapbackend"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
	"github.com/sidestep-dev/sidestep/internal/testing/brokertest"
)

// Records in side logs may not be due for days. A move must copy all of them, whether or not they are being read.
func TestAMoveCarriesWhatSideLogsHave(t *testing.T) {
	for name, read := range map[string]bool{"while nobody reads them": false, "while they are read": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { carryAll(t, read) })
		})
	}
}

func carryAll(t *testing.T, read bool) {
	const records = 200
	tn := newFixture(t, false, 2, func() faultbackend.Plan { return nil })
	p, other := tn.processes[0], tn.processes[1]
	ctx := t.Context()
	side := backend.SideLog(tn.log.Name, "g1", "retry-1m")
	if _, err := p.EnsureLog(ctx, backend.Log{Name: side}); err != nil {
		t.Fatal(err)
	}
	if err := p.EnsureGroup(ctx, side, backend.Group{Name: "g1"}); err != nil {
		t.Fatal(err)
	}
	for i := range records {
		if err := p.Publish(ctx, side, &backend.Record{Data: fmt.Append(nil, i)}); err != nil {
			t.Fatal(err)
		}
	}
	settled := 0
	reading, stop := context.WithCancel(ctx)
	var reader sync.WaitGroup
	if read {
		// The reader holds each record for a long time, as if it were not due yet.
		reader.Go(func() { settled = slowly(reading, t, other, side) })
		synctest.Wait()
	}
	moveTo(t, tn, "b")
	stop()
	reader.Wait()
	if logs, err := p.SideLogs(ctx); err != nil || len(logs) != 1 {
		t.Fatalf("side logs are %q, %v", logs, err)
	}
	if lag, err := p.Member("a").Lag(ctx, side, "g1"); !errors.Is(err, backend.ErrNotFound) {
		t.Errorf("where the log was %d records are left, %v", lag.Records, err)
	}
	if lag, err := p.Lag(ctx, side, "g1"); err != nil || int(lag.Records) != records-settled {
		t.Errorf("%d records were settled, and %d are there, %v; want %d in all", settled, lag.Records, err, records)
	}
	if settled > 5 {
		t.Errorf("the move waited for %d records that are not due", settled)
	}
	// The move must preserve the order, because the reader assumes that the first record is the first to be due.
	next := 0
	err := p.Browse(ctx, side, backend.Position{}, func(d *backend.Delivery) bool {
		if string(d.Data) == fmt.Sprint(next) {
			next++
		}
		return true
	})
	if err != nil || !read && next != records {
		t.Errorf("%d of %d records are in their order: %v", next, records, err)
	}
}

// During a move, a side log's records are split between both backends. Browse must show them all, even page by page.
func TestSideLogsAreBrowsedWhileTheyMove(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tn := newFixture(t, false, 1, func() faultbackend.Plan { return nil })
		p, ctx := tn.processes[0], t.Context()
		side := backend.SideLog(tn.log.Name, "g1", "dead-letters")
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		must(backend.EnsureSideLog(ctx, p, side))
		var want []string
		publish := func() {
			t.Helper()
			for range 10 {
				want = append(want, fmt.Sprint(len(want)))
				must(p.Publish(ctx, side, &backend.Record{Data: []byte(want[len(want)-1])}))
			}
		}
		publish()
		for range 2 {
			next, err := p.Step(ctx, tn.log, tn.groups, "b")
			must(err)
			must(p.Set(tn.log.Name, next))
		}
		must(backend.EnsureSideLog(ctx, p, side))
		publish()
		if place := p.Place(tn.log.Name); place.Home != "b" || !place.Moving() {
			t.Fatalf("the log is at %+v", place)
		}
		var got []string
		var at backend.Position
		for range 7 {
			n := 0
			must(p.Browse(ctx, side, at, func(d *backend.Delivery) bool {
				got, at, n = append(got, string(d.Data)), d.Position(), n+1
				return n < 3
			}))
		}
		if !slices.Equal(got, want) {
			t.Errorf("shown are %q, want %q", got, want)
		}
		if err := p.Browse(ctx, side+"-other", at, func(*backend.Delivery) bool { return true }); !errors.Is(err, backend.ErrNotFound) {
			t.Errorf("browse where there is no log: %v", err)
		}
	})
}

// A slow Browse must show every record even if the log moves meanwhile. This needs NATS: the in-memory backend browses a snapshot.
func TestASideLogThatMovesAwayWhileItIsBrowsedIsShownWhole(t *testing.T) {
	const records = 50
	tn := newFixtureOn(t, false, 1, func(string) backend.Backend { return startNATS(t) })
	p, ctx := tn.processes[0], t.Context()
	side := backend.SideLog(tn.log.Name, "g1", "dead-letters")
	if err := backend.EnsureSideLog(ctx, p, side); err != nil {
		t.Fatal(err)
	}
	for i := range records {
		if err := p.Publish(ctx, side, &backend.Record{Data: fmt.Append(nil, i)}); err != nil {
			t.Fatal(err)
		}
	}
	shown := make(map[string]bool)
	err := p.Browse(ctx, side, backend.Position{}, func(d *backend.Delivery) bool {
		if len(shown) == 0 {
			moveTo(t, tn, "b")
		}
		shown[string(d.Data)] = true
		return true
	})
	if err != nil || len(shown) != records {
		t.Errorf("%d of %d records are shown: %v", len(shown), records, err)
	}
}

// A move must finish even on a broker so slow that fetching one record exceeds the copying time allowed per call of Step.
func TestASideLogLeavesABrokerThatIsFarAway(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long: each request to the broker takes 0.3 s")
	}
	const records = 20
	way := brokertest.StartProxy(t, brokertest.Start(t).Address)
	tn := newFixtureOn(t, false, 1, func(member string) backend.Backend {
		if member == "b" {
			return startNATS(t)
		}
		far, err := natsbackend.Connect(t.Context(), natsbackend.Config{URL: "nats://" + way.Address()})
		if err != nil {
			t.Fatal(err)
		}
		return far
	})
	p, ctx := tn.processes[0], t.Context()
	side := backend.SideLog(tn.log.Name, "g1", backend.CallLog)
	if err := backend.EnsureSideLog(ctx, p, side); err != nil {
		t.Fatal(err)
	}
	var want, got []string
	for i := range records {
		want = append(want, fmt.Sprint(i))
		if err := p.Publish(ctx, side, &backend.Record{Key: "k", Data: []byte(want[i])}); err != nil {
			t.Fatal(err)
		}
	}
	way.Poison("latency", map[string]int64{"latency": 150})
	await.For(t, "the side log to have moved", func() error {
		next, err := p.Step(ctx, tn.log, tn.groups, "b")
		if err = errors.Join(err, p.Set(tn.log.Name, next)); err != nil {
			return err
		}
		if lag, err := p.Member("b").Lag(ctx, side, "g1"); lag.Records < records {
			return errors.Join(fmt.Errorf("%d records have come", lag.Records), err)
		}
		return nil
	})
	way.Clear()
	moveTo(t, tn, "b")
	err := p.Browse(ctx, side, backend.Position{}, func(d *backend.Delivery) bool {
		got = append(got, string(d.Data))
		return true
	})
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("the side log has %q, %v; want %q", got, err, want)
	}
}

// startNATS starts an embedded server, and connects to it.
func startNATS(t *testing.T) backend.Backend {
	t.Helper()
	s, err := natsbackend.StartServer(natsbackend.ServerConfig{Dir: t.TempDir()})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := s.Close(context.Background()); err != nil {
			t.Error(err)
		}
	})
	b, err := natsbackend.Connect(t.Context(), natsbackend.Config{Server: s})
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// slowly receives records until ctx is done, and acks each one a minute later.
func slowly(ctx context.Context, t *testing.T, b backend.Backend, log string) (settled int) {
	s, err := b.Subscribe(ctx, log, "g1", backend.Options{Window: 16})
	if err != nil {
		t.Error(err)
		return 0
	}
	defer s.Close()
	for ctx.Err() == nil {
		d, err := s.Receive(ctx)
		if err != nil {
			break
		}
		time.Sleep(time.Minute)
		if err := s.Ack(d); err != nil {
			t.Errorf("ack: %v", err)
		}
		settled++
	}
	return settled
}

// moveTo moves the log to another backend, applying each placement in all processes.
func moveTo(t *testing.T, tn *fixture, to string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	defer cancel()
	for {
		next, err := tn.processes[0].Step(ctx, tn.log, tn.groups, to)
		if err != nil {
			t.Fatal(err)
		}
		for _, p := range tn.processes {
			if err := p.Set(tn.log.Name, next); err != nil {
				t.Fatal(err)
			}
		}
		if next.Home == to && !next.Moving() {
			return
		}
		time.Sleep(50 * time.Millisecond)
		if ctx.Err() != nil {
			t.Fatalf("the log is still at %+v", next)
		}
	}
}

// A paused group does not block the move of an unordered log, because the group's records are copied to a side log. It does block
// the move of an ordered log.
func TestAMoveCarriesWhatIsHeldForAPausedGroup(t *testing.T) {
	for name, ordered := range map[string]bool{"unordered": false, "ordered": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const records = 50
				tn := newFixture(t, ordered, 1, func() faultbackend.Plan { return nil })
				p, ctx := tn.processes[0], t.Context()
				for i := range records {
					if err := p.Publish(ctx, tn.log.Name, &backend.Record{Data: fmt.Append(nil, i)}); err != nil {
						t.Fatal(err)
					}
				}
				for end := time.Now().Add(time.Minute); time.Now().Before(end); time.Sleep(50 * time.Millisecond) {
					for _, group := range tn.groups {
						if err := p.CarryHeld(ctx, tn.log, group, "retry-held"); err != nil {
							t.Fatal(err)
						}
					}
					next, err := p.Step(ctx, tn.log, tn.groups, "b")
					if err != nil {
						t.Fatal(err)
					}
					if err := p.Set(tn.log.Name, next); err != nil {
						t.Fatal(err)
					}
				}
				place := p.Place(tn.log.Name)
				if place.Home != "b" || place.Moving() != ordered {
					t.Errorf("after a minute the log is at %+v", place)
				}
				for _, group := range tn.groups {
					side := backend.SideLog(tn.log.Name, group, "retry-held")
					if ordered {
						side = tn.log.Name
					}
					if lag, err := p.Lag(ctx, side, group); err != nil || lag.Records != records {
						t.Errorf("%s has %d records, %v; want %d", side, lag.Records, err, records)
					}
				}
			})
		})
	}
}

// A paused group is resumed while a move is copying its records. The group must again receive the records not yet copied.
func TestRecordsThatAreNoLongerCarriedGoBackToTheirGroup(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const records = 5
		slow := func(context.Context, string, *backend.Record) error {
			time.Sleep(time.Second)
			return nil
		}
		p, ctx := swapbackend.New(swapbackend.Config{Home: func(string) string { return "a" }, Copying: slow}), t.Context()
		defer p.Close(ctx)
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		l := backend.Log{Name: "ns/log", Groups: &backend.Groups{{Name: "g"}}}
		for _, name := range []string{"a", "b"} {
			must(p.Add(name, membackend.New(membackend.Options{})))
			_, err := p.Member(name).EnsureLog(ctx, l)
			must(err)
		}
		for range records {
			must(p.Publish(ctx, l.Name, &backend.Record{}))
		}
		must(p.Set(l.Name, swapbackend.Place{Home: "b", Former: []string{"a"}}))
		must(p.CarryHeld(ctx, l, "g", "retry-held"))
		left, err := p.Member("a").Lag(ctx, l.Name, "g")
		if must(err); left.Records == 0 || left.Records == records {
			t.Fatalf("%d of %d records are left after one turn", left.Records, records)
		}
		s, err := p.Subscribe(ctx, l.Name, "g", backend.Options{})
		must(err)
		soon, cancel := context.WithTimeout(ctx, time.Minute)
		defer cancel()
		for range left.Records {
			_, err := s.Receive(soon)
			must(err)
		}
	})
}

// Creating a side log takes two calls, and its main log may start moving between them.
func TestASideLogIsMadeWhileItsLogBeginsToMove(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tn := newFixture(t, false, 1, func() faultbackend.Plan { return nil })
		p, ctx := tn.processes[0], t.Context()
		side := backend.SideLog(tn.log.Name, "g1", "retry-1m")
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		_, err := p.EnsureLog(ctx, backend.Log{Name: side})
		must(err)
		next, err := p.Step(ctx, tn.log, tn.groups, "b")
		must(err)
		must(p.Set(tn.log.Name, next))
		must(p.EnsureGroup(ctx, side, backend.Group{Name: "g1"}))
		moveTo(t, tn, "b")
		must(p.Publish(ctx, side, &backend.Record{Data: []byte("x")}))
		if lag, err := p.Lag(ctx, side, "g1"); err != nil || lag.Records != 1 {
			t.Errorf("%d records, %v; want 1", lag.Records, err)
		}
	})
}

// The reader of an ordered log acks nothing until it has read the entire side log, and a move waits for those acks. The side log
// must therefore finish moving before its main log.
func TestAnOrderedSideLogHasATermBeforeItsLogHasMoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tn := newFixture(t, true, 1, func() faultbackend.Plan { return nil })
		p, ctx := tn.processes[0], t.Context()
		side := backend.SideLog(tn.log.Name, "g1", "retry"+backend.OrderedSuffix)
		must := func(err error) {
			t.Helper()
			if err != nil {
				t.Fatal(err)
			}
		}
		must(backend.EnsureSideLog(ctx, p, side))
		for _, log := range []string{tn.log.Name, side} {
			must(p.Publish(ctx, log, &backend.Record{Key: "k", Data: []byte(log)}))
		}
		s, err := p.Subscribe(ctx, side, "g1", backend.Options{})
		must(err)
		defer s.Close()
		for end := time.Now().Add(time.Minute); time.Now().Before(end); time.Sleep(time.Second) {
			next, err := p.Step(ctx, tn.log, tn.groups, "b")
			must(err)
			must(p.Set(tn.log.Name, next))
			d, err := s.Receive(ctx)
			must(err)
			must(p.Publish(ctx, side, &d.Record))
			must(s.Ack(d))
		}
		if place := p.Place(tn.log.Name); place.Home != "b" || !place.Moving() {
			t.Fatalf("the log is at %+v, with a record that nobody has settled", place)
		}
		if term, known := s.(backend.Leader).Term(); term == 0 || !known {
			t.Errorf("term %d, known: %t", term, known)
		}
	})
}

func TestAMoveCarriesAFlag(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tn := newFixture(t, false, 1, func() faultbackend.Plan { return nil })
		p, flag := tn.processes[0], backend.SideLog(tn.log.Name, "g1", backend.FlagPrefix+"x")
		if err := backend.EnsureSideLog(t.Context(), p, flag); err != nil {
			t.Fatal(err)
		}
		moveTo(t, tn, "b")
		if _, err := p.Member("b").Lag(t.Context(), flag, "g1"); err != nil {
			t.Error(err)
		}
	})
}
