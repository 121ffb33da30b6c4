package channel_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
)

// slowLeadership is a backend on which it takes seconds to lead a journal.
type slowLeadership struct{ *membackend.Backend }

func (b slowLeadership) Subscribe(ctx context.Context, log, group string, o backend.Options) (backend.Subscription, error) {
	if strings.HasSuffix(log, sidelog.JoinInbox) {
		time.Sleep(3 * time.Second)
	}
	return b.Backend.Subscribe(ctx, log, group, o)
}

func (w *limitWorld) leadSlowly() {
	w.stop()
	w.start(func(c *channel.Config) {
		c.Backend, c.Claims, c.Sender = slowLeadership{w.store.Connect()}, w.claims, w.client
	})
}

// waitingSince returns since when runs wait, by their ids.
func (w *limitWorld) waitingSince() map[string]time.Time {
	all, err := w.d.Runs(w.world.t.Context(), channel.RunChoice{})
	if err != nil {
		w.world.t.Fatal(err)
	}
	since := map[string]time.Time{}
	for _, r := range all {
		since[r.Run.ID] = r.Since
	}
	return since
}

// wantServedInOrder watches a line that moves less often than once a second until it is empty.
func (w *limitWorld) wantServedInOrder(calls int) {
	w.world.t.Helper()
	var served []int
	before := w.waitingSince()
	for range 200 {
		w.sleep(time.Second)
		after := w.waitingSince()
		for n := 1; n <= w.sent; n++ {
			if id := fmt.Sprint(n); !before[id].IsZero() && after[id].IsZero() {
				served = append(served, n)
			}
		}
		before = after
	}
	if len(served) != calls || !slices.IsSorted(served) {
		w.world.t.Errorf("the line was served as %v, want %d calls in order", served, calls)
	}
}

func (w *limitWorld) postOneByOne(n int) {
	for range n {
		w.post("c0", "k", 1)
		w.sleep(150 * time.Millisecond)
	}
}

func TestLimitByKeyIsReadyForItsFirstCall(t *testing.T) {
	eachLimitedKind(t, func(t *testing.T, w *limitWorld, kind limitedKind) {
		w.leadSlowly()
		w.apply(kind(t, "c0", 1, 0))
		w.sleep(5 * time.Second)
		w.postOneByOne(1)
		w.want("k", 1, 1, 0)
	})
}

func TestLimitByKeyKeepsTheOrderOfCallsThatCameBeforeItsLeader(t *testing.T) {
	eachLimitedKind(t, func(t *testing.T, w *limitWorld, kind limitedKind) {
		w.leadSlowly()
		w.apply(kind(t, "c0", 0.1, 0))
		w.postOneByOne(15)
		w.sleep(3 * time.Second)
		w.wantServedInOrder(14)
	})
}

func TestLimitByKeyKeepsThePlaceOfAMigratedRun(t *testing.T) {
	bubble(t, "task", func(t *testing.T) {
		w := newLimitWorld(t)
		defer w.close()
		w.apply(limitedWorkflow(t, "c0", 0.1, 0))
		w.postOneByOne(6)
		before := w.waitingSince()["3"]
		w.apply(workflowChannel(t, "ns", "c0", "t: "+limitedTask(0.1, 0)+", u: "+callOf("added"), "a", "added"))
		view := w.d.Hold()
		err := w.d.Migrate(t.Context(), view.Step("ns-c0"), channel.MigrateOptions{ID: "3"}, func(channel.MigratedRun) {})
		if view.Release(); err != nil {
			t.Fatal(err)
		}
		w.sleep(3 * time.Second)
		if after := w.waitingSince()["3"]; !after.Equal(before) {
			t.Errorf("it waits since %v, want %v", after, before)
		}
		w.wantServedInOrder(5)
		w.want("added", 1, 1, 0)
	})
}

func TestLimitByKeyTakesEqualNumbersForOneKey(t *testing.T) {
	eachLimitedKind(t, func(t *testing.T, w *limitWorld, kind limitedKind) {
		w.apply(kind(t, "c0", 0.01, 0))
		for _, number := range []string{"1040", "1040.0", "1040.00", "104", "1040.01"} {
			w.publish("c0", inputOf(number, `{"customer": `+number+`}`).With(event.Attribute{Name: "subject", Value: number}))
			w.sleep(time.Second)
		}
		if w.wantWaiting("1040", 2); len(w.waitingSince()) != 2 {
			t.Errorf("these wait: %v", w.waitingSince())
		}
	})
}
