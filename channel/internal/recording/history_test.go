package recording_test

import (
	"context"
	"encoding/json"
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
	"github.com/sidestep-dev/sidestep/channel/flow"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
	"github.com/sidestep-dev/sidestep/internal/history"
	"github.com/sidestep-dev/sidestep/internal/testing/historytest"
	flownames "github.com/sidestep-dev/sidestep/sequence"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

// historyWorld is a dispatcher that records history in SQLite. Tests can make the database unreachable.
type historyWorld struct {
	*World
	db     history.Store
	dbDown atomic.Bool
	// backlogFails, if set, is returned by each write to history's backlog.
	backlogFails atomic.Pointer[error]
	configure    func(*channel.Config)
	channels     []*channel.Channel
}

// smallBackend has a store of 1 MiB.
type smallBackend struct{ *faultbackend.Backend }

func (smallBackend) StoreSize(context.Context, string) (int64, error) { return 1 << 20, nil }

func historyTest(t *testing.T, name, yaml string, test func(*historyWorld)) {
	Bubble(t, name, func(t *testing.T) {
		w, payloads := &historyWorld{db: historytest.New(t)}, NewMemoryPayloads(t)
		w.configure = func(c *channel.Config) {
			c.Claims, c.OwnerOf = payloads.Claims, flownames.OwnerOf
			c.RunHistory = func(string) (history.Store, error) { return CutOffStore{Store: w.db, Down: &w.dbDown}, nil }
			c.Backend = smallBackend{faultbackend.New(c.Backend, func(call faultbackend.Call) (f faultbackend.Fault) {
				if err := w.backlogFails.Load(); err != nil && call.Op == faultbackend.Publish && strings.HasSuffix(call.Log, sidelog.History) {
					f = faultbackend.Fault{Do: faultbackend.Fail, Err: *err}
				}
				return f
			})}
		}
		w.World = NewWorld(t, w.configure)
		defer w.Stop()
		set, err := manifest.Parse("flows.yaml", []byte(yaml))
		w.check(err)
		table, _, err := set.Table(manifest.TableOptions{UID: func(_, _, name string) string { return name }})
		w.check(err)
		w.channels = table.Channels
		w.Apply(w.channels...)
		w.Step("http://ok", Reply(func(*event.Event) *event.Event { return InputOf("answer", `{"paid":true}`) }))
		w.Step("http://no", Status(400, "card 4711 is declined"))
		w.Step("http://down", Status(500, ""))
		w.Step("http://sink", Accept)
		test(w)
	})
}

func (w *historyWorld) check(err error) {
	w.T.Helper()
	if err != nil {
		w.T.Fatal(err)
	}
}

// run sleeps for pause, and returns the only recorded run with the id 1.
func (w *historyWorld) run(pause time.Duration) history.Run {
	w.T.Helper()
	time.Sleep(pause)
	runs := RecordedRuns(w.T, w.db, "1")
	if len(runs) != 1 {
		w.T.Fatalf("history has %d runs, want 1: %+v", len(runs), runs)
	}
	return runs[0]
}

// wantStory checks the recorded steps and the status of the run with the id 1. It ignores steps of the kind history.Task.
func (w *historyWorld) wantStory(pause time.Duration, want string) history.Run {
	w.T.Helper()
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
		w.T.Errorf("history says\n%s, want\n%s", story, want)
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

func (w *historyWorld) order(id string) { w.Publish("order", InputOf(id, `{"customer":7}`)) }

const raisesDeclined = "{raise: {error: {type: 'https://shop/declined', status: 402, title: Declined}}}"

func TestHistory_RecordsTheTimelineOfAWorkflow(t *testing.T) {
	for name, tt := range map[string]struct{ tasks, want string }{
		"calls and emits":    {"a: " + CallOf("ok") + ", e: {emit: {event: {with: {source: /s, type: t}}}}", "a#1=200, emit e, completed"},
		"a raised error":     {"a: " + CallOf("ok") + ", r: " + raisesDeclined, "a#1=200, faulted 402 at r"},
		"a sleep":            {"s: {wait: PT10M}, a: " + CallOf("ok"), "wait s time, a#1=200, completed"},
		"a sleep that lasts": {"s: {wait: P1D}", "wait s time, unfinished"},
		"catches in a loop":  {"l: {for: {in: '[range(500)]'}, do: [t: {try: [r: " + raisesDeclined + "], catch: {}}]}", "caught l/t/r, completed"},
		"attempts": {
			"a: " + WithFields("metadata: {sidestep.dev/retry: {retry: 2, backoffDelay: PT5S}}", CallOf("down")),
			"a#1=500, a#2=500, a#3=500, dead-letter a, dead 500 at a",
		},
		"the attempts of a catch": {
			"t: {try: [a: " + CallOf("no") + "], catch: {retry: {delay: PT5S, limit: {attempt: {count: 1}}}, do: [b: {set: {}}]}}",
			"t/a#1=400, wait t time, t/a#2=400, caught t/a, completed",
		},
	} {
		historyTest(t, name, orderWorkflow("", tt.tasks), func(w *historyWorld) {
			w.order("1")
			if r := w.wantStory(time.Hour, tt.want); r.Flow != "order" || r.Version != "1.2.0" || !strings.Contains(r.Definitions[r.Definition], `"dsl"`) {
				w.T.Errorf("got %+v with the definitions %v", r.Summary, r.Definitions)
			}
		})
	}
	historyTest(t, "a busy server", orderWorkflow("", "a: "+CallOf("down")), func(w *historyWorld) {
		w.Step("http://down", func(q *egress.Request) egress.Result {
			if time.Sleep(time.Millisecond); len(w.Called("http://down")) < 3 { // the sleep gives the entries distinct times to sort by
				return egress.Result{Status: 503, Err: egress.ErrStatus, Busy: true}
			}
			return Accept(q)
		})
		w.order("1")
		w.wantStory(time.Hour, "a#1=503, a#2=503, a#3=202, completed")
	})
	historyTest(t, "a crash", orderWorkflow("", "a: "+CallOf("ok")+", b: "+CallOf("down")), func(w *historyWorld) {
		w.Step("http://down", After(time.Minute, Accept))
		w.order("1")
		time.Sleep(time.Second)
		(&PayloadWorld{World: w.World}).Crash()
		w.Start(w.configure)
		w.Apply(w.channels...)
		w.wantStory(time.Hour, "a#1=200, recovered b, b#1=202, completed")
	})
	historyTest(t, "1,100 calls", orderWorkflow("", "l: {for: {in: '[range(1100)]'}, do: [a: "+CallOf("ok")+"]}"), func(w *historyWorld) {
		w.order("1")
		if r := w.run(time.Second); r.Status != history.Completed || r.Calls != 1100 || r.Retries != 0 {
			w.T.Errorf("got %+v", r.Summary)
		}
	})
	historyTest(t, "an event", orderWorkflow("", "l: {listen: {to: {one: {with: {type: paid}}}}}"), func(w *historyWorld) {
		w.order("1")
		w.wantStory(time.Minute, "wait l event, unfinished")
		w.Publish("b-kn-broker", Typed("2", "paid"))
		w.wantStory(time.Minute, "wait l event, heard l, completed")
		if all := RecordedRuns(w.T, w.db, ""); len(all) != 1 {
			w.T.Errorf("the event has become a run: %+v", all)
		}
	})
	const correlates = "s: {wait: PT1H}, l: {listen: {to: {one: {with: {type: paid}, correlate: {c: {from: .id, expect: '2'}}}}}}"
	historyTest(t, "an early event is no run", orderWorkflow("", correlates), func(w *historyWorld) {
		w.Publish("b-kn-broker", Typed("2", "paid"))
		(&PayloadWorld{World: w.World}).WantRuns(channel.RunChoice{Distinct: true, ID: "2"}, "2 order join a run that listens")
		(&PayloadWorld{World: w.World}).WantRuns(channel.RunChoice{Distinct: true})
	})
	historyTest(t, "off", orderWorkflow("sidestep.dev/channel: {history: {keep: 0s}}", "a: "+CallOf("ok")), func(w *historyWorld) {
		w.order("1")
		time.Sleep(time.Minute)
		if sides, _ := w.Backend.(backend.SideKeeper).SideLogs(w.T.Context()); strings.Contains(fmt.Sprint(sides), sidelog.History) || RecordedRuns(w.T, w.db, "") != nil {
			w.T.Errorf("something is recorded; the side logs are %v", sides)
		}
	})
}

func TestHistory_RecordsDataOnlyIfEnabled(t *testing.T) {
	const labels = "sidestep.dev/labels: {customer: '${ .customer }', broken: '${ .customer.name }', absent: '${ .nothing }'}"
	for _, data := range []bool{false, true} {
		metadata := fmt.Sprintf("%s, sidestep.dev/channel: {history: {data: %v}}", labels, data)
		historyTest(t, fmt.Sprint(data), orderWorkflow(metadata, "a: "+CallOf("ok")+", b: "+CallOf("no")), func(w *historyWorld) {
			w.Publish("order", InputOf("1", `{"customer":7.0,"note":"`+strings.Repeat("x", history.MaxData)+`"}`))
			r := w.wantStory(time.Second, "a#1=200, b#1=400, dead-letter b, dead 400 at b")
			text, _ := json.Marshal(r.Entries)
			if fmt.Sprint(r.Labels) != "map[customer:7]" || strings.Contains(string(text), "4711") != data || strings.Contains(string(text), `"body"`) != data {
				w.T.Fatalf("got the labels %v, and %.2000s", r.Labels, text)
			}
			e := r.Entries[slices.IndexFunc(r.Entries, func(e history.Entry) bool { return len(e.Steps) > 0 })]
			if data && (!e.Input.Cut || len(e.Input.Body) != history.MaxData || string(e.Steps[1].Output.Body) != `{"paid":true}`) {
				w.T.Errorf("got %d bytes of the input, and the call %+v", len(e.Input.Body), e.Steps[1])
			}
		})
	}
}

func TestHistory_LabelsARunFromItsAcceptanceAndByItsTasks(t *testing.T) {
	const tasks = `s: {wait: PT1M}, t: {try: [r: ` + raisesDeclined + `], catch: {do: [refund: {set: {is: back}, metadata: {sidestep.dev/labels:
  {huge: '${ "x" * 1e9 }', money: '${ .is }', why: '${ $error.status }'}}}]}}`
	historyTest(t, "paused", orderWorkflow("sidestep.dev/labels: {customer: '${ .customer }', money: paid}", tasks), func(w *historyWorld) {
		i := slices.IndexFunc(w.channels, (*channel.Channel).IsWorkflow)
		paused, step := *w.channels[i], *w.channels[i].Subscriptions[0]
		step.Paused, paused.Subscriptions = true, []*channel.Subscription{&step}
		w.Apply(slices.Replace(slices.Clone(w.channels), i, i+1, &paused)...)
		w.order("1")
		if r := w.wantStory(time.Minute, "unfinished"); fmt.Sprint(r.Labels) != "map[customer:7 money:paid]" {
			w.T.Errorf("in its queue it has the labels %v", r.Labels)
		}
		w.Apply(w.channels...)
		if r := w.wantStory(time.Hour, "wait s time, caught t/r, completed"); fmt.Sprint(r.Labels) != "map[customer:7 money:back sidestep.dev/caught:true why:402]" {
			w.T.Errorf("in the end it has the labels %v", r.Labels)
		}
	})
}

func TestHistory_FollowsWhatOperatorsDo(t *testing.T) {
	const dies = "a#1=400, dead-letter a, "
	dead := orderWorkflow("sidestep.dev/channel: {keepDeadLetters: 10m}", "a: "+CallOf("no")+", s: {wait: PT5M}")
	historyTest(t, "redrive", dead, func(w *historyWorld) {
		w.Step("http://no", After(time.Millisecond, Status(400, "")))
		w.order("1")
		time.Sleep(time.Second)
		w.RedriveAll()
		if r := w.run(time.Minute); r.Status != history.Dead || r.Calls != 2 {
			w.T.Errorf("after a redrive in vain: %+v", r.Summary)
		}
		w.Step("http://no", Accept)
		w.RedriveAll()
		if waits, ends := w.run(time.Minute), w.run(time.Hour); waits.Status != history.Unfinished || ends.Status != history.Completed || ends.Error != nil {
			w.T.Errorf("got %+v, and then %+v", waits.Summary, ends.Summary)
		}
	})
	historyTest(t, "drop", dead, func(w *historyWorld) {
		w.order("1")
		time.Sleep(time.Second)
		w.check(w.Dispatcher.DropLetters(w.T.Context(), channel.LetterChoice{}, func(channel.LetterProgress) {}))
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
			w.T.Errorf("the end has moved from %v to %v", first.Ended, later.Ended)
		}
	})
	historyTest(t, "the flow is removed", orderWorkflow("", "s: {wait: P1D}"), func(w *historyWorld) {
		w.order("1")
		time.Sleep(time.Second)
		_, err := w.Dispatcher.Apply(&channel.Table{Held: w.channels})
		w.check(err)
		w.wantStory(time.Minute, "wait s time, unfinished")
		w.Apply()
		w.wantStory(time.Minute, "wait s time, dropped, faulted 0 at ")
	})
	historyTest(t, "a long first call", orderWorkflow("sidestep.dev/labels: {customer: '${ .customer }'}", "a: "+CallOf("ok")), func(w *historyWorld) {
		w.Step("http://ok", After(time.Minute, Accept))
		w.order("1")
		w.wantStory(2*time.Second, "unfinished")
		w.wantStory(time.Minute, "a#1=202, completed")
	})
}

func (w *historyWorld) cancelOrder() {
	time.Sleep(time.Second)
	_, err := w.Dispatcher.Cancel(w.T.Context(), channel.RunChoice{ID: "1"})
	w.check(err)
}

func TestHistory_ARunOfABrokerEndsWithItsLastTrigger(t *testing.T) {
	yaml := "{apiVersion: eventing.knative.dev/v1, kind: Broker, metadata: {namespace: ns, name: b, annotations: {sidestep.dev/history: '{labels: [order]}'}}}\n"
	for name, filter := range map[string]string{"ok": "order", "sink": "order", "slow": "t"} {
		yaml += fmt.Sprintf("---\n{apiVersion: eventing.knative.dev/v1, kind: Trigger, metadata: {namespace: ns, name: %s}, "+
			"spec: {broker: b, filter: {attributes: {type: %s}}, subscriber: {uri: 'http://%[1]s'}}}\n", name, filter)
	}
	historyTest(t, "wanted", yaml, func(w *historyWorld) {
		w.Step("http://slow", After(time.Minute, Accept))
		w.Publish("b-kn-broker", Typed("1", "order").With(event.Attribute{Name: "order", Value: "77"}))
		if first, last := w.run(time.Second), w.run(time.Hour); first.Status != history.Unfinished || last.Status != history.Completed ||
			last.Calls != 3 || last.Flow != "b" || last.Labels["order"] != "77" {
			w.T.Errorf("got %+v, and then %+v", first.Summary, last.Summary)
		}
	})
	historyTest(t, "unwanted", yaml, func(w *historyWorld) {
		w.Publish("b-kn-broker", Typed("1", "other"))
		w.wantStory(time.Second, "completed")
	})
}

func TestHistory_NeverBlocksAFlow(t *testing.T) {
	yaml := orderWorkflow("", "a: "+CallOf("ok"))
	wantSettled := func(w *historyWorld) {
		w.T.Helper()
		if time.Sleep(time.Second); w.Lag("order", "order") != 0 {
			w.T.Error("a record is not settled")
		}
	}
	historyTest(t, "the database is away through a restart", yaml, func(w *historyWorld) {
		w.dbDown.Store(true)
		w.order("1")
		wantSettled(w)
		w.Stop()
		w.Start(w.configure)
		w.Apply(w.channels...)
		if time.Sleep(5 * time.Minute); w.Dispatcher.HistoryCounts().Backlog == 0 || w.Dispatcher.HistoryCounts().WriteErrors == 0 {
			w.T.Errorf("got %+v", w.Dispatcher.HistoryCounts())
		}
		w.dbDown.Store(false)
		if w.wantStory(time.Minute, "a#1=200, completed"); w.Dispatcher.HistoryCounts().Backlog != 0 {
			w.T.Errorf("afterwards: %+v", w.Dispatcher.HistoryCounts())
		}
	})
	historyTest(t, "the backlog is full", yaml, func(w *historyWorld) {
		const runs = 600
		w.dbDown.Store(true)
		for i := range runs {
			w.order(fmt.Sprint(i))
			time.Sleep(100 * time.Millisecond)
		}
		wantSettled(w)
		w.dbDown.Store(false)
		time.Sleep(time.Minute)
		extent, err := w.db.Extent(w.T.Context(), history.Query{})
		w.check(err)
		kept, lost := len(RecordedRuns(w.T, w.db, "")), int(w.Dispatcher.HistoryCounts().EntriesLost)
		if kept < 100 || kept == runs || kept+lost < runs || len(extent.Gaps) != 1 || extent.Gaps[0].Entries != int64(lost) {
			w.T.Errorf("%d runs are kept, %d entries lost, and the gaps are %+v", kept, lost, extent.Gaps)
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
		if time.Sleep(time.Second); len(w.Called("http://ok")) != 1 || w.Lag("order", "order") != 1 {
			w.T.Error("want the call made, and the record not settled")
		}
		w.backlogFails.Store(nil)
		wantSettled(w)
		w.wantStory(0, "a#1=200, completed")
	})
}

func TestLifecycle_EventsReachTheirSink(t *testing.T) {
	const sink = "sidestep.dev/lifecycle: {uri: 'http://sink'}, sidestep.dev/channel: {history: {keep: 0s}}"
	for name, tt := range map[string]struct{ task, end, has string }{
		"completed": {CallOf("ok"), "completed", `"output":{"paid":true}`},
		"raised":    {raisesDeclined, "faulted", `"deadLetter":false,"error":{"type":"https://shop/declined","status":402`},
		"dead":      {CallOf("no"), "faulted", `"deadLetter":true`},
		"cancelled": {"{wait: PT10M}", "cancelled", `"cancelledAt"`},
	} {
		historyTest(t, name, orderWorkflow(sink, "a: "+tt.task), func(w *historyWorld) {
			got, back := make(chan *event.Event, 100), time.Now().Add(5*time.Minute)
			w.Step("http://sink", func(r *egress.Request) egress.Result {
				if time.Now().Before(back) {
					return Status(503, "")(r)
				}
				got <- r.Event
				return Accept(r)
			})
			if w.order("1"); name == "cancelled" {
				w.cancelOrder()
			}
			if time.Sleep(time.Hour); len(got) != 2 {
				w.T.Fatalf("the sink has got %d events, want 2", len(got))
			}
			for _, want := range [][2]string{{"started", `"version":"1.2.0"`}, {tt.end, tt.has}} {
				if e := <-got; e.Type != "org.open-workflow-specification.workflow."+want[0]+".v1" || e.Get("subject") != "1" || !strings.Contains(string(e.Data), want[1]) {
					w.T.Errorf("got %s with %s, want %v", e.Type, e.Data, want)
				}
			}
		})
	}
	circle := orderWorkflow("sidestep.dev/lifecycle: {ref: {apiVersion: eventing.knative.dev/v1, kind: Broker, name: b}}", "a: "+CallOf("ok")) +
		"schedule: {on: {one: {with: {subject: '1'}}}}"
	historyTest(t, "a workflow that hears of itself", circle, func(w *historyWorld) {
		w.order("1")
		time.Sleep(time.Minute)
		if n := len(w.Called("http://ok")); n != 3 {
			w.T.Errorf("got %d runs, want the order's, and one for each of its two events", n)
		}
	})
}

func TestHistory_HasEachCallOnceWhereverAProcessIsKilledOrFrozen(t *testing.T) {
	for name, w := range CrashedWorkflows {
		for seed := range int64(historyStrikes()) {
			Bubble(t, fmt.Sprint(name, ", seed ", seed), func(t *testing.T) {
				o, db, first := NewCrashTrial(t, w.Tasks), historytest.New(t), FirstMoment+seed*7%41
				o.Strikes, o.Freeze = map[int64]bool{first: true, first + seed%13: true}, time.Duration(seed%2)*11*time.Second
				o.History = func(string) (history.Store, error) { return db, nil }
				for _, c := range o.Table {
					c.History.Data = true
				}
				faults, answers := o.Undergo(w.Calls, nil), 0
				for _, r := range RecordedRuns(t, db, "1") {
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
				if faults != nil || answers != w.Calls+1 {
					t.Errorf("struck at %v: history has %d answered calls, want %d; %q", o.Strikes, answers, w.Calls+1, faults)
				}
			})
		}
	}
}

func historyStrikes() int {
	seeds, _ := strconv.Atoi(os.Getenv("SIDESTEP_SEEDS"))
	if RaceEnabled {
		return max(seeds, 1)
	}
	return max(seeds, 4)
}

const recordedSequence = `{apiVersion: flows.knative.dev/v1, kind: Sequence, metadata: {namespace: ns, name: s}, spec: {
  channelTemplate: {apiVersion: messaging.sidestep.dev/v1alpha1, kind: SidestepChannel, spec: {history: {labels: [datacontenttype]}}},
  steps: [{uri: "http://ok"}, {uri: "http://down", delivery: {retry: 5, backoffDelay: PT2S}}]}}`

func (w *historyWorld) restart(configure func(*channel.Config)) {
	(&PayloadWorld{World: w.World}).Crash()
	w.backlogFails.Store(nil)
	w.Start(configure)
	w.Apply(w.channels...)
}

func TestHistory_NumbersTheAttemptsThatABusyStepRefuses(t *testing.T) {
	historyTest(t, "Sequence", recordedSequence, func(w *historyWorld) {
		w.Step("http://down", After(time.Millisecond, func(q *egress.Request) egress.Result {
			switch len(w.Called("http://down")) {
			case 1, 3, 4:
				return egress.Result{Status: 503, Err: egress.ErrStatus, Busy: true}
			case 2:
				return Status(500, "")(q)
			}
			return Accept(q)
		}))
		w.Publish("s-kn-sequence-0", InputOf("1", "{}"))
		r := w.wantStory(time.Minute, "ok#1=200, down#1=503, down#2=500, down#3=503, down#4=503, down#5=202, completed")
		if r.Retries != 4 || r.Labels["datacontenttype"] != "application/json" {
			w.T.Errorf("got %+v", r.Summary)
		}
	})
}

func TestHistory_HasTheStatusThatAnInnerWorkflowRaised(t *testing.T) {
	for name, tt := range map[string]struct{ tasks, want string }{
		"at once": {"", "call 402, "},
		"late":    {"s: {wait: PT10S}, ", "answer 402, "},
	} {
		yaml := orderWorkflow("", "a: {run: {workflow: {namespace: ns, name: inner, version: 1.0.0}}}") +
			"---\ndocument: {dsl: 1.0.3, namespace: ns, name: inner, version: 1.0.0, metadata: {sidestep.dev/channel: {history: {keep: 0s}}}}\n" +
			"do: [" + tt.tasks + "r: " + raisesDeclined + "]"
		historyTest(t, name, yaml, func(w *historyWorld) {
			w.order("1")
			got := ""
			for _, e := range w.run(time.Minute).Entries {
				for _, s := range e.Steps {
					if s.Error != nil {
						got += fmt.Sprint(s.Kind, " ", s.Status, ", ")
					}
				}
			}
			if got != tt.want {
				w.T.Errorf("the failed steps are %q, want %q", got, tt.want)
			}
		})
	}
}

func TestHistory_DoesNotLengthenARunAfterItsEnd(t *testing.T) {
	wantOneSecond := func(w *historyWorld, status history.Status) {
		if r := w.run(2 * time.Minute); r.Status != status || r.Ended.Sub(r.Started).Round(100*time.Millisecond) != time.Second {
			w.T.Errorf("it is %s after %v, want %s after 1s", r.Status, r.Ended.Sub(r.Started), status)
		}
	}
	historyTest(t, "a drop", orderWorkflow("", "a: "+CallOf("no")), func(w *historyWorld) {
		w.Step("http://no", After(time.Second, Status(400, "")))
		w.order("1")
		time.Sleep(time.Minute)
		w.check(w.Dispatcher.DropLetters(w.T.Context(), channel.LetterChoice{}, func(channel.LetterProgress) {}))
		wantOneSecond(w, history.Faulted)
	})
	for end, more := range map[history.Status]string{history.Completed: "", history.Faulted: ", r: " + raisesDeclined} {
		historyTest(t, "a crash when it has "+string(end), orderWorkflow("", "a: "+CallOf("ok")+more), func(w *historyWorld) {
			w.Step("http://ok", After(time.Second, Accept))
			w.backlogFails.Store(&backend.ErrUnavailable)
			w.dbDown.Store(true)
			w.order("1")
			time.Sleep(3 * time.Second)
			w.restart(w.configure)
			w.dbDown.Store(false)
			wantOneSecond(w, end)
		})
	}
}

func TestHistory_AForgottenRunReappearsOnRedriveButNotOnDrop(t *testing.T) {
	yaml := orderWorkflow("", "a: "+CallOf("ok")+", b: "+CallOf("no"))
	forget := func(w *historyWorld) {
		w.order("1")
		w.check(w.db.Forget(w.T.Context(), w.run(time.Second).Key))
	}
	historyTest(t, "has its redrive", yaml, func(w *historyWorld) {
		forget(w)
		w.Step("http://no", Accept)
		w.RedriveAll()
		r := w.run(time.Minute)
		if r.Status != history.Completed || r.Calls != 1 {
			w.T.Errorf("got %+v", r.Summary)
		}
		w.check(w.db.Forget(w.T.Context(), r.Key))
	})
	historyTest(t, "lacks its drop", yaml, func(w *historyWorld) {
		forget(w)
		w.check(w.Dispatcher.DropLetters(w.T.Context(), channel.LetterChoice{}, func(channel.LetterProgress) {}))
		if time.Sleep(time.Minute); RecordedRuns(w.T, w.db, "") != nil {
			w.T.Error("the run is back")
		}
	})
}

func TestHistory_DoesNotClaimThatAVanishedRunContinues(t *testing.T) {
	for name, tt := range map[string]struct{ task, want string }{
		"it has completed": {CallOf("ok"), "unknown 0 at "},
		"it has died":      {CallOf("no"), "unknown 0 at "},
		"it sleeps":        {"{wait: P1D}", "unfinished"},
		"it listens":       {"{listen: {to: {one: {with: {type: paid}}}}}", "unfinished"},
	} {
		historyTest(t, name, orderWorkflow("", "s: {wait: PT1M}, a: "+tt.task), func(w *historyWorld) {
			w.order("1")
			w.wantStory(time.Second, "wait s time, unfinished")
			w.restart(func(c *channel.Config) { w.configure(c); c.RunHistory = nil })
			time.Sleep(3 * time.Minute)
			w.restart(w.configure)
			if w.wantStory(10*time.Minute, "wait s time, "+tt.want); name == "it has died" {
				w.Step("http://no", Accept)
				w.RedriveAll()
				if r := w.run(time.Minute); r.Status != history.Completed {
					w.T.Errorf("after a redrive: %+v", r.Summary)
				}
			}
		})
	}
}

// While branch b is waiting, the Parallel is changed so that b takes the index of a finished branch, or a new index.
func TestHistory_FollowsABranchThroughEdits(t *testing.T) {
	for _, waitsFor := range []string{"its filter", "a pause", "a retry", "a redrive"} {
		for _, versions := range []string{"abc xabc", "abc bac", "abc acb abc", "acb cb", "ab xab"} {
			historyTest(t, fmt.Sprint(waitsFor, " ", versions), orderWorkflow("", "a: "+CallOf("ok")), func(w *historyWorld) {
				var table []*channel.Channel
				apply := func(letters string, paused bool) {
					former := table
					table = LetteredJoin(letters)[:len(letters)+1]
					for _, c := range table {
						c.Join, c.History.Keep = nil, 24*time.Hour
					}
					b := strings.Index(letters, "b")
					filter, branch := table[0].Subscriptions[b], table[b+1].Subscriptions[0]
					filter.Paused, branch.Paused = paused && waitsFor == "its filter", paused && waitsFor == "a pause"
					branch.Policy = egress.Policy{Retry: 100, Delay: time.Minute, Backoff: egress.Linear}
					for n := len(table); n < len(former); n++ {
						lost, filter := *former[n], *former[0].Subscriptions[n-1]
						branch := *lost.Subscriptions[0]
						lost.Draining, lost.Subscriptions, filter.Paused, branch.Paused = true, []*channel.Subscription{&branch}, false, false
						table, table[0].Subscriptions = append(table, &lost), append(table[0].Subscriptions, &filter)
					}
					w.Apply(table...)
				}
				for _, name := range []string{"a", "c", "x"} {
					w.Step("http://"+name, Accept)
				}
				failure, want := 500, history.Unfinished
				if waitsFor == "a redrive" {
					failure, want = 400, history.Dead
				}
				w.Step("http://b", Status(failure, "no"))
				all := strings.Fields(versions)
				for i, letters := range all {
					if apply(letters, true); i == 0 {
						w.Publish("p", NewEvent("1"))
					}
					if got := w.run(5 * time.Minute).Status; got != want {
						w.T.Errorf("in %s the run is %s, want %s", letters, got, want)
					}
				}
				w.Step("http://b", Accept)
				apply(all[len(all)-1], false)
				w.RedriveAll()
				if got := w.run(20 * time.Minute); got.Status != history.Completed {
					w.T.Errorf("at the end the run is %s: %+v", got.Status, got.Progress)
				}
			})
		}
	}
}

func TestSenderAttributes_CannotDisableLifecycleEventsRetentionOrLabels(t *testing.T) {
	historyTest(t, "lifecycle events", orderWorkflow("sidestep.dev/lifecycle: {uri: 'http://sink'}", "a: {wait: PT10S}"), func(w *historyWorld) {
		w.order("1")
		time.Sleep(time.Minute)
		ours := w.Called("http://sink")[0].Event
		for name, tt := range map[string]struct {
			change func(*event.Event)
			want   int
		}{
			"as it was sent":      {func(*event.Event) {}, 0},
			"without a signature": {func(e *event.Event) { e.Attributes = nil }, 2},
			"with other data":     {func(e *event.Event) { e.Data = []byte(`{"total":1}`) }, 2},
			"with another type":   {func(e *event.Event) { e.Type = "order" }, 2},
		} {
			e, before := *ours, len(w.Called("http://sink"))
			tt.change(&e)
			w.Publish("order", &e)
			if time.Sleep(time.Minute); len(w.Called("http://sink"))-before != tt.want {
				w.T.Errorf("a lifecycle event %s has led to %d more, want %d", name, len(w.Called("http://sink"))-before, tt.want)
			}
		}
	})
	const steps = `{apiVersion: flows.knative.dev/v1, kind: Sequence, metadata: {namespace: ns, name: s}, spec: {steps: [uri: "http://sink"],
  channelTemplate: {apiVersion: messaging.sidestep.dev/v1alpha1, kind: SidestepChannel, spec: {retain: 1h, history: {labels: [id]}}}}}`
	historyTest(t, "retain", steps, func(w *historyWorld) {
		w.Publish("s-kn-sequence-0", NewEvent("1").With(event.Attribute{Name: channel.ReplayAttribute, Value: "yes"}))
		for range 2 { // the second pass checks that replaying the event did not retain a second copy
			time.Sleep(time.Minute)
			if p := w.Replay(channel.ReplayChoice{}, nil, 0); p.Done != 1 {
				w.T.Fatalf("%d events were retained, want 1", p.Done)
			}
		}
	})
	historyTest(t, "labels", steps, func(w *historyWorld) {
		w.Publish("s-kn-sequence-0", Typed("1", flow.StoredRunType))
		if r := w.run(time.Minute); r.Labels["id"] != "1" {
			w.T.Errorf("got %+v", r.Summary)
		}
	})
}
