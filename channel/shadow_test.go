package channel_test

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
	"github.com/sidestep-dev/sidestep/claimcheck/faultstore"
	"github.com/sidestep-dev/sidestep/internal/compare"
)

// shadowCalls is a Sender for shadows, which all do the same.
type shadowCalls struct {
	do func(ctx context.Context, r *egress.Request) egress.Result

	mu  sync.Mutex
	all []*egress.Request
}

func (s *shadowCalls) Send(ctx context.Context, r *egress.Request, _ egress.Format, timeout time.Duration) egress.Result {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	s.mu.Lock()
	s.all = append(s.all, r)
	s.mu.Unlock()
	return s.do(ctx, r)
}

func (s *shadowCalls) calls() []*egress.Request {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.all
}

func (s *shadowCalls) configure(c *channel.Config) { c.ShadowSender = s }

// hang answers when nobody wants to know any more.
func hang(ctx context.Context, _ *egress.Request) egress.Result {
	<-ctx.Done()
	return egress.Result{Err: ctx.Err()}
}

// withShadow is a sequence whose step i has a shadow that gets all events.
func withShadow(n, i int, mode channel.ShortCircuit) []*channel.Channel {
	return sequence(n, mode, func(k int, s *channel.Subscription) {
		if k == i {
			s.Shadow = &channel.Shadow{Target: egress.Target{URL: "http://shadow"}, Share: 1}
		}
	})
}

func (w *world) report() compare.Summary {
	w.t.Helper()
	all := w.d.Shadows()
	if len(all) != 1 {
		w.t.Fatalf("there are %d shadows, want one", len(all))
	}
	return all[0].Report.Summary(true)
}

func TestAShadowGetsWhatItsStepGetsAndIsCompared(t *testing.T) {
	for _, mode := range []channel.ShortCircuit{channel.Never, channel.Always} {
		bubble(t, fmt.Sprint(mode), func(t *testing.T) {
			shadow := &shadowCalls{do: func(_ context.Context, r *egress.Request) egress.Result {
				time.Sleep(time.Second)
				res := passOn(1)(r)
				if r.Event.ID == "1" {
					res.Reply.Data = []byte("other data")
				}
				return res
			}}
			w := newWorld(t, shadow.configure)
			defer w.stop()
			w.step("http://s0", passOn(0))
			w.step("http://s1", passOn(1))
			w.step("http://s2", accept)
			w.apply(withShadow(3, 1, mode)...)
			for i := range 10 {
				w.publish("c0", ev(fmt.Sprint(i)))
			}
			synctest.Wait()
			if n := len(w.called("http://s2")); n != 10 {
				t.Errorf("%d events have arrived while the shadow works, want all 10", n)
			}
			time.Sleep(time.Minute)
			for _, r := range shadow.calls() {
				if e := r.Event; e.Type != "t>0" || string(e.Data) != "data of "+e.ID || r.Extra[0] != (event.Attribute{Name: "sidestep-shadow", Value: "true"}) {
					t.Errorf("the shadow got %+v with %v", e, r.Extra)
				}
			}
			got := w.report()
			if got.Counts != (compare.Counts{Same: 9, Different: 1}) || got.Differences[0].At != "data" || got.Differences[0].ID != "1" {
				t.Errorf("the report is %+v", got)
			}
			if n := len(w.called("http://s2")); n != 10 {
				t.Errorf("the last step got %d events, want 10: the shadow's answers go nowhere", n)
			}
		})
	}
}

// A shadow that hangs gets no more than there is room for, and that is free again when it goes.
func TestAShadowThatHangsHoldsUpNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		shadow := &shadowCalls{do: hang}
		w := newWorld(t, shadow.configure)
		defer w.stop()
		w.step("http://s0", passOn(0))
		w.step("http://s1", accept)
		w.apply(withShadow(2, 0, channel.Always)...)
		for i := range 200 {
			w.publish("c0", ev(fmt.Sprint(i)))
		}
		synctest.Wait()
		if n := len(w.called("http://s1")); n != 200 {
			t.Errorf("%d events have arrived, want all 200", n)
		}
		if n, got := len(shadow.calls()), w.report(); n != 32 || got.Skipped != 200-32-64 {
			t.Errorf("the shadow has %d events, and %+v", n, got)
		}
		w.apply(sequence(2, channel.Always, nil)...)
		synctest.Wait()
		if used := w.d.Budget.Used(); used != 0 || len(w.d.Shadows()) != 0 {
			t.Errorf("without the shadow %d bytes are used", used)
		}
		w.publish("c0", ev("later"))
		synctest.Wait()
		if n := len(shadow.calls()); n != 32 {
			t.Errorf("a shadow that was taken away was called %d times more", n-32)
		}
	})
}

func TestEventsOfAShadowTakeASmallPartOfTheBudget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		shadow := &shadowCalls{do: hang}
		w := newWorld(t, shadow.configure, func(c *channel.Config) { c.Tuning.ByteBudget = 1 << 20 })
		defer w.stop()
		w.step("http://s0", accept)
		w.apply(withShadow(1, 0, channel.Never)...)
		for i := range 20 {
			e := ev(fmt.Sprint(i))
			e.Data = make([]byte, 40<<10)
			w.publish("c0", e)
		}
		synctest.Wait()
		if n, used := len(shadow.calls()), w.d.Budget.Used(); n != 2 || used > 1<<20/8 {
			t.Errorf("%d events are with the shadow and take %d bytes, want 2 within 128 KiB", n, used)
		}
	})
}

func TestTheReportBeginsAnewWithAnotherShadow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		shadow := &shadowCalls{do: func(context.Context, *egress.Request) egress.Result { return egress.Result{Status: 202} }}
		w := newWorld(t, shadow.configure)
		defer w.stop()
		w.step("http://s0", accept)
		for _, tt := range []struct {
			share float64
			url   string
			want  int64
		}{{1, "http://v2", 1}, {1, "http://v2", 2}, {1, "http://v3", 1}, {0.999999, "http://v3", 1}} {
			table := withShadow(1, 0, channel.Never)
			table[0].Subscriptions[0].Shadow = &channel.Shadow{Target: egress.Target{URL: tt.url}, Share: tt.share}
			w.apply(table...)
			w.publish("c0", ev("1"))
			synctest.Wait()
			if got := w.report(); got.Same != tt.want {
				t.Errorf("%+v: the report is %+v", tt, got)
			}
		}
	})
}

// An event that its step gets several times is the shadow's once, with what came of the first attempt.
func TestAShadowIsCalledOnceForAnEvent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		shadow := &shadowCalls{do: func(context.Context, *egress.Request) egress.Result { return egress.Result{Status: 202} }}
		w := newWorld(t, shadow.configure)
		defer w.stop()
		w.step("http://s0", func(r *egress.Request) egress.Result {
			if len(w.called("http://s0")) < 4 {
				return status(500, "no")(r)
			}
			return accept(r)
		})
		table := withShadow(1, 0, channel.Never)
		table[0].Subscriptions[0].Policy = egress.Policy{Retry: 5, Delay: 10 * time.Second}
		w.apply(table...)
		w.publish("c0", ev("1"))
		time.Sleep(time.Hour)
		got := w.report()
		if len(w.called("http://s0")) != 4 || len(shadow.calls()) != 1 || got.Different != 1 || got.Differences[0].At != "status" {
			t.Errorf("after %d attempts the shadow was called %d times: %+v", len(w.called("http://s0")), len(shadow.calls()), got)
		}
	})
}

// What enters a step within a pod is not seen, so the dispatcher calls one with a shadow itself.
func TestAStepWithAShadowIsNotCalledWithinAPod(t *testing.T) {
	for mode, travels := range map[channel.ShortCircuit]string{
		channel.Always:    "stored short-circuited short-circuited colocated",
		channel.Colocated: "stored stored stored colocated",
	} {
		bubble(t, fmt.Sprint(mode), func(t *testing.T) {
			shadow := &shadowCalls{do: func(_ context.Context, r *egress.Request) egress.Result { return passOn(1)(r) }}
			w := newWorld(t)
			inOnePod(w, 4)
			w.stop()
			w.start(shadow.configure)
			defer w.stop()
			for i := range 3 {
				w.step(fmt.Sprint("http://s", i), passOn(i))
			}
			w.step("http://s3", accept)
			w.apply(withShadow(4, 1, mode)...)
			w.publish("c0", ev("1"))
			synctest.Wait()
			if got := w.travels(); got != travels {
				t.Errorf("the event came to the steps %s, want %s", got, travels)
			}
			if got := w.report(); got.Counts != (compare.Counts{Same: 1}) {
				t.Errorf("the report is %+v", got)
			}
		})
	}
}

// A payload is not copied for the shadow, and is there for as long as that needs it.
func TestAPayloadStaysUntilTheShadowHasReadIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		data := randomBytes(1, 100*threshold)
		shadow := &shadowCalls{do: func(_ context.Context, r *egress.Request) egress.Result {
			time.Sleep(5 * time.Minute)
			if got, err := dataOf(r.Event); err != nil || !bytes.Equal(got, data) {
				t.Errorf("the shadow reads %d bytes, %v", len(got), err)
			}
			return egress.Result{Status: 202}
		}}
		w := newPayloadWorld(t, shadow.configure)
		defer w.stop()
		w.step("http://s0", accept)
		w.apply(withShadow(1, 0, channel.Never)...)
		w.publish("c0", w.large("1", data))
		w.sleep(4 * time.Minute)
		w.wantObjects(1, "while the shadow needs it")
		w.sleep(2 * time.Minute)
		w.wantObjects(0, "later")
		if n, got := w.vault.Calls(faultstore.Put), w.report(); n != 1 || got.Same != 1 {
			t.Errorf("%d objects were put, and the report is %+v", n, got)
		}
	})
}

// A shadow that is sent a link may answer with it, as the step may.
func TestAShadowGetsTheSameReference(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		var links []string
		passLink := reply(func(in *event.Event) *event.Event {
			mu.Lock()
			defer mu.Unlock()
			links = append(links, in.Get("dataref"))
			return in
		})
		shadow := &shadowCalls{do: func(_ context.Context, r *egress.Request) egress.Result { return passLink(r) }}
		w := newPayloadWorld(t, shadow.configure)
		defer w.stop()
		w.step("http://s0", passLink)
		w.world.step("http://s1", accept)
		table := withShadow(2, 0, channel.Never)
		table[0].Subscriptions[0].Subscriber.Reference = true
		table[0].Subscriptions[0].Shadow.Target.Reference = true
		w.apply(table...)
		w.publish("c0", w.large("1", randomBytes(1, 100*threshold)))
		w.sleep(time.Second)
		if got := w.report(); len(links) != 2 || links[0] == "" || links[0] != links[1] || got.Counts != (compare.Counts{Same: 1}) {
			t.Errorf("links are %q, and the report %+v", links, got)
		}
	})
}

func TestAShadowIsCalledWithThePathOfItsStep(t *testing.T) {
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
