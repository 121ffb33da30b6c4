package workflows_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
	"github.com/sidestep-dev/sidestep/channel/internal/workflows"
	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/claimcheck/faultstore"
)

// mortalWorld is a world whose process can be killed, which cuts off both its backend and its payload store.
type mortalWorld struct {
	*World
	payloads *MemoryPayloads
	channels []*channel.Channel
	dead     atomic.Bool
	noted    atomic.Int64 // computations that the crash watch has recorded in this process
	diesIn   atomic.Int64 // number of the computation that kills the process, or 0
}

func newMortalWorld(t *testing.T, channels ...*channel.Channel) *mortalWorld {
	p := NewPayloadWorld(t)
	w := &mortalWorld{World: p.World, payloads: p.MemoryPayloads, channels: channels}
	var open sync.Map // the crash watch's objects for the computations in progress, by name
	p.Blobs.SetPlan(func(op faultstore.Op, name string) error {
		if strings.Contains(name, "/computing-") && !strings.HasSuffix(name, "stopped") && (op == faultstore.Put || op == faultstore.Delete) {
			if _, ends := open.LoadAndDelete(name); !ends && !w.dead.Load() {
				open.Store(name, nil)
			} else if ends && w.noted.Add(1) == w.diesIn.Load() {
				w.die()
			}
		}
		if w.dead.Load() {
			return claimcheck.ErrUnavailable
		}
		return nil
	})
	w.Apply(channels...)
	return w
}

func (w *mortalWorld) die() {
	w.dead.Store(true)
	w.Backend.(*membackend.Backend).Kill()
}

// again starts the next process a minute later, and lets it run for the given duration.
func (w *mortalWorld) again(works time.Duration) {
	ended, end := context.WithCancel(context.Background())
	end()
	_ = w.Dispatcher.Close(ended)
	time.Sleep(time.Minute)
	w.dead.Store(false)
	w.noted.Store(0)
	w.Backend = w.Store.Connect()
	w.Start(func(c *channel.Config) { c.Claims = w.payloads.Claims })
	w.Apply(w.channels...)
	time.Sleep(works)
}

func TestCrashWatch_ARunThatCrashesThreeProcessesBecomesADeadLetterAndIsRedriven(t *testing.T) {
	listen := "a: {listen: {to: {one: {with: {type: never}}}}, timeout: {after: PT30S}}"
	for name, c := range map[string]struct {
		before    string // the workflow tasks that run before the first crash
		computing int64
	}{
		"while it is loaded":      {"a: " + CallOf("dies"), 1},
		"after a call":            {"a: " + CallOf("dies"), 4},
		"after a sleep":           {"a: {wait: PT30S}", 2},
		"while it wakes":          {"t: {try: [" + listen + "], catch: {}}", 1},
		"after it left a mailbox": {"t: {try: [" + listen + "], catch: {}}", 4},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newMortalWorld(t, append(Broker(t, channel.Always), WorkflowChannel(t, "ns", "w", c.before+", z: "+CallOf("last"), "dies", "last"))...)
				defer func() { w.Stop() }()
				first := sync.OnceFunc(w.die)
				w.Step("http://dies", func(r *egress.Request) egress.Result { first(); return Accept(r) })
				w.Step("http://last", Accept)
				w.Publish("w", InputOf("a", "{}"))
				time.Sleep(5 * time.Second)
				first()
				w.diesIn.Store(c.computing)
				for n := range workflows.MaxCrashes {
					if w.again(time.Minute); !w.dead.Load() {
						t.Fatalf("the process lives after %d deaths", n)
					}
				}
				w.again(time.Minute)
				letters := w.Letters(channel.DeadLetterQuery{Limit: 10})
				if len(letters) != 1 || !strings.Contains(letters[0].Reason, "has died 3 times") {
					t.Fatalf("got the dead letters %+v", letters)
				}
				w.diesIn.Store(0)
				before := len(w.Called("http://last")) // the killed processes may have called it too
				w.RedriveAll()
				time.Sleep(time.Minute)
				if w.WantLetters(); len(w.Called("http://last")) != before+1 {
					t.Errorf("the last task has run %d times since the redrive", len(w.Called("http://last"))-before)
				}
			})
		})
	}
}

// After each crash there is more of the call log to replay, so the computation that kills the process comes later each time.
func TestCrashWatch_DetectsAFatalAnswerHoweverMuchIsReplayed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newMortalWorld(t, WorkflowChannel(t, "ns", "w", "a: "+CallOf("quick")+", b: "+CallOf("dies"), "quick", "dies"))
		defer func() { w.Stop() }()
		first := sync.OnceFunc(w.die)
		w.Step("http://quick", Accept)
		w.Step("http://dies", func(r *egress.Request) egress.Result {
			first()
			w.diesIn.Store(w.noted.Load() + 2) // crash in the second computation from now, which advances the run after this answer
			return Accept(r)
		})
		w.Publish("w", InputOf("a", "{}"))
		time.Sleep(time.Second)
		for range workflows.MaxCrashes + 1 {
			w.diesIn.Store(0)
			w.again(time.Minute)
		}
		if w.dead.Load() || len(w.Letters(channel.DeadLetterQuery{Limit: 10})) != 1 || len(w.Called("http://quick")) != 1 {
			t.Errorf("after %d calls the process is dead: %t", len(w.Called("http://dies")), w.dead.Load())
		}
	})
}

func TestCrashWatch_DoesNotBlameARunForCrashesDuringItsCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const runs, kills = 20, 10
		w := newMortalWorld(t, WorkflowChannel(t, "ns", "w", "a: "+CallOf("quick")+", b: "+CallOf("slow"), "quick", "slow"))
		defer func() { w.Stop() }()
		w.Step("http://quick", Accept)
		w.Step("http://slow", func(r *egress.Request) egress.Result { time.Sleep(5 * time.Second); return Accept(r) })
		for n := range runs {
			w.Publish("w", InputOf(fmt.Sprint(n), "{}"))
		}
		if time.Sleep(time.Second); w.noted.Load() > 0 {
			t.Errorf("%d computings are noted before any death", w.noted.Load())
		}
		for range kills {
			w.die()
			if w.again(time.Second); w.noted.Load() < runs {
				t.Errorf("only %d computings are noted after a death", w.noted.Load())
			}
		}
		time.Sleep(time.Minute)
		if w.WantLetters(); w.Lag("w", "ns-w") != 0 {
			t.Errorf("%d runs are left", w.Lag("w", "ns-w"))
		}
		for note := range w.payloads.Blobs.List(t.Context(), "global-note/") {
			t.Errorf("the note %s is left", note.Name)
		}
	})
}

func TestCrashWatch_RecordsNothingAfterAGracefulStop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newMortalWorld(t, WorkflowChannel(t, "ns", "w", "a: {for: {in: [1, 2]}, do: [b: {wait: PT30S}, c: {wait: PT10M}]}, z: "+CallOf("last"), "last"))
		defer func() { w.Stop() }()
		w.Step("http://last", Accept)
		for n := range 5 {
			w.Publish("w", InputOf(fmt.Sprint(n), "{}"))
		}
		time.Sleep(time.Second)
		if w.again(time.Hour); w.noted.Load() > 0 || len(w.Called("http://last")) != 5 {
			t.Errorf("%d computings are noted, and %d runs have ended", w.noted.Load(), len(w.Called("http://last")))
		}
	})
}
