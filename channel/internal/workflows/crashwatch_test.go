package workflows

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/claimcheck"
)

// store is an in-memory crashNotes. Each access takes a millisecond.
type store struct {
	mu       sync.Mutex
	notes    map[string][]byte
	accesses int
	away     atomic.Bool
}

func (s *store) access(f func()) error {
	time.Sleep(time.Millisecond)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.accesses++; s.away.Load() {
		return claimcheck.ErrUnavailable
	}
	f()
	return nil
}

func (s *store) PutGlobalNote(_ context.Context, name string, text []byte, _ time.Duration) error {
	return s.access(func() { s.notes[name] = text })
}

func (s *store) DeleteGlobalNote(_ context.Context, name string) error {
	return s.access(func() { delete(s.notes, name) })
}

func (s *store) GlobalNote(_ context.Context, name string) (text []byte, err error) {
	if err = s.access(func() { text = s.notes[name] }); err == nil && text == nil {
		err = claimcheck.ErrNotFound
	}
	return text, err
}

// process simulates a process. A simulated crash does not stop it, but snapshots the store for the next process.
type process struct {
	*crashWatch
	t     *testing.T
	store *store
	left  atomic.Pointer[map[string][]byte]
}

var longAgo = suspectOrigin{Log: "l", Window: 256}

func start(t *testing.T, notes map[string][]byte) *process {
	p := &process{t: t, store: &store{notes: map[string][]byte{}}}
	maps.Copy(p.store.notes, notes)
	p.crashWatch = newCrashWatch(p.store, newCPUQueue(4), slog.New(slog.DiscardHandler))
	return p
}

func (p *process) die() {
	p.store.mu.Lock()
	defer p.store.mu.Unlock()
	p.left.CompareAndSwap(nil, new(maps.Clone(p.store.notes)))
}

func (p *process) next() *process {
	p.die()
	return start(p.t, *p.left.Load())
}

// run alternates computations and calls. It crashes in the phase given by "dies": 1 is the first computation, 2 the first call,
// and so on.
func (p *process) run(name string, computings, dies int) error {
	if !p.isSuspect(longAgo) {
		p.t.Errorf("%s is no suspect", name)
	}
	s, err := p.loadSuspect(p.t.Context(), cpuOwner{}, name)
	for phase := 1; err == nil && phase <= 2*computings; phase++ {
		work := func() {
			if time.Sleep(rand.N(3 * time.Millisecond)); phase == dies {
				p.die()
			}
		}
		if phase%2 == 1 {
			s.compute(work)
		} else {
			work()
		}
	}
	return err
}

func TestTheThirdDeathWhileItComputesCondemnsWork(t *testing.T) {
	for _, dies := range []int{1, 5, 2*maxAlone - 1, 4*maxAlone - 1} {
		synctest.Test(t, func(t *testing.T) {
			want := MaxCrashes
			if dies > 2*maxAlone {
				want++ // one more crash is needed: the first is not counted, because the work did not have the CPU to itself
			}
			p := start(t, nil)
			for death := range want {
				for _, phase := range []int{2, dies} { // first crash in a call (phase 2), which must neither raise nor reset the count
					if phase > dies {
						continue
					}
					if err := p.run("a", 2*maxAlone, phase); err != nil {
						t.Fatalf("phase %d: condemned after %d deaths", dies, death)
					}
					p = p.next()
				}
			}
			if err := p.run("a", 1, 0); !errors.Is(err, flow.ErrEndsProcess) {
				t.Errorf("phase %d: got %v after %d deaths", dies, err, want)
			}
		})
	}
}

func TestNoNumberOfDeathsCondemnsWorkThatGetsPastThem(t *testing.T) {
	for name, phases := range map[string][]int{"calls": {2, 4, 6}, "computings too": {1, 1, 3, 3, 4}} {
		synctest.Test(t, func(t *testing.T) {
			p := start(t, nil)
			for n := range 50 {
				if err := p.run("a", 3, phases[n%len(phases)]); err != nil {
					t.Fatalf("%s: condemned after %d deaths", name, n)
				}
				p = p.next()
			}
			if err := p.run("a", 3, 0); err != nil || len(p.store.notes) > 0 {
				t.Errorf("%s: got %v, and the notes %q are left", name, err, p.store.notes)
			}
		})
	}
}

func TestOnlyTheGuiltyOneOfManySuspectsIsCondemned(t *testing.T) {
	for range 5 {
		synctest.Test(t, func(t *testing.T) {
			p := start(t, nil)
			for deaths := 0; ; deaths++ {
				var all sync.WaitGroup
				for n := range 100 {
					all.Go(func() {
						if err := p.run(fmt.Sprint(n), 3, 0); err != nil {
							t.Errorf("the healthy run %d is condemned", n)
						}
					})
				}
				err := p.run("guilty", 3, 3)
				if all.Wait(); err != nil {
					return
				}
				if p = p.next(); deaths > MaxCrashes {
					t.Fatalf("it is not condemned after %d deaths", deaths+1)
				}
			}
		})
	}
}

func TestNothingElseComputesWhileADeathWouldCount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := start(t, nil)
		var all sync.WaitGroup
		all.Go(func() { _ = p.run("a", 20, 0) })
		for range 500 {
			p.cpu.do(cpuOwner{Namespace: "other"}, func() {
				time.Sleep(time.Millisecond)
				if text, _ := p.store.GlobalNote(t.Context(), crashNotePrefix+"a"); text != nil {
					t.Errorf("another run computes beside the note %q", text)
				}
			})
		}
		all.Wait()
	})
}

func TestOrdinaryWorkAndABacklogAfterAnOrderlyStopAreNoSuspects(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := start(t, nil)
		for range 100 {
			if p.isSuspect(suspectOrigin{Due: time.Now()}) {
				t.Fatal("new work is a suspect")
			}
		}
		if !p.isSuspect(suspectOrigin{Due: time.Now(), Again: true}) {
			t.Error("the work of another process is no suspect")
		}
		if p.stop(); p.store.accesses != 2 {
			t.Errorf("the store was used %d times, want once at the start and once at the stop", p.store.accesses)
		}
		p = p.next().next() // restart twice: the process in between runs no workflow, so the clean shutdown must stay on record
		if p.isSuspect(longAgo) {
			t.Error("a backlog is suspect after an orderly stop")
		}
		if !p.next().isSuspect(longAgo) {
			t.Error("a backlog is not suspect after the death that follows")
		}
	})
}

func TestOnlyTheBeginningOfABacklogIsSuspect(t *testing.T) {
	for pause, want := range map[time.Duration]int{time.Second: longAgo.Window, time.Millisecond: 5000} {
		synctest.Test(t, func(t *testing.T) {
			p, got := start(t, nil), 0
			for range 10_000 {
				if time.Sleep(pause); p.isSuspect(longAgo) {
					got++
				}
			}
			if got != want {
				t.Errorf("with a record each %v there are %d suspects, want %d", pause, got, want)
			}
			if !p.isSuspect(suspectOrigin{Log: "other", Window: 1}) {
				t.Error("another log has no suspects")
			}
			if time.Sleep(2 * suspectResetAfter); !p.isSuspect(longAgo) {
				t.Error("the log never has suspects again")
			}
		})
	}
}

func TestWorkGoesOnWithoutNotesWhileTheStoreIsAway(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := start(t, nil)
		s, _ := p.loadSuspect(t.Context(), cpuOwner{}, "a")
		p.store.away.Store(true)
		computed := 0
		for range 100 {
			s.compute(func() { computed++ })
			if other, err := p.loadSuspect(t.Context(), cpuOwner{}, "b"); other != nil || err != nil {
				t.Fatalf("got %v, %v", other, err)
			}
		}
		if computed != 100 || p.store.accesses > 3 {
			t.Errorf("%d computings have asked the store %d times", computed, p.store.accesses)
		}
	})
}

func TestWorkWaitsUntilItsNoteIsTakenBackAndHoldsUpNoOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := start(t, nil)
		s, _ := p.loadSuspect(t.Context(), cpuOwner{}, "a")
		time.AfterFunc(time.Hour, func() { p.cpu.do(cpuOwner{}, func() { p.store.away.Store(false) }) })
		if s.compute(func() { p.store.away.Store(true) }); len(p.store.notes) > 0 {
			t.Errorf("it goes on beside the notes %q", p.store.notes)
		}
	})
}

func TestAPanicIsNoDeath(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := start(t, nil)
		s, _ := p.loadSuspect(t.Context(), cpuOwner{}, "a")
		defer func() {
			if recover() == nil || len(p.store.notes) > 0 {
				t.Errorf("the notes %q are left", p.store.notes)
			}
		}()
		s.compute(func() { panic("bug") })
	})
}

func TestADeathDoesNotCountWhileWorkHasLeftItsTurn(t *testing.T) {
	for want, work := range []func(*process, leaveCPU){
		func(p *process, leave leaveCPU) { leave(p.die) },
		func(p *process, leave leaveCPU) { leave(func() {}); p.die() },
	} {
		synctest.Test(t, func(t *testing.T) {
			p := start(t, nil)
			s, _ := p.loadSuspect(t.Context(), cpuOwner{}, "a")
			s.computeLong(func(leave leaveCPU) { work(p, leave) })
			if s, _ = p.next().loadSuspect(t.Context(), cpuOwner{}, "a"); s.deathCount() != want {
				t.Errorf("got %d deaths, want %d", s.deathCount(), want)
			}
		})
	}
}
