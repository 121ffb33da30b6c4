package channel_test

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/history"
)

// asks returns a task that tells a target all that the run knows, and the time. The run then knows the answer, too.
func asks(target string, fields ...string) string {
	return "{" + strings.Join(append(fields, "call: event"), ", ") + ", with: {target: " + target +
		", event: {type: t, data: '${ [., now] }'}}, output: {as: '[$input, .] | flatten | unique'}}"
}

// crashedWorkflows are tasks, with the number of calls that a run makes.
var crashedWorkflows = map[string]struct {
	tasks string
	calls int
}{
	"calls":        {"a: " + asks("quick") + ", b: " + asks("slow", "timeout: {after: PT30S}") + ", c: " + asks("quick"), 3},
	"a fork":       {"f: {fork: {branches: [a: {do: [a: " + asks("quick") + ", b: " + asks("quick") + "]}, b: " + asks("slow") + "]}}", 3},
	"a loop":       {"l: {metadata: {sidestep.dev/parallel: 2}, for: {in: '[1,2,3]'}, do: [a: " + asks("quick") + "]}", 3},
	"sleeps":       {"a: " + asks("quick") + ", n: {wait: PT0.1S}, b: " + asks("quick") + ", s: {wait: PT2M}, c: " + asks("quick"), 3},
	"retries":      {"a: " + asks("quick") + ", b: " + asks("flaky"), 2},
	"late answers": {"f: {fork: {branches: [a: {do: [a: " + asksLate + ", b: " + asks("slow") + "]}, b: " + asksLate + "]}}, c: " + asksLate, 4},
	"a limit":      {"l: {metadata: {sidestep.dev/parallel: 2}, for: {in: '[1,2]'}, do: [a: " + asks("quick", "metadata: {sidestep.dev/limit: {name: a, max-in-flight: 1}}") + "]}", 2},
	"inner":        {"a: " + asks("inner"), 2},
}

var asksLate = asks("late", "metadata: {sidestep.dev/answers-within: 1h}")

// ordeal is one run whose processes are killed or frozen just before or after some of their writes.
type ordeal struct {
	*payloadWorld
	t       *testing.T
	table   []*channel.Channel
	history history.Source // may be nil
	// strikes are the numbers of these moments. The next process starts after outage, and a frozen one wakes after freeze.
	strikes        map[int64]bool
	outage, freeze time.Duration
	moments        atomic.Int64
	struck         chan *victim

	judging sync.Mutex
	bodies  map[string]string    // by key
	answers map[string][]string  // likewise
	byWoken map[string]time.Time // when a woken process has last made each call
	links   []string             // that are to be answered
	faults  []string
}

// victim is the backend and the sender of one process.
type victim struct {
	*membackend.Backend
	o     *ordeal
	d     *channel.Dispatcher
	wakes atomic.Pointer[time.Time] // nil until it is struck
}

func (v *victim) thaw() {
	if wakes := v.wakes.Load(); wakes != nil {
		time.Sleep(time.Until(*wakes))
	}
}

func (v *victim) moment() {
	if v.o.strikes[v.o.moments.Add(1)] && v.wakes.CompareAndSwap(nil, new(time.Now().Add(v.o.freeze))) {
		if v.o.freeze == 0 {
			v.Kill()
		} else {
			v.Cut()
			time.AfterFunc(v.o.freeze-1, v.Mend)
		}
		v.o.struck <- v
	}
	v.thaw()
}

func (v *victim) Publish(ctx context.Context, log string, r *backend.Record) error {
	v.moment()
	defer v.moment()
	return v.Backend.Publish(ctx, log, r)
}

// Send answers differently each time.
func (v *victim) Send(_ context.Context, q *egress.Request, _ egress.Format, _ time.Duration) egress.Result {
	v.thaw()
	o, key, body := v.o, q.IdempotencyKey, string(q.Event.Data)
	if q.Target.URL == "http://slow" {
		defer time.Sleep(7 * time.Second)
	}
	o.judging.Lock()
	defer o.judging.Unlock()
	wasStruck := v.wakes.Load() != nil // only now: the strike may have come while this call was under way
	if wasStruck && o.freeze > 0 {
		o.byWoken[key] = time.Now()
	}
	// A woken process may repeat a call that its successor has under way. Within one instant either can arrive first.
	mayBeLate := wasStruck || o.byWoken[key].Equal(time.Now())
	if first, known := o.bodies[key]; known && first != body {
		o.faults = append(o.faults, fmt.Sprintf("one key has the bodies %s and %s", first, body))
	}
	for _, earlier := range o.answers[key] {
		if !mayBeLate && strings.Contains(fmt.Sprint(o.bodies), earlier) {
			o.faults = append(o.faults, fmt.Sprintf("the call with %s is repeated, though its answer has led to another", body))
		}
	}
	answer := fmt.Sprintf(`"%.4s-%d"`, key, len(o.answers[key]))
	o.bodies[key], o.answers[key] = body, append(o.answers[key], answer)
	switch {
	case q.Target.URL == "http://late":
		o.links = append(o.links, q.Event.Get(channel.LinkAttribute))
		return accept(q)
	case q.Target.URL == "http://flaky" && len(o.answers[key]) < 3:
		return status(503, "no")(q)
	}
	return egress.Result{Status: 200, Reply: inputOf("a", answer)}
}

func newOrdeal(t *testing.T, tasks string) *ordeal {
	o := &ordeal{payloadWorld: newPayloadWorld(t), t: t, struck: make(chan *victim, 9), bodies: map[string]string{}, answers: map[string][]string{}}
	o.byWoken = map[string]time.Time{}
	o.stop()
	c := workflowChannel(t, "ns", "c", tasks+", end: "+asks("quick"), "quick", "slow", "flaky", "late")
	step := c.Subscriptions[0]
	step.Policy, step.Workflow.Targets["inner"] = egress.Policy{Retry: 9, Delay: 600 * time.Millisecond}, flow.Destination{Channel: "ns/inner"}
	o.table = []*channel.Channel{c, workflowChannel(t, "ns", "inner", "a: "+asks("quick")+", b: "+asks("slow"), "quick", "slow")}
	return o
}

func (o *ordeal) startProcess() *victim {
	v := &victim{Backend: o.store.Connect(), o: o}
	o.backend = v.Backend
	o.start(func(c *channel.Config) {
		c.Backend, c.Sender, c.Claims, c.Logger = v, v, o.claims, slog.New(slog.DiscardHandler)
		c.RunHistory = o.history
	})
	v.d = o.d
	check(v.d.Tune(channel.Tuning{Threshold: 64 << 10}))
	o.apply(o.table...)
	return v
}

// undergo returns what has gone wrong. edit, unless nil, is called before each further process starts.
func (o *ordeal) undergo(calls int, edit func()) []string {
	all := []*victim{o.startProcess()}
	dead, cancel := context.WithCancel(context.Background())
	cancel()
	o.publish("c", inputOf("1", "[]"))
	for quiet := time.Duration(0); quiet < 4*time.Minute+o.freeze; quiet += 3 * time.Second {
		select {
		case v := <-o.struck:
			if quiet = 0; o.freeze == 0 {
				_ = v.d.Close(dead)
			}
			if time.Sleep(o.outage); edit != nil {
				edit()
			}
			all = append(all, o.startProcess())
		case <-time.After(3 * time.Second):
			o.answerOne()
		}
	}
	runs, _ := o.d.Runs(o.t.Context(), channel.RunChoice{}) // it fails only if the last process was struck just now
	for _, run := range runs {
		if run.Waits == channel.ForAnswer {
			o.faults = append(o.faults, "a copy of the run still waits for an answer")
		}
	}
	for _, v := range all {
		_ = v.d.Close(dead)
	}
	left, err := channel.BacklogOf(o.t.Context(), o.store.Connect(), channel.Group{Log: "ns/c", UID: "ns-c"}, channel.Group{Log: "ns/inner", UID: "ns-inner"})
	if len(o.bodies) != calls+1 || err != nil || left.Kept.Records+left.Unsettled.Records > left.Journaled {
		o.faults = append(o.faults, fmt.Sprintf("the calls are %q, and %+v is left (%v, %q)", o.bodies, left, err, o.failed))
	}
	return o.faults
}

func (o *ordeal) answerOne() {
	o.judging.Lock()
	links := o.links
	o.judging.Unlock()
	if len(links) > 0 && o.d.Answer(o.t.Context(), o.open(links[0]), inputOf("late", fmt.Sprint(time.Now().Unix()))) == nil {
		o.judging.Lock()
		o.links = o.links[1:]
		o.judging.Unlock()
	}
}

// firstMoment is the first after the run was accepted.
const firstMoment = 3

func TestARunTakesOneWayWhereverItsProcessesAreKilledOrFrozen(t *testing.T) {
	seeds, _ := strconv.Atoi(os.Getenv("SIDESTEP_SEEDS"))
	for name, w := range crashedWorkflows {
		var moments int64
		bubble(t, name, func(t *testing.T) {
			o := newOrdeal(t, w.tasks)
			if faults := o.undergo(w.calls, nil); faults != nil {
				t.Fatal(faults)
			}
			moments = o.moments.Load()
			o.startProcess()
			defer o.stop()
			o.sleep(2 * time.Hour)
			if lag, err := o.backend.Lag(t.Context(), backend.SideLog("ns/c", "ns-c", backend.CallLog), "ns-c"); err != nil || lag.Records > 0 {
				t.Errorf("the call log still has %d records (%v)", lag.Records, err)
			}
		})
		for seed := range max(int64(seeds), 2*moments) {
			if seeds == 0 && seed%7 != 0 && (raceEnabled || testing.Short()) {
				continue
			}
			bubble(t, fmt.Sprint(name, ", seed ", seed), func(t *testing.T) {
				o, random, first := newOrdeal(t, w.tasks), rand.New(rand.NewPCG(uint64(seed), 0)), firstMoment+seed/2%moments
				pauses := []time.Duration{time.Second, 11 * time.Second, 2 * time.Minute, 5 * time.Minute}
				o.strikes = map[int64]bool{first: true, first + random.Int64N(16): true, first + random.Int64N(64): true}
				if pause := pauses[random.IntN(len(pauses))]; seed%2 == 0 {
					o.outage = pause - time.Second
				} else {
					o.freeze = pause
				}
				if faults := o.undergo(w.calls, nil); faults != nil {
					t.Errorf("struck at %v, out for %v, frozen for %v: %q", o.strikes, o.outage, o.freeze, faults)
				}
			})
		}
	}
}

// A process that wakes from a freeze repeats the call of an inner flow, and waits for the answer in memory. It will lose its next write.
func TestAStoredRunGetsTheAnswerThatItsStaleCopyHasTaken(t *testing.T) {
	bubble(t, "an inner flow", func(t *testing.T) {
		w := newPayloadWorld(t)
		defer w.stop()
		w.step("http://s0", func(q *egress.Request) egress.Result {
			time.Sleep(time.Minute)
			time.AfterFunc(time.Second, w.d.Calls().Expect(flow.ContextOf(q.Event).Caller).Close)
			return accept(q)
		})
		w.step("http://b", accept)
		outer := workflowChannel(t, "ns", "c", callsA+", "+callsB, "b")
		outer.Subscriptions[0].Workflow.Targets["a"] = flow.Destination{Channel: "ns/c0"}
		w.apply(append(sequence(1, channel.Always, nil), outer)...)
		w.publish("c", inputOf("1", "{}"))
		w.sleep(time.Hour)
		if inner, next := len(w.called("http://s0")), len(w.called("http://b")); inner != 1 || next != 1 {
			t.Errorf("the inner flow has made %d calls, and the run %d after it", inner, next)
		}
	})
}

func TestARunKeepsItsDefinitionThroughACrashBeforeItsFirstCheckpoint(t *testing.T) {
	bubble(t, "an edit", func(t *testing.T) {
		o := newOrdeal(t, "a: "+asks("quick")+", b: "+asks("quick"))
		o.strikes = map[int64]bool{firstMoment + 6: true}
		if faults := o.undergo(2, func() { o.table[0] = workflowChannel(t, "ns", "c", "other: "+asks("quick"), "quick") }); faults != nil {
			t.Error(faults)
		}
	})
}

func TestWithDurabilityStartACrashRepeatsFinishedCalls(t *testing.T) {
	bubble(t, "before a sleep", func(t *testing.T) {
		o := newOrdeal(t, crashedWorkflows["sleeps"].tasks)
		o.table[0].Durability, o.strikes = flow.DurableStart, map[int64]bool{firstMoment: true}
		if faults := fmt.Sprint(o.undergo(3, nil)); !strings.Contains(faults, "is repeated") || !strings.Contains(faults, "has the bodies") {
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

func TestRunsGoOnWithoutACallLogOnlyWhileTheBackendRefusesIt(t *testing.T) {
	bubble(t, "a quota", func(t *testing.T) {
		b := new(refusingCallLogs)
		w := newPayloadWorld(t, func(c *channel.Config) { b.Backend, c.Backend = c.Backend.(*membackend.Backend), b })
		defer w.stop()
		w.step("http://a", accept)
		w.apply(workflowChannel(t, "ns", "c", callsA, "a"))
		for runs := 1; runs <= 2; runs++ {
			w.publish("c", inputOf(fmt.Sprint(runs), "{}"))
			w.sleep(10 * time.Second)
			if _, unlogged := w.d.CallLogCounts(); unlogged != 1 || len(w.called("http://a")) != runs {
				t.Errorf("after %d runs there are %d calls, and %d without a call log", runs, len(w.called("http://a")), unlogged)
			}
			b.relents.Store(true)
		}
	})
}

func TestALoopWritesItsItemsABoundedNumberOfTimes(t *testing.T) {
	written := func(items int) (bytes int64) {
		bubble(t, fmt.Sprint(items), func(t *testing.T) {
			b := new(weighingBackend)
			w := newWorld(t, func(c *channel.Config) { b.Backend, c.Backend = c.Backend.(*membackend.Backend), b })
			defer w.stop()
			w.step("http://a", after(100*time.Millisecond, accept))
			w.apply(workflowChannel(t, "ns", "c", `l: {metadata: {sidestep.dev/repeatable: "false"}, for: {in: .}, do: [`+callsA+"]}", "a"))
			w.publish("c", inputOf("1", "["+strings.Repeat(`"`+strings.Repeat("x", 60)+`",`, items-1)+"0]"))
			if time.Sleep(10 * time.Minute); len(w.called("http://a")) != items {
				t.Errorf("%d calls were made", len(w.called("http://a")))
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

func TestARunThatIsMigratedDuringACallGoesOnByTheNewDefinition(t *testing.T) {
	bubble(t, "with a crash afterwards", func(t *testing.T) {
		w := newPayloadWorld(t)
		defer func() { w.stop() }()
		w.step("http://a", after(time.Minute, accept))
		w.step("http://new", after(time.Minute, accept))
		endingWith := func(last string) *channel.Channel {
			return workflowChannel(t, "ns", "c", "s: {wait: PT4S}, "+callsA+", "+last+": "+callOf(last), "a", "old", "new")
		}
		w.apply(endingWith("old"))
		w.publish("c", inputOf("1", "{}"))
		w.sleep(10 * time.Second)
		w.apply(endingWith("new"))
		view := w.d.Hold()
		check(w.d.Migrate(t.Context(), view.Step("ns-c"), channel.MigrateOptions{}, func(channel.MigratedRun) {}))
		view.Release()
		w.sleep(time.Minute)
		w.crashAndStart(endingWith("old"))
		w.sleep(5 * time.Minute)
		if a, old, next := len(w.called("http://a")), len(w.called("http://old")), len(w.called("http://new")); a != 1 || old != 0 || next != 2 {
			t.Errorf("a has %d calls, old %d and new %d", a, old, next)
		}
	})
}

func TestNoCatchTakesACallThatACrashHasCutOffAndAnEditForbids(t *testing.T) {
	bubble(t, "a removed target", func(t *testing.T) {
		w := newPayloadWorld(t)
		defer func() { w.stop() }()
		w.step("http://a", after(time.Minute, accept))
		w.step("http://b", accept)
		w.apply(workflowChannel(t, "ns", "c", "t: {try: ["+callsA+"], catch: {do: ["+callsB+"]}}", "a", "b"))
		w.publish("c", inputOf("1", "{}"))
		w.sleep(time.Second)
		w.crashAndStart(workflowChannel(t, "ns", "c", callsB, "b"))
		w.sleep(time.Minute)
		left, err := channel.BacklogOf(t.Context(), w.backend, channel.Group{Log: "ns/c", UID: "ns-c"})
		if caught := len(w.called("http://b")); err != nil || caught > 0 || left.Kept.Records != 1 {
			t.Errorf("the catch has made %d calls, and %+v is left (%v)", caught, left, err)
		}
	})
}
