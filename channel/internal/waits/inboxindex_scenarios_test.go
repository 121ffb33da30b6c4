package waits_test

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
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
)

// slowBrowser simulates a busy broker: it serves one record at a time across all Browse calls, and counts the records.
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

// besideSlowly starts a second process, whose broker takes perRecord to browse each record.
func besideSlowly(w *PayloadWorld, table []*channel.Channel, perRecord time.Duration) (*channel.Dispatcher, *slowBrowser) {
	broker := &slowBrowser{Browser: w.World.Store.Connect(), perRecord: perRecord, turn: make(chan struct{}, 1)}
	return w.BesideOn(broker, table), broker
}

// pausedWaits publishes events that wait for late answers. It then pauses their step, so that posted answers stay unprocessed.
func pausedWaits(w *PayloadWorld, table []*channel.Channel, events int) (links []string, paused []*channel.Channel) {
	for i := range events {
		w.Publish("c0", NewEvent(fmt.Sprint(i)))
	}
	links, paused = w.Links("http://s1"), Pausing(table, "u1")
	w.Apply(paused...)
	return links, paused
}

func TestInboxIndex_ABacklogOfAnswersIsReadOnceForAllLinks(t *testing.T) {
	for name, apart := range map[string]time.Duration{"at once": 0, "one by one": 2 * time.Second} {
		Bubble(t, name, func(t *testing.T) {
			const events = 200
			w, table := LateWorld(t)
			defer w.Stop()
			links, paused := pausedWaits(w, table, events)
			d, broker := besideSlowly(w, paused, time.Millisecond)
			var all sync.WaitGroup
			var refused atomic.Int64
			for i, link := range links {
				l := w.Open(link)
				all.Go(func() {
					time.Sleep(time.Duration(i) * apart)
					if d.TryAnswer(t.Context(), l, NewEvent(fmt.Sprint("answer ", i))) != nil {
						refused.Add(1)
					}
				})
			}
			all.Wait()
			if n, read := refused.Load(), broker.shown.Load(); n > 0 || read > events {
				t.Errorf("%d of %d answers were refused, and %d records were read", n, events, read)
			}
			_ = d.Close(t.Context())
			w.Apply(table...)
			w.Sleep(time.Minute)
			if went := len(w.Called("http://s2")); went != events {
				t.Errorf("%d of %d events have gone on", went, events)
			}
		})
	}
}

func TestInboxIndex_AnInboxTooLongForOneRequestIsReadBySeveral(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const events = 20
		w, table := LateWorld(t)
		defer w.Stop()
		links, paused := pausedWaits(w, table, events)
		for _, link := range links[1:] {
			w.Answer(link, NewEvent("other"))
		}
		d, _ := besideSlowly(w, paused, time.Second)
		l, tries := w.Open(links[0]), 0
		for ; d.Answer(t.Context(), l, NewEvent(fmt.Sprint("try ", tries))) != nil; tries++ {
			if tries == events {
				t.Error("no request gets to the end of the inbox")
				break
			}
		}
		_ = d.Close(t.Context())
		w.Apply(table...)
		w.Sleep(time.Minute)
		var went []string
		for _, c := range w.Called("http://s2") {
			if strings.HasPrefix(c.Event.ID, "try") {
				went = append(went, c.Event.ID)
			}
		}
		if tries == 0 || len(went) != 1 || went[0] != "try 0" {
			t.Errorf("after %d refusals %q have gone on, want the first try alone", tries, went)
		}
	})
}
