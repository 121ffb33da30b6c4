package channel_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/faultbackend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
	"github.com/sidestep-dev/sidestep/internal/history"
	"github.com/sidestep-dev/sidestep/internal/testing/historytest"
	flownames "github.com/sidestep-dev/sidestep/sequence"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

// historyWorld is a dispatcher with a history on SQLite, which can be cut off.
type historyWorld struct {
	*world
	db   history.Store
	away atomic.Bool
	// backlogFails is the error of each write to history's backlog.
	backlogFails atomic.Pointer[error]
	configure    func(*channel.Config)
	channels     []*channel.Channel
}

type cutOffStore struct {
	history.Store
	away *atomic.Bool
}

func (s cutOffStore) Write(ctx context.Context, b *history.Batch) error {
	if s.away.Load() {
		return errors.New("connection refused")
	}
	return s.Store.Write(ctx, b)
}

// smallBackend has a store of 1 MiB.
type smallBackend struct{ *faultbackend.Backend }

func (smallBackend) StoreSize(context.Context, string) (int64, error) { return 1 << 20, nil }

func historyTest(t *testing.T, name, yaml string, test func(*historyWorld)) {
	bubble(t, name, func(t *testing.T) {
		w, payloads := &historyWorld{db: historytest.New(t)}, newMemoryPayloads(t)
		w.configure = func(c *channel.Config) {
			c.Claims, c.OwnerOf = payloads.claims, flownames.OwnerOf
			c.RunHistory = func(string) (history.Store, error) { return cutOffStore{w.db, &w.away}, nil }
			c.Backend = smallBackend{faultbackend.New(c.Backend, func(call faultbackend.Call) (f faultbackend.Fault) {
				if err := w.backlogFails.Load(); err != nil && call.Op == faultbackend.Publish && strings.HasSuffix(call.Log, sidelog.History) {
					f = faultbackend.Fault{Do: faultbackend.Fail, Err: *err}
				}
				return f
			})}
		}
		w.world = newWorld(t, w.configure)
		defer w.stop()
		set, err := manifest.Parse("flows.yaml", []byte(yaml))
		w.check(err)
		table, _, err := set.Table(manifest.TableOptions{UID: func(_, _, name string) string { return name }})
		w.check(err)
		w.channels = table.Channels
		w.apply(w.channels...)
		w.step("http://ok", reply(func(*event.Event) *event.Event { return inputOf("answer", `{"paid":true}`) }))
		w.step("http://no", status(400, "card 4711 is declined"))
		w.step("http://down", status(500, ""))
		w.step("http://sink", accept)
		test(w)
	})
}

func (w *historyWorld) check(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

func recordedRuns(t testing.TB, db history.Store, id string) (all []history.Run) {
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

// run returns the only run with the id 1, after a pause.
func (w *historyWorld) run(pause time.Duration) history.Run {
	w.t.Helper()
	time.Sleep(pause)
	runs := recordedRuns(w.t, w.db, "1")
	if len(runs) != 1 {
		w.t.Fatalf("history has %d runs, want 1: %+v", len(runs), runs)
	}
	return runs[0]
}

// wantStory compares the steps of that run, but for its tasks, and its end.
func (w *historyWorld) wantStory(pause time.Duration, want string) history.Run {
	w.t.Helper()
	r, story := w.run(pause), ""
	for _, e := range r.Entries {
		for _, s := range e.Steps {
			if s.Kind == history.Call {
				story += fmt.Sprintf("%s#%d=%d, ", s.Task, s.Attempt, s.Status)
			} else if s.Kind != history.Task {
				story += strings.Join(strings.Fields(string(s.Kind)+" "+s.Task+" "+s.For), " ") + ", "
			}
		}
	}
	if story += string(r.Status); r.Error != nil {
		story += fmt.Sprintf(" %d at %s", r.Error.Status, r.Error.Task)
	}
	if story != want {
		w.t.Errorf("history says\n%s, want\n%s", story, want)
	}
	return r
}

func orderWorkflow(metadata, tasks string) string {
	return `{apiVersion: eventing.knative.dev/v1, kind: Broker, metadata: {namespace: ns, name: b}}
---
document: {dsl: 1.0.3, namespace: ns, name: order, version: 1.2.0, metadata: {sidestep.dev/broker: b,
  sidestep.dev/targets: {ok: {uri: "http://ok"}, "no": {uri: "http://no"}, down: {uri: "http://down"}}, ` + metadata + `}}
do: [` + tasks + "]\n"
}

func (w *historyWorld) order(id string) { w.publish("order", inputOf(id, `{"customer":7}`)) }

const raisesDeclined = "{raise: {error: {type: 'https://shop/declined', status: 402, title: Declined}}}"

func TestHistoryTellsTheWayOfAWorkflow(t *testing.T) {
	for name, tt := range map[string]struct{ tasks, want string }{
		"calls and emits":    {"a: " + callOf("ok") + ", e: {emit: {event: {with: {source: /s, type: t}}}}", "a#1=200, emit e, completed"},
		"a raised error":     {"a: " + callOf("ok") + ", r: " + raisesDeclined, "a#1=200, faulted 402 at r"},
		"a sleep":            {"s: {wait: PT10M}, a: " + callOf("ok"), "wait s time, a#1=200, completed"},
		"a sleep that lasts": {"s: {wait: P1D}", "wait s time, unfinished"},
		"attempts": {
			"a: " + withFields("metadata: {sidestep.dev/retry: {retry: 2, backoffDelay: PT5S}}", callOf("down")),
			"a#1=500, a#2=500, a#3=500, dead-letter a, dead 500 at a",
		},
		"the attempts of a catch": {
			"t: {try: [a: " + callOf("no") + "], catch: {retry: {delay: PT5S, limit: {attempt: {count: 1}}}, do: [b: {set: {}}]}}",
			"t/a#1=400, wait t time, t/a#2=400, completed",
		},
	} {
		historyTest(t, name, orderWorkflow("", tt.tasks), func(w *historyWorld) {
			w.order("1")
			if r := w.wantStory(time.Hour, tt.want); r.Flow != "order" || r.Version != "1.2.0" || !strings.Contains(r.Definitions[r.Definition], `"dsl"`) {
				w.t.Errorf("got %+v with the definitions %v", r.Summary, r.Definitions)
			}
		})
	}
	historyTest(t, "a busy server", orderWorkflow("", "a: "+callOf("down")), func(w *historyWorld) {
		w.step("http://down", func(q *egress.Request) egress.Result {
			if time.Sleep(time.Millisecond); len(w.called("http://down")) < 3 { // entries are ordered by their times
				return egress.Result{Status: 503, Err: egress.ErrStatus, Busy: true}
			}
			return accept(q)
		})
		w.order("1")
		w.wantStory(time.Hour, "a#1=503, a#2=503, a#3=202, completed")
	})
	historyTest(t, "a crash", orderWorkflow("", "a: "+callOf("ok")+", b: "+callOf("down")), func(w *historyWorld) {
		w.step("http://down", after(time.Minute, accept))
		w.order("1")
		time.Sleep(time.Second)
		(&payloadWorld{world: w.world}).crash()
		w.start(w.configure)
		w.apply(w.channels...)
		w.wantStory(time.Hour, "a#1=200, recovered b, b#1=202, completed")
	})
	historyTest(t, "1,100 calls", orderWorkflow("", "l: {for: {in: '[range(1100)]'}, do: [a: "+callOf("ok")+"]}"), func(w *historyWorld) {
		w.order("1")
		if r := w.run(time.Second); r.Status != history.Completed || r.Calls != 1100 || r.Retries != 0 {
			w.t.Errorf("got %+v", r.Summary)
		}
	})
	historyTest(t, "an event", orderWorkflow("", "l: {listen: {to: {one: {with: {type: paid}}}}}"), func(w *historyWorld) {
		w.order("1")
		w.wantStory(time.Minute, "wait l event, unfinished")
		w.publish("b-kn-broker", typed("2", "paid"))
		w.wantStory(time.Minute, "wait l event, heard l, completed")
		if all := recordedRuns(w.t, w.db, ""); len(all) != 1 {
			w.t.Errorf("the event has become a run: %+v", all)
		}
	})
	historyTest(t, "off", orderWorkflow("sidestep.dev/channel: {history: {keep: 0s}}", "a: "+callOf("ok")), func(w *historyWorld) {
		w.order("1")
		time.Sleep(time.Minute)
		if sides, _ := w.backend.(backend.SideKeeper).SideLogs(w.t.Context()); strings.Contains(fmt.Sprint(sides), sidelog.History) || recordedRuns(w.t, w.db, "") != nil {
			w.t.Errorf("something is recorded; the side logs are %v", sides)
		}
	})
}

func TestHistoryHasDataOnlyIfAsked(t *testing.T) {
	const labels = "sidestep.dev/labels: {customer: '${ .customer }', broken: '${ .customer.name }', absent: '${ .nothing }'}"
	for _, data := range []bool{false, true} {
		metadata := fmt.Sprintf("%s, sidestep.dev/channel: {history: {data: %v}}", labels, data)
		historyTest(t, fmt.Sprint(data), orderWorkflow(metadata, "a: "+callOf("ok")+", b: "+callOf("no")), func(w *historyWorld) {
			w.publish("order", inputOf("1", `{"customer":7.0,"note":"`+strings.Repeat("x", history.MaxData)+`"}`))
			r := w.wantStory(time.Second, "a#1=200, b#1=400, dead-letter b, dead 400 at b")
			text, _ := json.Marshal(r.Entries)
			if fmt.Sprint(r.Labels) != "map[customer:7]" || strings.Contains(string(text), "4711") != data || strings.Contains(string(text), `"body"`) != data {
				w.t.Fatalf("got the labels %v, and %.2000s", r.Labels, text)
			}
			e := r.Entries[slices.IndexFunc(r.Entries, func(e history.Entry) bool { return len(e.Steps) > 0 })]
			if data && (!e.Input.Cut || len(e.Input.Body) != history.MaxData || string(e.Steps[1].Output.Body) != `{"paid":true}`) {
				w.t.Errorf("got %d bytes of the input, and the call %+v", len(e.Input.Body), e.Steps[1])
			}
		})
	}
}

func TestHistoryFollowsWhatOperatorsDo(t *testing.T) {
	const dies = "a#1=400, dead-letter a, "
	dead := orderWorkflow("sidestep.dev/channel: {keepDeadLetters: 10m}", "a: "+callOf("no")+", s: {wait: PT5M}")
	historyTest(t, "redrive", dead, func(w *historyWorld) {
		w.step("http://no", after(time.Millisecond, status(400, "")))
		w.order("1")
		time.Sleep(time.Second)
		w.redriveAll()
		if r := w.run(time.Minute); r.Status != history.Dead || r.Calls != 2 {
			w.t.Errorf("after a redrive in vain: %+v", r.Summary)
		}
		w.step("http://no", accept)
		w.redriveAll()
		if waits, ends := w.run(time.Minute), w.run(time.Hour); waits.Status != history.Unfinished || ends.Status != history.Completed || ends.Error != nil {
			w.t.Errorf("got %+v, and then %+v", waits.Summary, ends.Summary)
		}
	})
	historyTest(t, "drop", dead, func(w *historyWorld) {
		w.order("1")
		time.Sleep(time.Second)
		w.check(w.d.DropLetters(w.t.Context(), channel.LetterChoice{}, func(channel.LetterProgress) {}))
		w.wantStory(time.Second, dies+"dropped, faulted 400 at a")
	})
	historyTest(t, "expiry", dead, func(w *historyWorld) {
		w.order("1")
		w.wantStory(2*time.Hour, dies+"expired, faulted 400 at a")
	})
	historyTest(t, "cancel", orderWorkflow("", "s: {wait: PT30M}"), func(w *historyWorld) {
		w.order("1")
		w.cancelOrder()
		const want = "wait s time, cancel, cancelled"
		if first, later := w.wantStory(time.Second, want), w.wantStory(time.Hour, want); !later.Ended.Equal(first.Ended) {
			w.t.Errorf("the end has moved from %v to %v", first.Ended, later.Ended)
		}
	})
	historyTest(t, "the flow is removed", orderWorkflow("", "s: {wait: P1D}"), func(w *historyWorld) {
		w.order("1")
		time.Sleep(time.Second)
		_, err := w.d.Apply(&channel.Table{Held: w.channels})
		w.check(err)
		w.wantStory(time.Minute, "wait s time, unfinished")
		w.apply()
		w.wantStory(time.Minute, "wait s time, dropped, faulted 0 at ")
	})
	historyTest(t, "a long first call", orderWorkflow("sidestep.dev/labels: {customer: '${ .customer }'}", "a: "+callOf("ok")), func(w *historyWorld) {
		w.step("http://ok", after(time.Minute, accept))
		w.order("1")
		w.wantStory(2*time.Second, "unfinished")
		w.wantStory(time.Minute, "a#1=202, completed")
	})
}

func (w *historyWorld) cancelOrder() {
	time.Sleep(time.Second)
	_, err := w.d.Cancel(w.t.Context(), channel.RunChoice{ID: "1"})
	w.check(err)
}

func TestARunOfABrokerEndsWithItsLastTrigger(t *testing.T) {
	yaml := "{apiVersion: eventing.knative.dev/v1, kind: Broker, metadata: {namespace: ns, name: b, annotations: {sidestep.dev/history: '{labels: [order]}'}}}\n"
	for name, filter := range map[string]string{"ok": "order", "sink": "order", "slow": "t"} {
		yaml += fmt.Sprintf("---\n{apiVersion: eventing.knative.dev/v1, kind: Trigger, metadata: {namespace: ns, name: %s}, "+
			"spec: {broker: b, filter: {attributes: {type: %s}}, subscriber: {uri: 'http://%[1]s'}}}\n", name, filter)
	}
	historyTest(t, "wanted", yaml, func(w *historyWorld) {
		w.step("http://slow", after(time.Minute, accept))
		w.publish("b-kn-broker", typed("1", "order").With(event.Attribute{Name: "order", Value: "77"}))
		if first, last := w.run(time.Second), w.run(time.Hour); first.Status != history.Unfinished || last.Status != history.Completed ||
			last.Calls != 3 || last.Flow != "b" || last.Labels["order"] != "77" {
			w.t.Errorf("got %+v, and then %+v", first.Summary, last.Summary)
		}
	})
	historyTest(t, "unwanted", yaml, func(w *historyWorld) {
		w.publish("b-kn-broker", typed("1", "other"))
		w.wantStory(time.Second, "completed")
	})
}

func TestHistoryNeverHoldsUpAFlow(t *testing.T) {
	yaml := orderWorkflow("", "a: "+callOf("ok"))
	wantSettled := func(w *historyWorld) {
		w.t.Helper()
		if time.Sleep(time.Second); w.lag("order", "order") != 0 {
			w.t.Error("a record is not settled")
		}
	}
	historyTest(t, "the database is away through a restart", yaml, func(w *historyWorld) {
		w.away.Store(true)
		w.order("1")
		wantSettled(w)
		w.stop()
		w.start(w.configure)
		w.apply(w.channels...)
		if time.Sleep(5 * time.Minute); w.d.HistoryCounts().Backlog == 0 || w.d.HistoryCounts().WriteErrors == 0 {
			w.t.Errorf("got %+v", w.d.HistoryCounts())
		}
		w.away.Store(false)
		if w.wantStory(time.Minute, "a#1=200, completed"); w.d.HistoryCounts().Backlog != 0 {
			w.t.Errorf("afterwards: %+v", w.d.HistoryCounts())
		}
	})
	historyTest(t, "the backlog is full", yaml, func(w *historyWorld) {
		const runs = 600
		w.away.Store(true)
		for i := range runs {
			w.order(fmt.Sprint(i))
			time.Sleep(100 * time.Millisecond)
		}
		wantSettled(w)
		w.away.Store(false)
		time.Sleep(time.Minute)
		extent, err := w.db.Extent(w.t.Context(), history.Query{})
		w.check(err)
		kept, lost := len(recordedRuns(w.t, w.db, "")), int(w.d.HistoryCounts().EntriesLost)
		if kept < 100 || kept == runs || kept+lost < runs || len(extent.Gaps) != 1 || extent.Gaps[0].Entries != int64(lost) {
			w.t.Errorf("%d runs are kept, %d entries lost, and the gaps are %+v", kept, lost, extent.Gaps)
		}
	})
	historyTest(t, "the backend refuses the backlog", yaml, func(w *historyWorld) {
		w.backlogFails.Store(&backend.ErrFull)
		w.order("1")
		wantSettled(w)
		w.wantStory(0, "a#1=200, completed")
	})
	historyTest(t, "a record waits for its entries, and its run does not", yaml, func(w *historyWorld) {
		w.backlogFails.Store(&backend.ErrUnavailable)
		w.order("1")
		if time.Sleep(time.Second); len(w.called("http://ok")) != 1 || w.lag("order", "order") != 1 {
			w.t.Error("want the call made, and the record not settled")
		}
		w.backlogFails.Store(nil)
		wantSettled(w)
		w.wantStory(0, "a#1=200, completed")
	})
}

func TestLifecycleEventsReachTheirSink(t *testing.T) {
	const sink = "sidestep.dev/lifecycle: {uri: 'http://sink'}, sidestep.dev/channel: {history: {keep: 0s}}"
	for name, tt := range map[string]struct{ task, end, has string }{
		"completed": {callOf("ok"), "completed", `"output":{"paid":true}`},
		"raised":    {raisesDeclined, "faulted", `"deadLetter":false,"error":{"type":"https://shop/declined","status":402`},
		"dead":      {callOf("no"), "faulted", `"deadLetter":true`},
		"cancelled": {"{wait: PT10M}", "cancelled", `"cancelledAt"`},
	} {
		historyTest(t, name, orderWorkflow(sink, "a: "+tt.task), func(w *historyWorld) {
			got, back := make(chan *event.Event, 100), time.Now().Add(5*time.Minute)
			w.step("http://sink", func(r *egress.Request) egress.Result {
				if time.Now().Before(back) {
					return status(503, "")(r)
				}
				got <- r.Event
				return accept(r)
			})
			if w.order("1"); name == "cancelled" {
				w.cancelOrder()
			}
			if time.Sleep(time.Hour); len(got) != 2 {
				w.t.Fatalf("the sink has got %d events, want 2", len(got))
			}
			for _, want := range [][2]string{{"started", `"version":"1.2.0"`}, {tt.end, tt.has}} {
				if e := <-got; e.Type != "org.open-workflow-specification.workflow."+want[0]+".v1" || e.Get("subject") != "1" || !strings.Contains(string(e.Data), want[1]) {
					w.t.Errorf("got %s with %s, want %v", e.Type, e.Data, want)
				}
			}
		})
	}
	circle := orderWorkflow("sidestep.dev/lifecycle: {ref: {apiVersion: eventing.knative.dev/v1, kind: Broker, name: b}}", "a: "+callOf("ok")) +
		"schedule: {on: {one: {with: {subject: '1'}}}}"
	historyTest(t, "a workflow that hears of itself", circle, func(w *historyWorld) {
		w.order("1")
		time.Sleep(time.Minute)
		if n := len(w.called("http://ok")); n != 3 {
			w.t.Errorf("got %d runs, want the order's, and one for each of its two events", n)
		}
	})
}

func TestHistoryHasEachCallOnceWhereverAProcessIsKilledOrFrozen(t *testing.T) {
	for name, w := range crashedWorkflows {
		for seed := range int64(historyStrikes()) {
			bubble(t, fmt.Sprint(name, ", seed ", seed), func(t *testing.T) {
				o, db, first := newOrdeal(t, w.tasks), historytest.New(t), firstMoment+seed*7%41
				o.strikes, o.freeze = map[int64]bool{first: true, first + seed%13: true}, time.Duration(seed%2)*11*time.Second
				o.history = func(string) (history.Store, error) { return db, nil }
				for _, c := range o.table {
					c.History.Data = true
				}
				faults, answers := o.undergo(w.calls, nil), 0
				for _, r := range recordedRuns(t, db, "1") {
					if r.Status != history.Completed {
						t.Errorf("the run of %s is %s", r.Flow, r.Status)
					}
					for _, e := range r.Entries {
						for _, s := range e.Steps {
							if s.Kind == history.Call && s.Error == nil && s.Target != "ns/inner" && s.Input != nil && (s.Output != nil || s.Status == 202) {
								answers++
							}
						}
					}
				}
				if faults != nil || answers != w.calls+1 {
					t.Errorf("struck at %v: history has %d answered calls, want %d; %q", o.strikes, answers, w.calls+1, faults)
				}
			})
		}
	}
}

func historyStrikes() int {
	seeds, _ := strconv.Atoi(os.Getenv("SIDESTEP_SEEDS"))
	if raceEnabled {
		return max(seeds, 1)
	}
	return max(seeds, 4)
}
