package telemetry

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
)

// slowStep responds to each event after a configurable delay.
type slowStep struct{ takes atomic.Int64 }

func (s *slowStep) Send(_ context.Context, r *egress.Request, _ egress.Format, _ time.Duration) egress.Result {
	r.Called.Store(time.Now().UnixNano())
	time.Sleep(time.Duration(s.takes.Load()))
	return fine
}

// startSlowStep sends seven events to a step that takes 91 s for each, whatever its timeout.
func startSlowStep(t *testing.T, timeout time.Duration) (*logRecorder, *channel.Dispatcher) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	r, step, b := tell(t), new(slowStep), membackend.NewStore(membackend.Options{}).Connect()
	r.Remember(NewHistory(HistoryLimits{}))
	d, err := channel.New(channel.Config{Backend: b, Sender: step, Observer: r.Metrics, Window: 2, Key: make([]byte, 32)})
	must(err)
	t.Cleanup(func() { must(d.Close(context.Background())) })
	c := &channel.Channel{Namespace: "default", Name: "order-kn-sequence-0", Subscriptions: []*channel.Subscription{{
		UID: "u", Step: "charge", Subscriber: &egress.Target{URL: "http://charge"}, Policy: egress.Policy{Timeout: timeout},
	}}}
	_, err = b.EnsureLog(t.Context(), c.Log())
	must(err)
	must(b.EnsureGroup(t.Context(), c.Log().Name, backend.Group{Name: "u"}))
	_, err = d.Apply(&channel.Table{Channels: []*channel.Channel{c}})
	must(err)
	go r.TellHangs(t.Context(), d)

	step.takes.Store(int64(91 * time.Second))
	for range 7 {
		must(d.Publish(t.Context(), c, &event.Event{SpecVersion: "1.0", ID: "1", Source: "/s", Type: "t"}))
	}
	return r, d
}

// On a starved machine, a call ends some time after its timeout.
func TestTellHangs_LeavesOutATimeoutThatHasPassed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r, _ := startSlowStep(t, 15*time.Second)
		time.Sleep(time.Hour)
		r.want(t,
			"at=10s msg=step charge of default/order has not answered for 10s; 7 events wait; its timeout ends in 5s",
			"at=20s msg=step charge of default/order has not answered for 20s; 7 events wait",
			"at=1m20s msg=step charge of default/order has not answered for 1m20s; 7 events wait",
			"at=1m32s msg=step charge of default/order has answered after 1m32s",
		)
	})
}

func TestAStepThatHangsIsLoggedLikeOneThatFails(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r, d := startSlowStep(t, 10*time.Minute)
		time.Sleep(time.Second)
		if got, want := Awaited(d), "step charge of default/order, which has 2 events"; got != want {
			t.Errorf("awaited is %q, want %q", got, want)
		}
		time.Sleep(time.Hour) // warnings must stop after the first response, which shows that the step is just slow
		r.want(t,
			"at=10s msg=step charge of default/order has not answered for 10s; 7 events wait; its timeout ends in 9m50s",
			"at=20s msg=step charge of default/order has not answered for 20s; 7 events wait; its timeout ends in 9m40s",
			"at=1m20s msg=step charge of default/order has not answered for 1m20s; 7 events wait; its timeout ends in 8m40s",
			"at=1m32s msg=step charge of default/order has answered after 1m32s",
		)
		if got := Awaited(d); got != "" {
			t.Errorf("awaited is %q, want nothing", got)
		}
	})
}
