package channel_test

import (
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
)

// A step that hangs is told of while it does, though no hop says so yet.
func TestAttemptsUnderWayAreKnown(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		defer w.stop()
		answer := make(chan struct{})
		w.step("http://s0", passOn(0))
		w.step("http://s1", func(r *egress.Request) egress.Result {
			r.Called.Store(time.Now().UnixNano())
			<-answer
			return egress.Result{Status: 202}
		})
		w.apply(sequence(2, channel.Always, nil)...)
		w.publish("c0", ev("a"))
		w.publish("c0", ev("b"))
		synctest.Wait()
		began := time.Now()
		time.Sleep(12 * time.Second)
		var at []string
		w.d.UnderWay(func(u *channel.UnderWay) {
			at = append(at, u.Event.ID+" at "+u.Subscription.Name)
			if !u.Start.Equal(began) || !u.Called.Equal(began) || u.Timeout != channel.DefaultAttemptTimeout || u.Record != "u0" {
				t.Errorf("under way is %+v, since %v", u, began)
			}
		})
		if slices.Sort(at); !slices.Equal(at, []string{"a at seq-1", "b at seq-1"}) {
			t.Errorf("under way are %q", at)
		}
		close(answer)
		synctest.Wait()
		w.d.UnderWay(func(u *channel.UnderWay) { t.Errorf("%s is still under way", u.Event.ID) })
	})
}

// routes notes what a RouteObserver is told.
type routes struct {
	*world
	mu    sync.Mutex
	found []string
}

func (r *routes) Routed(route *channel.Route) {
	r.mu.Lock()
	defer r.mu.Unlock()
	from := "outside"
	if route.From != nil {
		from = route.From.Name
	}
	r.found = append(r.found, route.Event.Type+" from "+from+" for "+route.For)
}

func TestWhichTriggersGetAnEventIsTold(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var told *routes
		w := newWorld(t, func(c *channel.Config) {
			told = &routes{world: c.Observer.(*world)}
			c.Observer = told
		})
		defer w.stop()
		w.step("http://x", answering("none"))
		w.step("http://y", accept)
		w.step("http://z", accept)
		w.apply(broker(t, channel.Always, [2]string{"x", "one"}, [2]string{"y", "two"}, [2]string{"z", "two"})...)
		for _, eventType := range []string{"one", "two", "other"} {
			w.publish("b", typed(eventType, eventType))
			synctest.Wait()
		}
		// Sorted: a step may answer before the ingress has told of the event that it got.
		want := []string{"none from x for ", "one from outside for ns/x", "other from outside for ", "two from outside for ns/y,ns/z"}
		if told.mu.Lock(); !slices.Equal(slices.Sorted(slices.Values(told.found)), want) {
			t.Errorf("told was %q, want %q", told.found, want)
		}
		told.mu.Unlock()
		if w.unwanted != 2 {
			t.Errorf("%d events are unwanted", w.unwanted)
		}
	})
}
