package channeltest

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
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

// Asks returns a task that sends the run's data and the current time to target, and adds the answer to the run's data.
func Asks(target string, fields ...string) string {
	return "{" + strings.Join(append(fields, "call: event"), ", ") + ", with: {target: " + target +
		", event: {type: t, data: '${ [., now] }'}}, output: {as: '[$input, .] | flatten | unique'}}"
}

// CrashedWorkflows are the workflows that crash trials run, each with the number of calls that its tasks make.
var CrashedWorkflows = map[string]struct {
	Tasks string
	Calls int
}{
	"calls":                {"a: " + Asks("quick") + ", b: " + Asks("slow", "timeout: {after: PT30S}") + ", c: " + Asks("quick"), 3},
	"a fork":               {"f: {fork: {branches: [a: {do: [a: " + Asks("quick") + ", b: " + Asks("quick") + "]}, b: " + Asks("slow") + "]}}", 3},
	"a loop":               {"l: {metadata: {sidestep.dev/parallel: 2}, for: {in: '[1,2,3]'}, do: [a: " + Asks("quick") + "]}", 3},
	"sleeps":               {"a: " + Asks("quick") + ", n: {wait: PT0.1S}, b: " + Asks("quick") + ", s: {wait: PT2M}, c: " + Asks("quick"), 3},
	"retries":              {"a: " + Asks("quick") + ", b: " + Asks("flaky"), 2},
	"late answers":         {"f: {fork: {branches: [a: {do: [a: " + AsksLate + ", b: " + Asks("slow") + "]}, b: " + AsksLate + "]}}, c: " + AsksLate, 4},
	"a limit":              {"l: {metadata: {sidestep.dev/parallel: 2}, for: {in: '[1,2]'}, do: [a: " + Asks("quick", "metadata: {sidestep.dev/limit: {name: a, max-in-flight: 1}}") + "]}", 2},
	"events":               {"l: {metadata: {sidestep.dev/parallel: 2}, for: {in: '[1,2,3]'}, do: [" + pingPong + "]}", 0},
	"inner beside a call":  {"f: {fork: {branches: [a: {do: [a: " + Asks("inner") + ", b: " + Asks("quick") + "]}, b: {do: [a: " + Asks("slow") + ", b: " + Asks("slow") + "]}]}}", 5},
	"events beside a call": {"f: {fork: {branches: [a: {do: [" + pingPong + ", b: " + Asks("quick") + "]}, b: " + Asks("slow") + "]}}", 2},
	"inner":                {"a: " + Asks("inner"), 2},
}

// pingPong emits an event, and listens for it.
const pingPong = "ping: {emit: {event: {with: {type: ping, subject: a}}}}, " +
	"pong: {listen: {to: {one: {with: {type: ping}, correlate: {id: {from: .subject, expect: a}}}}}}"

var AsksLate = Asks("late", "metadata: {sidestep.dev/answers-within: 1h}")

// crashTrial is one workflow run whose processes are killed or frozen just before or after some of their writes.
type crashTrial struct {
	*PayloadWorld
	t       *testing.T
	Table   []*channel.Channel
	History history.Source // may be nil
	// Strikes selects the moments at which a process is killed. Moments are numbered from 1, with one before and one after each write.
	// Outage is the delay before the next process starts. A nonzero Freeze suspends the process for that long instead of killing it.
	Strikes        map[int64]bool
	Outage, Freeze time.Duration
	Moments        atomic.Int64
	struck         chan *victim

	judging sync.Mutex
	bodies  map[string]string    // keyed by idempotency key
	answers map[string][]string  // keyed by idempotency key
	byWoken map[string]time.Time // for each call, when it was last made by a process that had thawed from a freeze
	links   []string             // links that still await their late answer
	faults  []string
}

// victim is the backend and the sender of one process that may be killed or frozen.
type victim struct {
	*membackend.Backend
	o     *crashTrial
	d     *channel.Dispatcher
	wakes atomic.Pointer[time.Time] // nil until the process is killed or frozen
}

func (v *victim) thaw() {
	if wakes := v.wakes.Load(); wakes != nil {
		time.Sleep(time.Until(*wakes))
	}
}

func (v *victim) moment() {
	if v.o.Strikes[v.o.Moments.Add(1)] && v.wakes.CompareAndSwap(nil, new(time.Now().Add(v.o.Freeze))) {
		if v.o.Freeze == 0 {
			v.Kill()
		} else {
			v.Cut()
			time.AfterFunc(v.o.Freeze-1, v.Mend)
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

// Send returns a different answer to each call, and records a fault if a call is repeated wrongly.
func (v *victim) Send(_ context.Context, q *egress.Request, _ egress.Format, _ time.Duration) egress.Result {
	v.thaw()
	o, key, body := v.o, q.IdempotencyKey, string(q.Event.Data)
	if q.Target.URL == "http://slow" {
		defer time.Sleep(7 * time.Second)
	}
	o.judging.Lock()
	defer o.judging.Unlock()
	wasStruck := v.wakes.Load() != nil // read under the lock, as the process may be killed or frozen during the call
	if wasStruck && o.Freeze > 0 {
		o.byWoken[key] = time.Now()
	}
	// Tolerate a repeated call from a killed or frozen process. Also tolerate it if a process that was frozen has made the same call at
	// this simulated instant: that process and its replacement may call in either order.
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
		return Accept(q)
	case q.Target.URL == "http://flaky" && len(o.answers[key]) < 3:
		return Status(503, "no")(q)
	}
	return egress.Result{Status: 200, Reply: InputOf("a", answer)}
}

func NewCrashTrial(t *testing.T, tasks string) *crashTrial {
	o := &crashTrial{PayloadWorld: NewPayloadWorld(t), t: t, struck: make(chan *victim, 9), bodies: map[string]string{}, answers: map[string][]string{}}
	o.byWoken = map[string]time.Time{}
	o.Stop()
	c := WorkflowChannel(t, "ns", "c", tasks+", end: "+Asks("quick"), "quick", "slow", "flaky", "late")
	step := c.Subscriptions[0]
	step.Policy, step.Workflow.Targets["inner"] = egress.Policy{Retry: 9, Delay: 600 * time.Millisecond}, flow.Destination{Channel: "ns/inner"}
	o.Table = []*channel.Channel{c, WorkflowChannel(t, "ns", "inner", "a: "+Asks("quick")+", b: "+Asks("slow"), "quick", "slow")}
	if step.Workflow.Listens != nil {
		o.Table = append(o.Table, Broker(t, channel.Always)...)
	}
	return o
}

func (o *crashTrial) StartProcess() *victim {
	v := &victim{Backend: o.Store.Connect(), o: o}
	o.Backend = v.Backend
	o.Start(func(c *channel.Config) {
		c.Backend, c.Sender, c.Claims, c.Logger = v, v, o.Claims, slog.New(slog.DiscardHandler)
		c.RunHistory = o.History
	})
	v.d = o.Dispatcher
	Check(v.d.Tune(channel.Tuning{Threshold: 64 << 10}))
	o.Apply(o.Table...)
	return v
}

// Undergo runs the trial and returns the violations that it found. If edit is not nil, it is called before each restart.
func (o *crashTrial) Undergo(calls int, edit func()) []string {
	all := []*victim{o.StartProcess()}
	dead, cancel := context.WithCancel(context.Background())
	cancel()
	o.Publish("c", InputOf("1", "[]"))
	for quiet := time.Duration(0); quiet < 4*time.Minute+o.Freeze; quiet += 3 * time.Second {
		select {
		case v := <-o.struck:
			if quiet = 0; o.Freeze == 0 {
				_ = v.d.Close(dead)
			}
			if time.Sleep(o.Outage); edit != nil {
				edit()
			}
			all = append(all, o.StartProcess())
		case <-time.After(3 * time.Second):
			o.answerOne()
		}
	}
	runs, _ := o.Dispatcher.Runs(o.t.Context(), channel.RunChoice{}) // fails only if the last process was just killed or frozen
	for _, run := range runs {
		if run.Waits == channel.ForAnswer {
			o.faults = append(o.faults, "a copy of the run still waits for an answer")
		}
	}
	for _, v := range all {
		_ = v.d.Close(dead)
	}
	left, err := channel.BacklogOf(o.t.Context(), o.Store.Connect(), channel.Group{Log: "ns/c", UID: "ns-c"}, channel.Group{Log: "ns/inner", UID: "ns-inner"})
	if len(o.bodies) != calls+1 || err != nil || left.Kept.Records+left.Unsettled.Records > left.Journaled {
		o.faults = append(o.faults, fmt.Sprintf("the calls are %q, and %+v is left (%v, %q)", o.bodies, left, err, o.Failed))
	}
	return o.faults
}

func (o *crashTrial) answerOne() {
	o.judging.Lock()
	links := o.links
	o.judging.Unlock()
	if len(links) > 0 && o.Dispatcher.Answer(o.t.Context(), o.Open(links[0]), InputOf("late", fmt.Sprint(time.Now().Unix()))) == nil {
		o.judging.Lock()
		o.links = o.links[1:]
		o.judging.Unlock()
	}
}

// FirstMoment is the first point at which a trial should kill a process. Points 1 and 2 are before and after the run is accepted.
const FirstMoment = 3

type CutOffStore struct {
	history.Store
	Down *atomic.Bool
}

func (s CutOffStore) Write(ctx context.Context, b *history.Batch) error {
	if s.Down.Load() {
		return errors.New("connection refused")
	}
	return s.Store.Write(ctx, b)
}

func RecordedRuns(t testing.TB, db history.Store, id string) (all []history.Run) {
	t.Helper()
	found, err := db.List(t.Context(), history.Query{ID: id, Limit: history.MaxLimit})
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range found {
		r, err := db.Run(t.Context(), s.Key)
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, *r)
	}
	return all
}
