package channel_test

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/channel/backend/swapbackend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/claimcheck"
)

const (
	keepsAnswer = "metadata: {sidestep.dev/keep: reference}"
	cutTask     = "cut: {" + keepsAnswer + ", call: event, with: {target: cut, event: {type: t}}}"
	showTasks   = "a: {call: event, with: {target: show, event: {type: t}}}, " +
		"b: {call: event, with: {target: show, event: {type: t, data: '${ $workflow.input }'}}}"
)

// filmWorld has a workflow that keeps its input. The step cut answers with the first half of its data, and show remembers the data that it gets.
type filmWorld struct {
	*payloadWorld
	c     *channel.Channel
	film  []byte
	shown [][]byte
}

func keepingChannel(t *testing.T, name, tasks string) *channel.Channel {
	c := workflowChannel(t, "ns", name, tasks, "cut", "show")
	w := c.Subscriptions[0].Workflow
	c.KeepsInput, w.Definition = true, strings.Replace(w.Definition, `"document":{`, `"document":{"metadata":{"sidestep.dev/keep":"reference"},`, 1)
	return c
}

func newFilmWorld(t *testing.T, tasks string, edit ...func(*channel.Config)) *filmWorld {
	w := &filmWorld{payloadWorld: newPayloadWorld(t, edit...), c: keepingChannel(t, "c0", tasks), film: bytes.Repeat([]byte("\xfffilm"), 2*threshold)}
	w.step("http://cut", reading(func(_ *egress.Request, data []byte) egress.Result {
		return egress.Result{Status: 200, Reply: w.large("cut", data[:len(data)/2])}
	}))
	w.step("http://show", keeping(&w.shown))
	return w
}

func (w *filmWorld) begin(others ...*channel.Channel) {
	w.apply(append(others, w.c)...)
	w.publish("c0", w.large("1", w.film))
	w.sleep(time.Minute)
}

// pass lets 27 hours, and so the time of payloads, go by, with a sweeper at work.
func (w *filmWorld) pass(others ...*channel.Channel) {
	for range 27 {
		w.sleep(time.Hour)
		w.sweep(append(others, w.c)...)
	}
}

func (w *filmWorld) wantShown() {
	w.world.t.Helper()
	w.sleep(2 * discarded)
	wantData(w.world.t, w.shown, w.film[:len(w.film)/2], w.film)
}

func TestFilesLiveAsLongAsTheirRun(t *testing.T) {
	for name, durability := range map[string]flow.Durability{"calls": flow.DurableCalls, "start": flow.DurableStart} {
		bubble(t, "in one go, "+name, func(t *testing.T) {
			w := newFilmWorld(t, cutTask+", "+showTasks)
			defer w.stop()
			w.c.Durability = durability
			w.begin()
			w.wantShown()
			w.wantObjects(0, "after the run")
		})
	}
	bubble(t, "through a wait", func(t *testing.T) {
		w := newFilmWorld(t, cutTask+", rest: {wait: PT26H}, "+showTasks)
		defer w.stop()
		w.begin()
		w.pass()
		w.wantShown()
		w.wantNoFiles()
	})
	bubble(t, "as a dead letter that is redriven to a paused workflow", func(t *testing.T) {
		w := newFilmWorld(t, cutTask+", "+showTasks)
		defer w.stop()
		w.step("http://show", status(400, ""))
		w.begin()
		w.pass()
		paused := keepingChannel(t, "c0", cutTask+", "+showTasks)
		paused.Subscriptions[0].Paused = true
		w.apply(paused)
		w.redriveAll()
		w.sleep(time.Hour)
		w.sweep(w.c)
		w.step("http://show", keeping(&w.shown))
		w.apply(w.c)
		w.wantShown()
		w.wantNoFiles()
	})
	bubble(t, "while the payload store is away", func(t *testing.T) {
		w := newFilmWorld(t, cutTask+", "+showTasks)
		defer w.stop()
		w.apply(w.c)
		e := w.large("1", w.film)
		w.vault.Down(claimcheck.ErrUnavailable)
		w.publish("c0", e)
		w.sleep(time.Hour)
		w.vault.Down(nil)
		w.sleep(5 * time.Minute)
		w.wantShown()
	})
	bubble(t, "and longer for a flow that it has started", func(t *testing.T) {
		w := newFilmWorld(t, "a: {run: {await: false, workflow: {namespace: ns, name: c1, version: 1.0.0}}}, b: {set: '1'}")
		defer w.stop()
		w.c.Subscriptions[0].Workflow.Targets["c1"] = flow.Destination{Channel: "ns/c1"}
		inner := keepingChannel(t, "c1", "rest: {wait: PT1H}, "+cutTask+", "+showTasks)
		w.begin(inner)
		w.pass(inner)
		w.wantShown()
		w.wantObjects(0, "after their time")
	})
	bubble(t, "and longer for a signed URL", func(t *testing.T) {
		w := newFilmWorld(t, `a: {set: 'signed_url("28h")'}`)
		defer w.stop()
		w.begin()
		w.pass()
		w.wantObjects(1, "while the URL is valid")
		w.sleep(2 * time.Hour)
		w.sweep(w.c)
		w.wantObjects(0, "after its time")
	})
	bubble(t, "when a step gives back what it has got", func(t *testing.T) {
		w := newFilmWorld(t, "same: {call: event, with: {target: cut, event: {type: t}}, output: {as: $input}}, "+cutTask+", rest: {wait: PT70S}, "+showTasks)
		defer w.stop()
		w.step("http://cut", reply(func(e *event.Event) *event.Event { return w.same(e) }))
		w.begin()
		w.sleep(time.Minute)
		wantData(t, w.shown, w.film, w.film)
		w.wantNoFiles()
	})
	for name, task := range map[string]string{
		"in a short sleep": "wait: PT90S", "in a long sleep": "wait: P3D",
		"in its mailbox": "listen: {to: {one: {with: {type: t}, correlate: {it: {from: .id, expect: x}}}}}",
	} {
		bubble(t, "until it is cancelled "+name, func(t *testing.T) {
			w := newFilmWorld(t, cutTask+", rest: {"+task+"}, "+showTasks)
			defer w.stop()
			w.begin(broker(t, channel.Always)...)
			w.cancelRun("1")
			w.sleep(10 * time.Minute)
			wantData(t, w.shown)
			w.wantNoFiles()
		})
	}
}

// smallStore says how much of its size is free, and fails the test when it has too much.
type smallStore struct {
	claimcheck.Store
	t    *testing.T
	size int64
}

func (s smallStore) Space(ctx context.Context) (used, free int64, _ error) {
	for o := range s.List(ctx, "payload/") {
		used += o.Size
	}
	if used > s.size {
		s.t.Errorf("the store has %d bytes, and room for %d", used, s.size)
	}
	return used, s.size - used, nil
}

func TestABacklogOfRunsDoesNotFillThePayloadStore(t *testing.T) {
	const runs, film = 8, 1 << 20
	for name, free := range map[string]int64{"some at a time": 7 * film / 2, "each alone": film} {
		bubble(t, name, func(t *testing.T) {
			w := newFilmWorld(t, cutTask+", a: {call: event, with: {target: show, event: {type: t}}}")
			defer w.stop()
			if err := w.room.Use(map[string]claimcheck.Store{"main": smallStore{w.vault, t, runs*film + free}}, "main"); err != nil {
				t.Fatal(err)
			}
			w.apply(w.c)
			var backlog []*event.Event
			for i := range runs {
				backlog = append(backlog, w.large(strconv.Itoa(i), make([]byte, film)))
			}
			w.sleep(time.Minute)
			for _, e := range backlog {
				w.publish("c0", e)
			}
			if w.sleep(20 * time.Minute); len(w.shown) != runs {
				t.Errorf("%d of %d runs have ended", len(w.shown), runs)
			}
			w.wantObjects(0, "in the end")
		})
	}
}

func TestAnOldDeadLetterKeepsItsPayloadsOnAnotherBackend(t *testing.T) {
	bubble(t, "a run with files", func(t *testing.T) {
		var w *filmWorld
		all := swapbackend.New(swapbackend.Config{
			Home: func(string) string { return "a" }, Copying: channel.KeepPayloads(func() *claimcheck.Checkroom { return w.room }),
		})
		defer all.Close(context.Background())
		if err := errors.Join(all.Add("a", membackend.New(membackend.Options{})), all.Add("b", membackend.New(membackend.Options{}))); err != nil {
			t.Fatal(err)
		}
		w = newFilmWorld(t, cutTask+", "+showTasks, func(c *channel.Config) { c.Backend = all })
		w.backend = all
		defer w.stop()
		w.step("http://show", status(400, ""))
		w.begin()
		w.pass()
		for range 20 {
			next, err := all.Step(t.Context(), w.c.Log(), []string{"ns-c0"}, "b")
			if err = errors.Join(err, all.Set("ns/c0", next)); err != nil {
				t.Fatal(err)
			}
			w.sleep(time.Minute)
		}
		if at := all.Place("ns/c0"); at.Home != "b" || at.Moving() {
			t.Fatalf("the log is at %+v", at)
		}
		w.sweep(w.c)
		w.step("http://show", keeping(&w.shown))
		w.redriveAll()
		w.wantShown()
	})
}

// same stores the data of e as the HTTP client does with an answer.
func (w *filmWorld) same(e *event.Event) *event.Event {
	answer := ev("same")
	p, err := w.claims.Store(w.world.t.Context(), event.Incoming{Owner: "ns/c0", ContentType: "image/png", Head: w.film, Length: e.Size(), Same: e.Payload})
	if answer.DataContentType, answer.Data, answer.Payload = "image/png", nil, p; err != nil {
		w.world.t.Error(err)
	}
	return answer
}

// wantNoFiles leaves out the stored runs, which are payloads too at so low a threshold.
func (w *filmWorld) wantNoFiles() {
	w.world.t.Helper()
	for o, err := range w.vault.List(w.world.t.Context(), "payload/") {
		if err != nil || o.Size >= int64(len(w.film)/2) {
			w.world.t.Errorf("left is %+v, %v", o, err)
		}
	}
}

func TestFiles_CountAgainstTheQuotaAsTheyAreInflated(t *testing.T) {
	bubble(t, "inputs wait for room, unless they can never fit", func(t *testing.T) {
		w := newFilmWorld(t, "rest: {wait: PT10M}, a: {call: event, with: {target: show, event: {type: t}}}")
		defer w.stop()
		w.apply(w.c)
		if err := w.d.Tune(channel.Tuning{Threshold: threshold, PayloadQuota: 100_000}); err != nil {
			t.Fatal(err)
		}
		for i, size := range []int{150_000, 80_000, 80_000, 80_000, 80_000, 80_000} {
			var packed bytes.Buffer
			z := gzip.NewWriter(&packed)
			_, _ = z.Write(make([]byte, size))
			_ = z.Close()
			e, err := event.FromFields([]event.Attribute{
				{Name: "ce-specversion", Value: "1.0"}, {Name: "ce-id", Value: strconv.Itoa(i)}, {Name: "ce-source", Value: "/"}, {Name: "ce-type", Value: "t"}, {Name: "content-encoding", Value: "gzip"},
			}, packed.Bytes())
			if err != nil {
				t.Fatal(err)
			}
			w.sleep(time.Second)
			w.publish("c0", e)
		}
		if w.sleep(15 * time.Minute); len(w.called("http://show")) != 2 {
			t.Errorf("%d runs have begun at once, want the 2 that fit", len(w.called("http://show")))
		}
		w.payload("ns/c0", make([]byte, 200_000)) // Nothing frees this one.
		w.sleep(time.Hour)
		if letters := w.allLetters(); len(w.shown) != 5 || len(letters) != 1 || !strings.Contains(letters[0].Reason, "quotas.payloads") {
			t.Errorf("%d runs have completed, and the dead letters are %+v", len(w.shown), letters)
		}
	})
}

func TestQuota_ThrottlesSmallEventsWithLargeAnswers(t *testing.T) {
	const events, rest = 10, "rest: {wait: PT5H}, a: {call: event, with: {target: show, event: {type: t}}}"
	for name, tasks := range map[string]string{"files": cutTask + ",", "data": "cut: {call: event, with: {target: cut, event: {type: t}}},", "a step": ""} {
		bubble(t, name, func(t *testing.T) {
			w := newPayloadWorld(t)
			defer w.stop()
			w.step("http://cut", func(*egress.Request) egress.Result {
				reply := w.large("cut", bytes.Repeat([]byte("x"), 50_000))
				reply.DataContentType = "text/plain"
				return egress.Result{Status: 200, Reply: reply}
			})
			w.step("http://show", status(200, ""))
			c0, c1 := workflowChannel(t, "ns", "c0", tasks+rest, "cut", "show"), workflowChannel(t, "ns", "c1", rest, "show")
			if s := c0.Subscriptions[0]; tasks == "" {
				s.Workflow, s.Subscriber, s.Reply = nil, &egress.Target{URL: "http://cut"}, &flow.Destination{Channel: "ns/c1"}
			}
			w.apply(c0, c1)
			if err := w.d.Tune(channel.Tuning{Threshold: threshold, PayloadQuota: 100_000}); err != nil {
				t.Fatal(err)
			}
			for i := range events {
				w.sleep(121 * time.Second) // until an answer that was read is deleted: waiting events would take its room all at once
				w.publish("c0", ev(strconv.Itoa(i)))
			}
			if w.sleep(10 * time.Minute); len(w.called("http://cut")) > 4 || w.d.Room(c0) == nil {
				t.Errorf("%d calls, want the 4 that fit; senders get %v", len(w.called("http://cut")), w.d.Room(c0))
			}
			if w.sleep(2 * time.Hour); len(w.called("http://cut")) != events {
				t.Errorf("%d calls while no payload was freed, want one for each event", len(w.called("http://cut")))
			}
			if w.sleep(6 * time.Hour); len(w.called("http://show")) != events {
				t.Errorf("%d runs have completed", len(w.called("http://show")))
			}
		})
	}
}
