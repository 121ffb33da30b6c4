package workflows_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
	"github.com/sidestep-dev/sidestep/internal/workflow"
)

// hearOrder listens for an event that matches the run's order number, and sends that event's id to the step "end".
const hearOrder = `{do: [hear: {listen: {read: envelope, to: {one: {with: {type: 't|u'}, correlate: {it: {from: .data.order, expect: '${ $workflow.input.order }'}}}}}},
  tell: {call: event, with: {target: end, event: {type: t, data: '${ .[0].id }'}}}]}`

// callAfterListening stops listening, and then calls "flaky". An event during that call still reaches the mailbox, and stays there.
var callAfterListening = "a: {fork: {compete: true, branches: [b: " + hearOrder + ", z: {wait: PT2S}]}}, d: " + CallOf("flaky")

// listeningWorld has a workflow with a Broker. Its step "flaky" refuses while broken is set.
type listeningWorld struct {
	*PayloadWorld
	channels []*channel.Channel
	broken   atomic.Bool
}

func listeningTest(t *testing.T, name, tasks string, test func(*listeningWorld)) {
	t.Run(name, func(t *testing.T) {
		t.Parallel()
		synctest.Test(t, func(t *testing.T) {
			c := WorkflowChannel(t, "ns", "w", tasks, "flaky", "end")
			c.KeepDeadLetters = 2 * time.Hour
			w := &listeningWorld{PayloadWorld: NewPayloadWorld(t), channels: append(Broker(t, channel.Always), c)}
			defer func() { w.Stop() }()
			w.Step("http://end", Accept)
			w.Step("http://flaky", func(r *egress.Request) egress.Result {
				if w.broken.Load() {
					return Status(400, "")(r)
				}
				return Accept(r)
			})
			w.Apply(w.channels...)
			test(w)
		})
	})
}

// order posts an event with an order number: to "w" to start a run, or to the Broker "b".
func (w *listeningWorld) order(to, id, order string) {
	w.Publish(to, InputOf(id, `{"order":`+order+"}"))
	time.Sleep(5 * time.Second)
}

func (w *listeningWorld) restartAfter(d time.Duration) {
	time.Sleep(d)
	w.Crash()
	w.Start(func(c *channel.Config) { c.Claims = w.Claims })
	w.Apply(w.channels...)
	time.Sleep(30 * time.Second)
}

func (w *listeningWorld) wantHeard(want ...string) {
	w.World.T.Helper()
	time.Sleep(10 * time.Second)
	var got []string
	for _, c := range w.Called("http://end") {
		got = append(got, strings.Trim(string(c.Event.Data), `"`))
	}
	if slices.Sort(got); !slices.Equal(got, want) {
		w.World.T.Fatalf("the runs have heard %q, want %q", got, want)
	}
}

func TestListen_AnEventThatArrivesTwiceDoesNotWakeTheNextRun(t *testing.T) {
	// In each history, "r" starts a run, "e" posts the same event, and "-" crashes the process.
	for _, history := range []string{"reer", "rere", "erre", "erer", "eerr", "re-er", "er-re"} {
		for _, spelling := range []string{"7", "7.0"} {
			listeningTest(t, history+" "+spelling, "a: "+hearOrder, func(w *listeningWorld) {
				expects := "7"
				for i, next := range history {
					switch next {
					case 'r':
						w.order("w", fmt.Sprint("run", i), expects)
						expects = spelling
					case 'e':
						w.order("b", "first", spelling)
					default:
						w.restartAfter(3 * time.Minute)
					}
				}
				w.wantHeard("first")
				w.order("b", "second", "7")
				w.wantHeard("first", "second")
			})
		}
	}
}

func TestListen_AnUnconsumedEventMayBeSentAgain(t *testing.T) {
	listeningTest(t, "", "a: "+hearOrder, func(w *listeningWorld) {
		w.order("b", "paid", "7")
		time.Sleep(workflow.EarlyEvent + time.Minute)
		w.order("w", "run", "7")
		w.wantHeard()
		w.order("b", "paid", "7")
		w.wantHeard("paid")
	})
}

func TestListen_AnEventIsKeptUntilItsOwnDeadline(t *testing.T) {
	listeningTest(t, "its listener has left", "a: "+hearOrder, func(w *listeningWorld) {
		w.order("b", "paid", "7")
		w.Crash()
		// The process has ended after a run had listened briefly, and before the event was forwarded.
		ctx, b, log := w.World.T.Context(), w.Store.Connect(), backend.SideLog("ns/w", "ns-w", sidelog.JoinJournal)
		j, err := join.Open(ctx, join.Config{Backend: b, Log: log, Append: func(ctx context.Context, r *backend.Record) error { return b.Publish(ctx, log, r) }})
		Check(err)
		run := join.RunPart(join.KeyOf("mailbox"), "0", "gone", join.Keys("").With(j.Soonest(1)[0]), time.Now(), time.Now())
		Check(j.Append(ctx, &backend.Record{Header: []backend.Header{run.Header()}}))
		Check(j.Withdraw(ctx, []join.Part{run}, nil))
		w.restartAfter(0)
		w.order("w", "run", "7")
		w.wantHeard("paid")
	})
	// Both events reach the mailbox during the call. The run listens again between their deadlines, which are an hour later.
	tasks := callAfterListening + ", z: {wait: PT59M53S}, b: " + hearOrder
	listeningTest(t, "another in its mailbox has expired", tasks, func(w *listeningWorld) {
		w.Step("http://flaky", func(r *egress.Request) egress.Result {
			w.order("b", "first", "7")
			w.order("b", "second", "7")
			return Accept(r)
		})
		w.order("w", "run", "7")
		time.Sleep(time.Hour)
		w.wantHeard("second")
	})
}

func TestListen_ADeadLetteredRunReceivesItsEventAfterARedrive(t *testing.T) {
	for name, tasks := range map[string]string{
		"it begins anew":        "a: " + CallOf("flaky") + ", b: " + hearOrder,
		"it goes on":            "z: {wait: PT2S}, a: " + CallOf("flaky") + ", b: " + hearOrder,
		"it has been listening": "a: {fork: {branches: [b: " + hearOrder + ", c: {do: [z: {wait: PT2S}, d: " + CallOf("flaky") + "]}]}}",
	} {
		listeningTest(t, name, tasks, func(w *listeningWorld) {
			w.broken.Store(true)
			w.order("w", "dead", "7")
			w.order("b", "paid", "7.0")
			w.order("b", "stale", "8")
			time.Sleep(15 * time.Minute)
			w.order("w", "dead later", "8")
			w.broken.Store(false)
			w.order("w", "alive", "7")
			w.restartAfter(70 * time.Minute)
			w.wantHeard()
			w.RedriveAll()
			w.wantHeard("paid")
		})
	}
	listeningTest(t, "the event's time ends after the redrive", "a: "+CallOf("flaky")+", z: {wait: PT5M}, b: "+hearOrder, func(w *listeningWorld) {
		w.broken.Store(true)
		w.order("w", "dead", "7")
		w.order("b", "paid", "7")
		time.Sleep(8 * time.Minute)
		w.broken.Store(false)
		w.RedriveAll()
		time.Sleep(6 * time.Minute)
		w.wantHeard("paid")
	})
	listeningTest(t, "the event has reached its mailbox", callAfterListening+", b: "+hearOrder, func(w *listeningWorld) {
		w.Step("http://flaky", func(r *egress.Request) egress.Result {
			w.order("b", "paid", "7")
			return Status(400, "")(r)
		})
		w.order("w", "dead", "7")
		time.Sleep(90 * time.Minute)
		w.Step("http://flaky", Accept)
		w.wantHeard()
		w.RedriveAll()
		w.wantHeard("paid")
	})
}

func TestRelease_EndsTheWaitOfAWorkflow(t *testing.T) {
	for name, wait := range map[string]string{
		"an answer": WithFields("metadata: {sidestep.dev/answers-within: 1d}", CallOf("flaky")),
		"an event":  "{listen: {to: {any: [with: {type: x}, with: {type: y}]}}}",
	} {
		listeningTest(t, name, "a: "+wait+", b: "+CallOf("end")+", c: "+wait+", d: "+CallOf("end"), func(w *listeningWorld) {
			w.order("w", "1", "7")
			want := 0
			for _, id := range []string{"1", "other", ""} {
				if id == "1" || id == "" && name == "an answer" {
					want++
				}
				_, err := w.Dispatcher.Joins(EveryStep)[0].End(w.World.T.Context(), channel.WaitChoice{ID: id}, join.Released)
				if time.Sleep(time.Minute); err != nil || len(w.Called("http://end")) != want {
					w.World.T.Fatalf("after releasing %q, %d waits have ended, want %d: %v", id, len(w.Called("http://end")), want, err)
				}
			}
		})
	}
}

func TestJoins_AProcessThatDoesNotLeadAWorkflowSaysThatItsWaitsAreUnknown(t *testing.T) {
	listeningTest(t, "listen", "a: {listen: {to: {one: {with: {type: x}}}}}", func(w *listeningWorld) {
		t := w.World.T
		w.order("w", "1", "7")
		v := w.Dispatcher.Hold()
		other := w.Beside(v.Table().Channels)
		v.Release()
		defer other.Close(t.Context())
		w.Sleep(time.Minute)
		if joins := other.Joins(EveryStep); len(joins) != 1 || !joins[0].Unknown {
			t.Errorf("the second process lists %+v, want the workflow with unknown waits", joins)
		}
		_, err := w.Dispatcher.Joins(EveryStep)[0].End(t.Context(), channel.WaitChoice{ID: "1"}, join.Released)
		w.Sleep(time.Second)
		if joins := w.Dispatcher.Joins(EveryStep); err != nil || len(joins) != 1 || !joins[0].Leads || joins[0].Keys != 0 {
			t.Errorf("the leader lists %+v, want the workflow without waits: %v", joins, err)
		}
	})
}
