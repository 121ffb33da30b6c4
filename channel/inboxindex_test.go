package channel_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
)

// slowBrowser shows one record at a time to all its callers together, as a busy broker does, and counts the records.
type slowBrowser struct {
	backend.Browser
	perRecord time.Duration
	turn      chan struct{}
	shown     atomic.Int64
}

func (b *slowBrowser) Browse(ctx context.Context, log string, after backend.Position, show func(*backend.Delivery) bool) error {
	err := b.Browser.Browse(ctx, log, after, func(d *backend.Delivery) bool {
		select {
		case b.turn <- struct{}{}:
		case <-ctx.Done():
			return false
		}
		time.Sleep(b.perRecord)
		<-b.turn
		b.shown.Add(1)
		return show(d)
	})
	if err == nil {
		return ctx.Err()
	}
	return err
}

// besideSlowly starts a second process, whose broker takes a time for each record that it shows.
func (w *payloadWorld) besideSlowly(table []*channel.Channel, perRecord time.Duration) (*channel.Dispatcher, *slowBrowser) {
	broker := &slowBrowser{Browser: w.world.store.Connect(), perRecord: perRecord, turn: make(chan struct{}, 1)}
	return w.besideOn(broker, table), broker
}

// pausedWaits lets events wait in a lateWorld, and pauses their step, so that answers stay in the inbox.
func (w *payloadWorld) pausedWaits(table []*channel.Channel, events int) (links []string, paused []*channel.Channel) {
	for i := range events {
		w.publish("c0", ev(fmt.Sprint(i)))
	}
	links, paused = w.links("http://s1"), pausing(table, "u1")
	w.apply(paused...)
	return links, paused
}

func TestABacklogOfAnswersIsReadOnceForAllLinks(t *testing.T) {
	for name, apart := range map[string]time.Duration{"at once": 0, "one by one": 2 * time.Second} {
		bubble(t, name, func(t *testing.T) {
			const events = 200
			w, table := lateWorld(t)
			defer w.stop()
			links, paused := w.pausedWaits(table, events)
			d, broker := w.besideSlowly(paused, time.Millisecond)
			var all sync.WaitGroup
			var refused atomic.Int64
			for i, link := range links {
				l := w.open(link)
				all.Go(func() {
					time.Sleep(time.Duration(i) * apart)
					if d.TryAnswer(t.Context(), l, ev(fmt.Sprint("answer ", i))) != nil {
						refused.Add(1)
					}
				})
			}
			all.Wait()
			if n, read := refused.Load(), broker.shown.Load(); n > 0 || read > events {
				t.Errorf("%d of %d answers were refused, and %d records were read", n, events, read)
			}
			_ = d.Close(t.Context())
			w.apply(table...)
			w.sleep(time.Minute)
			if went := len(w.called("http://s2")); went != events {
				t.Errorf("%d of %d events have gone on", went, events)
			}
		})
	}
}

func TestAnInboxTooLongForOneRequestIsReadBySeveral(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const events = 20
		w, table := lateWorld(t)
		defer w.stop()
		links, paused := w.pausedWaits(table, events)
		for _, link := range links[1:] {
			w.answer(link, ev("other"))
		}
		d, _ := w.besideSlowly(paused, time.Second)
		l, tries := w.open(links[0]), 0
		for ; d.Answer(t.Context(), l, ev(fmt.Sprint("try ", tries))) != nil; tries++ {
			if tries == events {
				t.Error("no request gets to the end of the inbox")
				break
			}
		}
		_ = d.Close(t.Context())
		w.apply(table...)
		w.sleep(time.Minute)
		var went []string
		for _, c := range w.called("http://s2") {
			if strings.HasPrefix(c.event.ID, "try") {
				went = append(went, c.event.ID)
			}
		}
		if tries == 0 || len(went) != 1 || went[0] != "try 0" {
			t.Errorf("after %d refusals %q have gone on, want the first try alone", tries, went)
		}
	})
}
