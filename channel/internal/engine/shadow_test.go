package engine_test

import (
	"bytes"
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
	"github.com/sidestep-dev/sidestep/claimcheck/faultstore"
	"github.com/sidestep-dev/sidestep/internal/compare"
)

func callsOf(s *ShadowCalls) []*egress.Request {
	s.Mu.Lock()
	defer s.Mu.Unlock()
	return s.All
}

// withShadow returns a Sequence of n steps, in which step i has a shadow that receives all events.
func withShadow(n, i int, mode channel.ShortCircuit) []*channel.Channel {
	return Sequence(n, mode, func(k int, s *channel.Subscription) {
		if k == i {
			s.Shadow = &channel.Shadow{Target: egress.Target{URL: "http://shadow"}, Share: 1}
		}
	})
}

func shadowReport(w *World) compare.Summary {
	w.T.Helper()
	all := w.Dispatcher.Shadows()
	if len(all) != 1 {
		w.T.Fatalf("there are %d shadows, want one", len(all))
	}
	return all[0].Report.Summary(true)
}

func TestShadow_GetsWhatItsStepGetsAndIsCompared(t *testing.T) {
	for _, mode := range []channel.ShortCircuit{channel.Never, channel.Always} {
		Bubble(t, fmt.Sprint(mode), func(t *testing.T) {
			shadow := &ShadowCalls{Do: func(_ context.Context, r *egress.Request) egress.Result {
				time.Sleep(time.Second)
				res := PassOn(1)(r)
				if r.Event.ID == "1" {
					res.Reply.Data = []byte("other data")
				}
				return res
			}}
			w := NewWorld(t, shadow.Configure)
			defer w.Stop()
			w.Step("http://s0", PassOn(0))
			w.Step("http://s1", PassOn(1))
			w.Step("http://s2", Accept)
			w.Apply(withShadow(3, 1, mode)...)
			for i := range 10 {
				w.Publish("c0", NewEvent(fmt.Sprint(i)))
			}
			synctest.Wait()
			if n := len(w.Called("http://s2")); n != 10 {
				t.Errorf("%d events have arrived while the shadow works, want all 10", n)
			}
			time.Sleep(time.Minute)
			for _, r := range callsOf(shadow) {
				if e := r.Event; e.Type != "t>0" || string(e.Data) != "data of "+e.ID || r.Extra[0] != (event.Attribute{Name: "sidestep-shadow", Value: "true"}) {
					t.Errorf("the shadow got %+v with %v", e, r.Extra)
				}
			}
			got := shadowReport(w)
			if got.Counts != (compare.Counts{Same: 9, Different: 1}) || got.Differences[0].At != "data" || got.Differences[0].ID != "1" {
				t.Errorf("the report is %+v", got)
			}
			if n := len(w.Called("http://s2")); n != 10 {
				t.Errorf("the last step got %d events, want 10: the shadow's answers go nowhere", n)
			}
		})
	}
}

// A hanging shadow holds only a bounded number of events, and removing it frees their memory.
func TestShadow_DoesNotBlockTheFlowIfItHangs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		shadow := &ShadowCalls{Do: Hang}
		w := NewWorld(t, shadow.Configure)
		defer w.Stop()
		w.Step("http://s0", PassOn(0))
		w.Step("http://s1", Accept)
		w.Apply(withShadow(2, 0, channel.Always)...)
		for i := range 200 {
			w.Publish("c0", NewEvent(fmt.Sprint(i)))
		}
		synctest.Wait()
		if n := len(w.Called("http://s1")); n != 200 {
			t.Errorf("%d events have arrived, want all 200", n)
		}
		if n, got := len(callsOf(shadow)), shadowReport(w); n != 32 || got.Skipped != 200-32-64 {
			t.Errorf("the shadow has %d events, and %+v", n, got)
		}
		w.Apply(Sequence(2, channel.Always, nil)...)
		synctest.Wait()
		if used := w.Dispatcher.Budget.Used(); used != 0 || len(w.Dispatcher.Shadows()) != 0 {
			t.Errorf("without the shadow %d bytes are used", used)
		}
		w.Publish("c0", NewEvent("later"))
		synctest.Wait()
		if n := len(callsOf(shadow)); n != 32 {
			t.Errorf("a shadow that was taken away was called %d times more", n-32)
		}
	})
}

func TestShadow_EventsOfAShadowTakeASmallPartOfTheBudget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		shadow := &ShadowCalls{Do: Hang}
		w := NewWorld(t, shadow.Configure, func(c *channel.Config) { c.Tuning.ByteBudget = 1 << 20 })
		defer w.Stop()
		w.Step("http://s0", Accept)
		w.Apply(withShadow(1, 0, channel.Never)...)
		for i := range 20 {
			e := NewEvent(fmt.Sprint(i))
			e.Data = make([]byte, 40<<10)
			w.Publish("c0", e)
		}
		synctest.Wait()
		if n, used := len(callsOf(shadow)), w.Dispatcher.Budget.Used(); n != 2 || used > 1<<20/8 {
			t.Errorf("%d events are with the shadow and take %d bytes, want 2 within 128 KiB", n, used)
		}
	})
}

func TestShadow_TheReportIsResetWhenTheShadowChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		shadow := &ShadowCalls{Do: func(context.Context, *egress.Request) egress.Result { return egress.Result{Status: 202} }}
		w := NewWorld(t, shadow.Configure)
		defer w.Stop()
		w.Step("http://s0", Accept)
		for _, tt := range []struct {
			share float64
			url   string
			want  int64
		}{{1, "http://v2", 1}, {1, "http://v2", 2}, {1, "http://v3", 1}, {0.999999, "http://v3", 1}} {
			table := withShadow(1, 0, channel.Never)
			table[0].Subscriptions[0].Shadow = &channel.Shadow{Target: egress.Target{URL: tt.url}, Share: tt.share}
			w.Apply(table...)
			w.Publish("c0", NewEvent("1"))
			synctest.Wait()
			if got := shadowReport(w); got.Same != tt.want {
				t.Errorf("%+v: the report is %+v", tt, got)
			}
		}
	})
}

// The shadow receives a retried event only once, and its answer is compared with the step's first attempt.
func TestShadow_IsCalledOnceForAnEvent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		shadow := &ShadowCalls{Do: func(context.Context, *egress.Request) egress.Result { return egress.Result{Status: 202} }}
		w := NewWorld(t, shadow.Configure)
		defer w.Stop()
		w.Step("http://s0", func(r *egress.Request) egress.Result {
			if len(w.Called("http://s0")) < 4 {
				return Status(500, "no")(r)
			}
			return Accept(r)
		})
		table := withShadow(1, 0, channel.Never)
		table[0].Subscriptions[0].Policy = egress.Policy{Retry: 5, Delay: 10 * time.Second}
		w.Apply(table...)
		w.Publish("c0", NewEvent("1"))
		time.Sleep(time.Hour)
		got := shadowReport(w)
		if len(w.Called("http://s0")) != 4 || len(callsOf(shadow)) != 1 || got.Different != 1 || got.Differences[0].At != "status" {
			t.Errorf("after %d attempts the shadow was called %d times: %+v", len(w.Called("http://s0")), len(callsOf(shadow)), got)
		}
	})
}

// The dispatcher cannot see a step's input inside a pod. So if a step has a shadow, the dispatcher calls that step directly.
func TestShadow_AStepWithAShadowIsNotCalledWithinAPod(t *testing.T) {
	for mode, travels := range map[channel.ShortCircuit]string{
		channel.Always:    "stored short-circuited short-circuited colocated",
		channel.Colocated: "stored stored stored colocated",
	} {
		Bubble(t, fmt.Sprint(mode), func(t *testing.T) {
			shadow := &ShadowCalls{Do: func(_ context.Context, r *egress.Request) egress.Result { return PassOn(1)(r) }}
			w := NewWorld(t)
			inOnePod(w, 4)
			w.Stop()
			w.Start(shadow.Configure)
			defer w.Stop()
			for i := range 3 {
				w.Step(fmt.Sprint("http://s", i), PassOn(i))
			}
			w.Step("http://s3", Accept)
			w.Apply(withShadow(4, 1, mode)...)
			w.Publish("c0", NewEvent("1"))
			synctest.Wait()
			if got := w.Travels(); got != travels {
				t.Errorf("the event came to the steps %s, want %s", got, travels)
			}
			if got := shadowReport(w); got.Counts != (compare.Counts{Same: 1}) {
				t.Errorf("the report is %+v", got)
			}
		})
	}
}

// The shadow reads the step's payload, not a copy, so the payload must stay until the shadow is done.
func TestShadow_APayloadStaysUntilTheShadowHasReadIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		data := RandomBytes(1, 100*Threshold)
		shadow := &ShadowCalls{Do: func(_ context.Context, r *egress.Request) egress.Result {
			time.Sleep(5 * time.Minute)
			if got, err := DataOf(r.Event); err != nil || !bytes.Equal(got, data) {
				t.Errorf("the shadow reads %d bytes, %v", len(got), err)
			}
			return egress.Result{Status: 202}
		}}
		w := NewPayloadWorld(t, shadow.Configure)
		defer w.Stop()
		w.Step("http://s0", Accept)
		w.Apply(withShadow(1, 0, channel.Never)...)
		w.Publish("c0", w.Large("1", data))
		w.Sleep(4 * time.Minute)
		w.WantObjects(1, "while the shadow needs it")
		w.Sleep(2 * time.Minute)
		w.WantObjects(0, "later")
		if n, got := w.Blobs.Calls(faultstore.Put), shadowReport(w.World); n != 1 || got.Same != 1 {
			t.Errorf("%d objects were put, and the report is %+v", n, got)
		}
	})
}

// A shadow (a second target that gets copies of a step's events) receives a payload link too, and may answer with that link.
func TestShadow_GetsTheSameReference(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		var links []string
		passLink := Reply(func(in *event.Event) *event.Event {
			mu.Lock()
			defer mu.Unlock()
			links = append(links, in.Get("dataref"))
			return in
		})
		shadow := &ShadowCalls{Do: func(_ context.Context, r *egress.Request) egress.Result { return passLink(r) }}
		w := NewPayloadWorld(t, shadow.Configure)
		defer w.Stop()
		w.Step("http://s0", passLink)
		w.World.Step("http://s1", Accept)
		table := withShadow(2, 0, channel.Never)
		table[0].Subscriptions[0].Subscriber.Reference = true
		table[0].Subscriptions[0].Shadow.Target.Reference = true
		w.Apply(table...)
		w.Publish("c0", w.Large("1", RandomBytes(1, 100*Threshold)))
		w.Sleep(time.Second)
		if got := shadowReport(w.World); len(links) != 2 || links[0] == "" || links[0] != links[1] || got.Counts != (compare.Counts{Same: 1}) {
			t.Errorf("links are %q, and the report %+v", links, got)
		}
	})
}

func TestShadow_IsCalledWithThePathOfItsStep(t *testing.T) {
	t.Parallel()
	step := egress.Target{URL: "http://resize.ns.svc/thumb?w=100", Audience: "a", Identity: "ns/me", CACerts: "pem", Reference: true, MaxInFlight: 3, Rate: 4}
	for address, want := range map[string]string{
		"http://v2":         "http://v2/thumb?w=100",
		"https://v2:8443/":  "https://v2:8443/",
		"http://v2/other":   "http://v2/other",
		"http://v2?all=yes": "http://v2?all=yes",
		"v2":                "",
		"ftp://v2":          "",
		"http://":           "",
		"http://a b":        "",
	} {
		got, err := channel.ShadowOf(&step, address, 0.5)
		if want == "" {
			if err == nil {
				t.Errorf("%q: got %+v, want an error", address, got)
			}
			continue
		}
		if err != nil || *got != (channel.Shadow{Target: egress.Target{URL: want, CACerts: "pem", Reference: true}, Share: 0.5}) {
			t.Errorf("%q: %+v, %v", address, got, err)
		}
	}
}
