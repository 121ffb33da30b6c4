package workflows_test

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
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
	"github.com/sidestep-dev/sidestep/claimcheck"
)

const (
	keepsAnswer = "metadata: {sidestep.dev/keep: reference}"
	cutTask     = "cut: {" + keepsAnswer + ", call: event, with: {target: cut, event: {type: t}}}"
	showTasks   = "a: {call: event, with: {target: show, event: {type: t}}}, " +
		"b: {call: event, with: {target: show, event: {type: t, data: '${ $workflow.input }'}}}"
)

// filmWorld has a workflow that keeps its input as a file. The step "cut" returns the first half of its data, and the step "show"
// records the data that it receives.
type filmWorld struct {
	*PayloadWorld
	c     *channel.Channel
	film  []byte
	shown [][]byte
}

func keepingChannel(t *testing.T, name, tasks string) *channel.Channel {
	c := WorkflowChannel(t, "ns", name, tasks, "cut", "show")
	w := c.Subscriptions[0].Workflow
	c.KeepsInput, w.Definition = true, strings.Replace(w.Definition, `"document":{`, `"document":{"metadata":{"sidestep.dev/keep":"reference"},`, 1)
	return c
}

func newFilmWorld(t *testing.T, tasks string, edit ...func(*channel.Config)) *filmWorld {
	w := &filmWorld{PayloadWorld: NewPayloadWorld(t, edit...), c: keepingChannel(t, "c0", tasks), film: bytes.Repeat([]byte("\xfffilm"), 2*Threshold)}
	w.Step("http://cut", Reading(func(_ *egress.Request, data []byte) egress.Result {
		return egress.Result{Status: 200, Reply: w.Large("cut", data[:len(data)/2])}
	}))
	w.Step("http://show", Keeping(&w.shown))
	return w
}

func (w *filmWorld) begin(others ...*channel.Channel) {
	w.Apply(append(others, w.c)...)
	w.Publish("c0", w.Large("1", w.film))
	w.Sleep(time.Minute)
}

// pass lets 27 hours pass, which exceeds the payload TTL, and sweeps the store every hour.
func (w *filmWorld) pass(others ...*channel.Channel) {
	for range 27 {
		w.Sleep(time.Hour)
		w.Sweep(append(others, w.c)...)
	}
}

func (w *filmWorld) wantShown() {
	w.World.T.Helper()
	w.Sleep(2 * Discarded)
	WantData(w.World.T, w.shown, w.film[:len(w.film)/2], w.film)
}

func TestFiles_LiveAsLongAsTheirRun(t *testing.T) {
	for name, durability := range map[string]flow.Durability{"calls": flow.DurableCalls, "start": flow.DurableStart} {
		Bubble(t, "in one go, "+name, func(t *testing.T) {
			w := newFilmWorld(t, cutTask+", "+showTasks)
			defer w.Stop()
			w.c.Durability = durability
			w.begin()
			w.wantShown()
			w.WantObjects(0, "after the run")
		})
	}
	Bubble(t, "through a wait", func(t *testing.T) {
		w := newFilmWorld(t, cutTask+", rest: {wait: PT26H}, "+showTasks)
		defer w.Stop()
		w.begin()
		w.pass()
		w.wantShown()
		w.wantNoFiles()
	})
	Bubble(t, "as a dead letter that is redriven to a paused workflow", func(t *testing.T) {
		w := newFilmWorld(t, cutTask+", "+showTasks)
		defer w.Stop()
		w.Step("http://show", Status(400, ""))
		w.begin()
		w.pass()
		paused := keepingChannel(t, "c0", cutTask+", "+showTasks)
		paused.Subscriptions[0].Paused = true
		w.Apply(paused)
		w.RedriveAll()
		w.Sleep(time.Hour)
		w.Sweep(w.c)
		w.Step("http://show", Keeping(&w.shown))
		w.Apply(w.c)
		w.wantShown()
		w.wantNoFiles()
	})
	Bubble(t, "while the payload store is away", func(t *testing.T) {
		w := newFilmWorld(t, cutTask+", "+showTasks)
		defer w.Stop()
		w.Apply(w.c)
		e := w.Large("1", w.film)
		w.Blobs.Down(claimcheck.ErrUnavailable)
		w.Publish("c0", e)
		w.Sleep(time.Hour)
		w.Blobs.Down(nil)
		w.Sleep(5 * time.Minute)
		w.wantShown()
	})
	Bubble(t, "and longer for a flow that it has started", func(t *testing.T) {
		w := newFilmWorld(t, "a: {run: {await: false, workflow: {namespace: ns, name: c1, version: 1.0.0}}}, b: {set: '1'}")
		defer w.Stop()
		w.c.Subscriptions[0].Workflow.Targets["c1"] = flow.Destination{Channel: "ns/c1"}
		inner := keepingChannel(t, "c1", "rest: {wait: PT1H}, "+cutTask+", "+showTasks)
		w.begin(inner)
		w.pass(inner)
		w.wantShown()
		w.WantObjects(0, "after their time")
	})
	Bubble(t, "and longer for a signed URL", func(t *testing.T) {
		w := newFilmWorld(t, `a: {set: 'signed_url("28h")'}`)
		defer w.Stop()
		w.begin()
		w.pass()
		w.WantObjects(1, "while the URL is valid")
		w.Sleep(2 * time.Hour)
		w.Sweep(w.c)
		w.WantObjects(0, "after its time")
	})
	Bubble(t, "when a step gives back what it has got", func(t *testing.T) {
		w := newFilmWorld(t, "same: {call: event, with: {target: cut, event: {type: t}}, output: {as: $input}}, "+cutTask+", rest: {wait: PT70S}, "+showTasks)
		defer w.Stop()
		w.Step("http://cut", Reply(func(e *event.Event) *event.Event { return w.same(e) }))
		w.begin()
		w.Sleep(time.Minute)
		WantData(t, w.shown, w.film, w.film)
		w.wantNoFiles()
	})
	for name, task := range map[string]string{
		"in a short sleep": "wait: PT90S", "in a long sleep": "wait: P3D",
		"in its mailbox": "listen: {to: {one: {with: {type: t}, correlate: {it: {from: .id, expect: x}}}}}",
	} {
		Bubble(t, "until it is cancelled "+name, func(t *testing.T) {
			w := newFilmWorld(t, cutTask+", rest: {"+task+"}, "+showTasks)
			defer w.Stop()
			w.begin(Broker(t, channel.Always)...)
			w.CancelRun("1")
			w.Sleep(10 * time.Minute)
			WantData(t, w.shown)
			w.wantNoFiles()
		})
	}
}

// smallStore reports its free space from a fixed size, and fails the test if its payloads exceed that size.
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

func TestFiles_ABacklogOfRunsDoesNotFillThePayloadStore(t *testing.T) {
	const runs, film = 8, 1 << 20
	for name, free := range map[string]int64{"some at a time": 7 * film / 2, "each alone": film} {
		Bubble(t, name, func(t *testing.T) {
			w := newFilmWorld(t, cutTask+", a: {call: event, with: {target: show, event: {type: t}}}")
			defer w.Stop()
			if err := w.Checkroom.Use(map[string]claimcheck.Store{"main": smallStore{w.Blobs, t, runs*film + free}}, "main"); err != nil {
				t.Fatal(err)
			}
			w.Apply(w.c)
			var backlog []*event.Event
			for i := range runs {
				backlog = append(backlog, w.Large(strconv.Itoa(i), make([]byte, film)))
			}
			w.Sleep(time.Minute)
			for _, e := range backlog {
				w.Publish("c0", e)
			}
			if w.Sleep(20 * time.Minute); len(w.shown) != runs {
				t.Errorf("%d of %d runs have ended", len(w.shown), runs)
			}
			w.WantObjects(0, "in the end")
		})
	}
}

func TestFiles_AnOldDeadLetterKeepsItsPayloadsOnAnotherBackend(t *testing.T) {
	Bubble(t, "a run with files", func(t *testing.T) {
		var w *filmWorld
		all := swapbackend.New(swapbackend.Config{
			Home: func(string) string { return "a" }, Copying: channel.KeepPayloads(func() *claimcheck.Checkroom { return w.Checkroom }),
		})
		defer all.Close(context.Background())
		if err := errors.Join(all.Add("a", membackend.New(membackend.Options{})), all.Add("b", membackend.New(membackend.Options{}))); err != nil {
			t.Fatal(err)
		}
		w = newFilmWorld(t, cutTask+", "+showTasks, func(c *channel.Config) { c.Backend = all })
		w.Backend = all
		defer w.Stop()
		w.Step("http://show", Status(400, ""))
		w.begin()
		w.pass()
		for range 20 {
			next, err := all.Step(t.Context(), w.c.Log(), []string{"ns-c0"}, "b")
			if err = errors.Join(err, all.Set("ns/c0", next)); err != nil {
				t.Fatal(err)
			}
			w.Sleep(time.Minute)
		}
		if at := all.Place("ns/c0"); at.Home != "b" || at.Moving() {
			t.Fatalf("the log is at %+v", at)
		}
		w.Sweep(w.c)
		w.Step("http://show", Keeping(&w.shown))
		w.RedriveAll()
		w.wantShown()
	})
}

// same returns an answer that repeats e's data. The data is stored the way the HTTP client stores a step's echo of a request.
func (w *filmWorld) same(e *event.Event) *event.Event {
	answer := NewEvent("same")
	p, err := w.Claims.Store(w.World.T.Context(), event.Incoming{Owner: "ns/c0", ContentType: "image/png", Head: w.film, Length: e.Size(), Same: e.Payload})
	if answer.DataContentType, answer.Data, answer.Payload = "image/png", nil, p; err != nil {
		w.World.T.Error(err)
	}
	return answer
}

// wantNoFiles checks that no file is left in the payload store. It ignores small objects, because they may be stored runs.
func (w *filmWorld) wantNoFiles() {
	w.World.T.Helper()
	for o, err := range w.Blobs.List(w.World.T.Context(), "payload/") {
		if err != nil || o.Size >= int64(len(w.film)/2) {
			w.World.T.Errorf("left is %+v, %v", o, err)
		}
	}
}

func TestFiles_CountAgainstTheQuotaAsTheyAreInflated(t *testing.T) {
	Bubble(t, "inputs wait for room, unless they can never fit", func(t *testing.T) {
		w := newFilmWorld(t, "rest: {wait: PT10M}, a: {call: event, with: {target: show, event: {type: t}}}")
		defer w.Stop()
		w.Apply(w.c)
		if err := w.Dispatcher.Tune(channel.Tuning{Threshold: Threshold, PayloadQuota: 100_000}); err != nil {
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
			w.Sleep(time.Second)
			w.Publish("c0", e)
		}
		if w.Sleep(15 * time.Minute); len(w.Called("http://show")) != 2 {
			t.Errorf("%d runs have begun at once, want the 2 that fit", len(w.Called("http://show")))
		}
		w.Payload("ns/c0", make([]byte, 200_000)) // put the namespace over its quota for the rest of the test
		w.Sleep(time.Hour)
		if letters := w.AllLetters(); len(w.shown) != 5 || len(letters) != 1 || !strings.Contains(letters[0].Reason, "quotas.payloads") {
			t.Errorf("%d runs have completed, and the dead letters are %+v", len(w.shown), letters)
		}
	})
}

func TestQuota_ThrottlesSmallEventsWithLargeAnswers(t *testing.T) {
	const events, rest = 10, "rest: {wait: PT5H}, a: {call: event, with: {target: show, event: {type: t}}}"
	for name, tasks := range map[string]string{"files": cutTask + ",", "data": "cut: {call: event, with: {target: cut, event: {type: t}}},", "a step": ""} {
		Bubble(t, name, func(t *testing.T) {
			w := NewPayloadWorld(t)
			defer w.Stop()
			w.Step("http://cut", func(*egress.Request) egress.Result {
				reply := w.Large("cut", bytes.Repeat([]byte("x"), 50_000))
				reply.DataContentType = "text/plain"
				return egress.Result{Status: 200, Reply: reply}
			})
			w.Step("http://show", Status(200, ""))
			c0, c1 := WorkflowChannel(t, "ns", "c0", tasks+rest, "cut", "show"), WorkflowChannel(t, "ns", "c1", rest, "show")
			if s := c0.Subscriptions[0]; tasks == "" {
				s.Workflow, s.Subscriber, s.Reply = nil, &egress.Target{URL: "http://cut"}, &flow.Destination{Channel: "ns/c1"}
			}
			w.Apply(c0, c1)
			if err := w.Dispatcher.Tune(channel.Tuning{Threshold: Threshold, PayloadQuota: 100_000}); err != nil {
				t.Fatal(err)
			}
			for i := range events {
				// Wait for the previous answer's payload to be deleted. Otherwise events queue up, and all take the freed space at
				// once.
				w.Sleep(121 * time.Second)
				w.Publish("c0", NewEvent(strconv.Itoa(i)))
			}
			if w.Sleep(10 * time.Minute); len(w.Called("http://cut")) > 4 || w.Dispatcher.Room(c0) == nil {
				t.Errorf("%d calls, want the 4 that fit; senders get %v", len(w.Called("http://cut")), w.Dispatcher.Room(c0))
			}
			if w.Sleep(2 * time.Hour); len(w.Called("http://cut")) != events {
				t.Errorf("%d calls while no payload was freed, want one for each event", len(w.Called("http://cut")))
			}
			if w.Sleep(6 * time.Hour); len(w.Called("http://show")) != events {
				t.Errorf("%d runs have completed", len(w.Called("http://show")))
			}
		})
	}
}

func TestSignedURL_BeginsWithTheAnswerURL(t *testing.T) {
	Bubble(t, "", func(t *testing.T) {
		w := newFilmWorld(t, "a: {set: signed_url}, b: {call: event, with: {target: show, event: {type: t}}}",
			func(c *channel.Config) { c.Tuning.AnswerBase = "https://flows.example" })
		defer w.Stop()
		if w.begin(); len(w.shown) != 1 || !bytes.Contains(w.shown[0], []byte("https://flows.example/_answer/claims/")) {
			t.Errorf("the step got %q", w.shown)
		}
	})
}
