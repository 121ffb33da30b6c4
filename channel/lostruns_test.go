package channel_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/channel/backend/swapbackend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/flow"
)

func TestTheLinkOfALostRunIsOverBesideThoseOfNewRuns(t *testing.T) {
	for _, entry := range []string{"c0", "order"} {
		bubble(t, entry, func(t *testing.T) {
			w, table := lateWorld(t)
			defer w.stop()
			table = append(table, workflowChannel(t, "ns", "order", "a: "+asks("s1", "metadata: {sidestep.dev/answers-within: 1h}")+", b: "+callOf("s2"), "s1", "s2"))
			w.apply(table...)
			w.publish(entry, inputOf("old", "1"))
			old := w.links("http://s1")[0]
			wantLost := func() {
				t.Helper()
				if _, err := w.d.OpenLink(t.Context(), strings.TrimPrefix(old, linkBase)); !errors.Is(err, channel.ErrLinkOver) {
					t.Fatalf("the link of the lost run says %v", err)
				}
			}
			w.stop()
			w.store = membackend.NewStore(membackend.Options{})
			w.backend = w.store.Connect()
			w.start(func(c *channel.Config) { c.Claims = w.claims })
			w.apply(table...)
			wantLost()
			w.publish(entry, inputOf("new", "1"))
			recent := w.links("http://s1")[1]
			wantLost()
			w.answer(recent, w.open(recent).Choice(""))
			w.sleep(time.Minute)
			wantLost()
			w.wantCalls("http://s2", 1)
		})
	}
}

func TestLink_IsNotOverWhenAnotherProcessHasMovedItsRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, table := lateWorld(t)
		defer w.stop()
		w.apply(table...)
		w.publish("c0", inputOf("1", "1"))
		link := w.links("http://s1")[0]
		w.stop()
		w.store = membackend.NewStore(membackend.Options{})
		w.backend = w.store.Connect()
		swap := swapbackend.New(swapbackend.Config{
			Home: func(string) string { return "a" }, Left: func(context.Context, string, string) (bool, error) { return true, nil },
		})
		if err := swap.Add("a", w.backend); err != nil {
			t.Fatal(err)
		}
		w.start(func(c *channel.Config) { c.Claims, c.Backend = w.claims, swap })
		w.apply(table...)
		if _, err := w.d.OpenLink(t.Context(), strings.TrimPrefix(link, linkBase)); !errors.Is(err, flow.ErrLogMoved) {
			t.Errorf("the link says %v", err)
		}
	})
}

func TestARunThatWorksOutsideItsMailboxIsNotLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newPayloadWorld(t)
		defer w.stop()
		w.step("http://late", accept)
		w.step("http://end", anew("end"))
		w.world.step("http://slow", func(r *egress.Request) egress.Result { time.Sleep(20 * time.Second); return accept(r) })
		w.apply(workflowChannel(t, "ns", "order", "f: {fork: {branches: [a: "+asksLate+", b: "+callOf("slow")+"]}}, e: "+callOf("end"), "late", "slow", "end"))
		w.publish("order", inputOf("1", "1"))
		w.sleep(10 * time.Second)
		link := w.called("http://late")[0].event.Get(channel.LinkAttribute)
		w.answer(link, w.open(link).Choice(""))
		w.sleep(time.Minute)
		w.wantCalls("http://end", 1)
	})
}
