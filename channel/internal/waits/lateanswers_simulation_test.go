package waits_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
)

// Answers arrive before the 202, late, twice or never, while the process is killed at random. Each event must reach the last step
// with its own answer, or become a dead letter if no answer was accepted. All calls for one event carry the same link, and only a
// kill may cause duplicates.
func TestLateAnswer_IsDeliveredInAnySimulatedHistory(t *testing.T) {
	Simulate(t, PayloadSeeds(), func(t *testing.T, seed uint64) {
		const events, never = 40, 0
		r := rand.New(rand.NewPCG(seed, 9))
		w, table := LateWorld(t, func(c []*channel.Channel) { c[1].Subscriptions[0].AnswersWithin = 10 * time.Minute })
		var process sync.RWMutex // write-locked while no process is running
		var answering sync.WaitGroup
		post := func(link, id string) bool {
			if !process.TryRLock() {
				return false
			}
			defer process.RUnlock()
			l, err := w.Dispatcher.OpenLink(context.Background(), strings.TrimPrefix(link, LinkBase))
			return err == nil && w.Dispatcher.Answer(context.Background(), l, NewEvent("answer to "+id)) == nil
		}
		times, links := make(map[string]int), new(sync.Map)
		pauses := make(map[string]time.Duration)
		for i := range events {
			times[fmt.Sprint(i)], pauses[fmt.Sprint(i)] = r.IntN(4), time.Duration(r.IntN(1<<r.IntN(18)))*time.Millisecond
		}
		w.World.Step("http://s1", func(q *egress.Request) egress.Result {
			id, link := q.Event.ID, q.Event.Get(channel.LinkAttribute)
			first, again := links.LoadOrStore(id, link)
			if first != link {
				t.Errorf("seed %d: event %s has two links", seed, id)
			}
			for n := 0; n < times[id] && !again; n++ {
				answering.Go(func() {
					for time.Sleep(pauses[id] * time.Duration(n+1)); !post(link, id); {
						time.Sleep(time.Second)
					}
				})
			}
			time.Sleep(time.Second)
			return Accept(q)
		})
		kills := 0
		for i := range events {
			w.Publish("c1", NewEvent(fmt.Sprint(i)))
			time.Sleep(time.Duration(r.IntN(1<<r.IntN(15))) * time.Millisecond)
			if seed%3 == 0 || r.IntN(8) > 0 {
				continue
			}
			kills++
			for !process.TryLock() {
				time.Sleep(time.Millisecond)
			}
			w.Backend.(interface{ Kill() }).Kill()
			gone, cancel := context.WithCancel(t.Context())
			cancel()
			_ = w.Dispatcher.Close(gone) // unacked records will be redelivered
			w.Backend = w.World.Store.Connect()
			w.Start(func(c *channel.Config) { c.Claims = w.Claims })
			w.Apply(table...)
			process.Unlock()
		}
		time.Sleep(20 * time.Minute)
		answering.Wait()
		outcomes := make(map[string]int)
		for _, c := range w.Called("http://s2") {
			outcomes[c.Event.ID]++
		}
		for _, l := range w.Letters(channel.DeadLetterQuery{Limit: 2 * events}) {
			outcomes["dead letter "+l.ID]++
		}
		w.Stop()
		for id, n := range times {
			want := "answer to " + id
			if n == never {
				want = "dead letter " + id
			}
			if got := outcomes[want]; got < 1 || got > 1+kills {
				t.Errorf("seed %d: %q has come %d times, with %d kills", seed, want, got, kills)
			}
			delete(outcomes, want)
		}
		if len(outcomes) > 0 {
			t.Errorf("seed %d: beside the expected outcomes there are %v", seed, outcomes)
		}
	})
}
