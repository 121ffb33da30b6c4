package workflows_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/flow"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
)

func TestRecovery_ARunTakesOneWayWhereverItsProcessesAreKilledOrFrozen(t *testing.T) {
	seeds, _ := strconv.Atoi(os.Getenv("SIDESTEP_SEEDS"))
	for name, w := range CrashedWorkflows {
		var moments int64
		Bubble(t, name, func(t *testing.T) {
			o := NewCrashTrial(t, w.Tasks)
			if faults := o.Undergo(w.Calls, nil); faults != nil {
				t.Fatal(faults)
			}
			moments = o.Moments.Load()
			o.StartProcess()
			defer o.Stop()
			o.Sleep(2 * time.Hour)
			if lag, err := o.Backend.Lag(t.Context(), backend.SideLog("ns/c", "ns-c", backend.CallLog), "ns-c"); err != nil || lag.Records > 0 {
				t.Errorf("the call log still has %d records (%v)", lag.Records, err)
			}
		})
		for seed := range max(int64(seeds), 2*moments) {
			if seeds == 0 && seed%7 != 0 && (RaceEnabled || testing.Short()) {
				continue
			}
			Bubble(t, fmt.Sprint(name, ", seed ", seed), func(t *testing.T) {
				o, random, first := NewCrashTrial(t, w.Tasks), rand.New(rand.NewPCG(uint64(seed), 0)), FirstMoment+seed/2%moments
				pauses := []time.Duration{time.Second, 11 * time.Second, 2 * time.Minute, 5 * time.Minute}
				o.Strikes = map[int64]bool{first: true, first + random.Int64N(16): true, first + random.Int64N(64): true}
				if pause := pauses[random.IntN(len(pauses))]; seed%2 == 0 {
					o.Outage = pause - time.Second
				} else {
					o.Freeze = pause
				}
				if faults := o.Undergo(w.Calls, nil); faults != nil {
					t.Errorf("struck at %v, out for %v, frozen for %v: %q", o.Strikes, o.Outage, o.Freeze, faults)
				}
			})
		}
	}
}

// A frozen process resumes with a stale copy of a run, calls the inner flow again, and receives the answer. The up-to-date run,
// which is stored and waiting, must receive that answer too.
func TestRecovery_AStoredRunGetsTheAnswerThatItsStaleCopyHasTaken(t *testing.T) {
	Bubble(t, "an inner flow", func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		w.Step("http://s0", func(q *egress.Request) egress.Result {
			time.Sleep(time.Minute)
			time.AfterFunc(time.Second, w.Dispatcher.Calls().Expect(flow.ContextOf(q.Event).Caller).Close)
			return Accept(q)
		})
		w.Step("http://b", Accept)
		outer := WorkflowChannel(t, "ns", "c", CallsA+", "+CallsB, "b")
		outer.Subscriptions[0].Workflow.Targets["a"] = flow.Destination{Channel: "ns/c0"}
		w.Apply(append(Sequence(1, channel.Always, nil), outer)...)
		w.Publish("c", InputOf("1", "{}"))
		w.Sleep(time.Hour)
		if inner, next := len(w.Called("http://s0")), len(w.Called("http://b")); inner != 1 || next != 1 {
			t.Errorf("the inner flow has made %d calls, and the run %d after it", inner, next)
		}
	})
}

// copyingBackend stores a sleeping run three times, as two crashes can. It delays the first replay of the run.
type copyingBackend struct {
	*membackend.Backend
	copied, called, replayed atomic.Bool
	browsed                  atomic.Pointer[backend.Position]
}

func (b *copyingBackend) Publish(ctx context.Context, log string, r *backend.Record) error {
	err := b.Backend.Publish(ctx, log, r)
	if err == nil && strings.Contains(log, "retry-later") && !b.copied.Swap(true) {
		again := *r
		again.Dedup = ""
		err = errors.Join(b.Backend.Publish(ctx, log, &again), b.Backend.Publish(ctx, log, &again))
	}
	return err
}

func (b *copyingBackend) Browse(ctx context.Context, log string, after backend.Position, show func(*backend.Delivery) bool) error {
	if strings.HasSuffix(log, backend.CallLog) && b.called.Load() {
		previous := b.browsed.Swap(&after)
		if isReplay := previous != nil && after.Offset < previous.Offset; isReplay && !b.replayed.Swap(true) {
			time.Sleep(2 * time.Second)
		}
	}
	return b.Backend.Browse(ctx, log, after, show)
}

// The first copy's call stalls. The third copy takes the run over while the second copy still replays it.
func TestRecovery_OnlyOneCopyOfARunTakesOverAStalledCall(t *testing.T) {
	Bubble(t, "three copies", func(t *testing.T) {
		b := new(copyingBackend)
		w := NewWorld(t, func(c *channel.Config) { b.Backend, c.Backend = c.Backend.(*membackend.Backend), b })
		defer w.Stop()
		Check(w.Dispatcher.Tune(channel.Tuning{CheckpointAfter: time.Minute})) // a checkpoint would end the other copies
		w.Step("http://a", func(q *egress.Request) egress.Result {
			if !b.called.Swap(true) {
				return After(20*time.Second, Accept)(q)
			}
			return After(3*time.Second, Accept)(q)
		})
		w.Apply(WorkflowChannel(t, "ns", "c", "s: {wait: PT90S}, "+CallsA, "a"))
		w.Publish("c", InputOf("1", "{}"))
		time.Sleep(3 * time.Minute)
		if calls := len(w.Called("http://a")); calls != 2 {
			t.Errorf("%d calls were made, want the stalled call and one repeat", calls)
		}
	})
}

func TestRecovery_ARunKeepsItsDefinitionThroughACrashBeforeItsFirstCheckpoint(t *testing.T) {
	Bubble(t, "an edit", func(t *testing.T) {
		o := NewCrashTrial(t, "a: "+Asks("quick")+", b: "+Asks("quick"))
		o.Strikes = map[int64]bool{FirstMoment + 6: true}
		if faults := o.Undergo(2, func() { o.Table[0] = WorkflowChannel(t, "ns", "c", "other: "+Asks("quick"), "quick") }); faults != nil {
			t.Error(faults)
		}
	})
}

func TestRecovery_WithDurabilityStartACrashRepeatsFinishedCalls(t *testing.T) {
	Bubble(t, "before a sleep", func(t *testing.T) {
		o := NewCrashTrial(t, CrashedWorkflows["sleeps"].Tasks)
		o.Table[0].Durability, o.Strikes = flow.DurableStart, map[int64]bool{FirstMoment: true}
		if faults := fmt.Sprint(o.Undergo(3, nil)); !strings.Contains(faults, "is repeated") || !strings.Contains(faults, "has the bodies") {
			t.Errorf("the judge has found only %s", faults)
		}
	})
}

// refusingCallLogs is a broker whose quota of logs is used up.
type refusingCallLogs struct {
	*membackend.Backend
	relents atomic.Bool
}

func (b *refusingCallLogs) EnsureLog(ctx context.Context, l backend.Log) (backend.Incarnation, error) {
	if strings.HasSuffix(l.Name, backend.CallLog) && !b.relents.Load() {
		return "", backend.ErrFull
	}
	return b.Backend.EnsureLog(ctx, l)
}

func TestRecovery_RunsContinueWithoutACallLogOnlyWhileTheBackendRefusesIt(t *testing.T) {
	Bubble(t, "a quota", func(t *testing.T) {
		b := new(refusingCallLogs)
		w := NewPayloadWorld(t, func(c *channel.Config) { b.Backend, c.Backend = c.Backend.(*membackend.Backend), b })
		defer w.Stop()
		w.Step("http://a", Accept)
		w.Apply(WorkflowChannel(t, "ns", "c", CallsA, "a"))
		for runs := 1; runs <= 2; runs++ {
			w.Publish("c", InputOf(fmt.Sprint(runs), "{}"))
			w.Sleep(10 * time.Second)
			if _, unlogged := w.Dispatcher.CallLogCounts(); unlogged != 1 || len(w.Called("http://a")) != runs {
				t.Errorf("after %d runs there are %d calls, and %d without a call log", runs, len(w.Called("http://a")), unlogged)
			}
			b.relents.Store(true)
		}
	})
}

func TestRecovery_ALoopWritesItsItemsABoundedNumberOfTimes(t *testing.T) {
	written := func(items int) (bytes int64) {
		Bubble(t, fmt.Sprint(items), func(t *testing.T) {
			b := new(weighingBackend)
			w := NewWorld(t, func(c *channel.Config) { b.Backend, c.Backend = c.Backend.(*membackend.Backend), b })
			defer w.Stop()
			w.Step("http://a", After(100*time.Millisecond, Accept))
			w.Apply(WorkflowChannel(t, "ns", "c", `l: {metadata: {sidestep.dev/repeatable: "false"}, for: {in: .}, do: [`+CallsA+"]}", "a"))
			w.Publish("c", InputOf("1", "["+strings.Repeat(`"`+strings.Repeat("x", 60)+`",`, items-1)+"0]"))
			if time.Sleep(10 * time.Minute); len(w.Called("http://a")) != items {
				t.Errorf("%d calls were made", len(w.Called("http://a")))
			}
			bytes = b.bytes.Load()
		})
		return bytes
	}
	if few, many := written(300), written(3000); many > 15*few {
		t.Errorf("300 items write %d bytes, and ten times as many %d", few, many)
	}
}

type weighingBackend struct {
	*membackend.Backend
	bytes atomic.Int64
}

func (b *weighingBackend) Publish(ctx context.Context, log string, r *backend.Record) error {
	b.bytes.Add(int64(r.Size()))
	return b.Backend.Publish(ctx, log, r)
}

func TestRecovery_ARunThatIsMigratedDuringACallContinuesWithTheNewDefinition(t *testing.T) {
	Bubble(t, "with a crash afterwards", func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer func() { w.Stop() }()
		w.Step("http://a", After(time.Minute, Accept))
		w.Step("http://new", After(time.Minute, Accept))
		endingWith := func(last string) *channel.Channel {
			return WorkflowChannel(t, "ns", "c", "s: {wait: PT4S}, "+CallsA+", "+last+": "+CallOf(last), "a", "old", "new")
		}
		w.Apply(endingWith("old"))
		w.Publish("c", InputOf("1", "{}"))
		w.Sleep(10 * time.Second)
		w.Apply(endingWith("new"))
		view := w.Dispatcher.Hold()
		Check(w.Dispatcher.Migrate(t.Context(), view.Step("ns-c"), channel.MigrateOptions{}, func(channel.MigratedRun) {}))
		view.Release()
		w.Sleep(time.Minute)
		w.CrashAndStart(endingWith("old"))
		w.Sleep(5 * time.Minute)
		if a, old, next := len(w.Called("http://a")), len(w.Called("http://old")), len(w.Called("http://new")); a != 1 || old != 0 || next != 2 {
			t.Errorf("a has %d calls, old %d and new %d", a, old, next)
		}
	})
}

func TestRecovery_AnInterruptedCallToARemovedTargetIsNotCaught(t *testing.T) {
	Bubble(t, "a removed target", func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer func() { w.Stop() }()
		w.Step("http://a", After(time.Minute, Accept))
		w.Step("http://b", Accept)
		w.Apply(WorkflowChannel(t, "ns", "c", "t: {try: ["+CallsA+"], catch: {do: ["+CallsB+"]}}", "a", "b"))
		w.Publish("c", InputOf("1", "{}"))
		w.Sleep(time.Second)
		w.CrashAndStart(WorkflowChannel(t, "ns", "c", CallsB, "b"))
		w.Sleep(time.Minute)
		left, err := channel.BacklogOf(t.Context(), w.Backend, channel.Group{Log: "ns/c", UID: "ns-c"})
		if caught := len(w.Called("http://b")); err != nil || caught > 0 || left.Kept.Records != 1 {
			t.Errorf("the catch has made %d calls, and %+v is left (%v)", caught, left, err)
		}
	})
}
