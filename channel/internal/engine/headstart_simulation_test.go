package engine_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend/faultbackend"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
)

// sharingDispatchers are processes that read the same logs, and start on each posted event before it is stored.
type sharingDispatchers struct {
	*World
	r     *rand.Rand
	steps int
	all   []*neighbour
}

type neighbour struct {
	d     *channel.Dispatcher
	inner *membackend.Backend
}

func newSharingDispatchers(t *testing.T, seed uint64) *sharingDispatchers {
	n := &sharingDispatchers{World: NewWorld(t), r: rand.New(rand.NewPCG(seed, 7))}
	n.steps = 1 + n.r.IntN(4)
	for i := range n.steps {
		answer, pause := PassOn(i), time.Duration(n.r.IntN(20))*time.Millisecond
		if i == n.steps-1 {
			answer = Accept
		}
		n.Step(fmt.Sprintf("http://s%d", i), func(q *egress.Request) egress.Result {
			time.Sleep(pause)
			return answer(q)
		})
	}
	n.Apply(Sequence(n.steps, channel.Always, nil)...)
	n.World.Stop() // this dispatcher was needed only to create the logs
	for range 2 + n.r.IntN(3) {
		n.join()
	}
	return n
}

// join starts a process.
func (n *sharingDispatchers) join() {
	n.T.Helper()
	inner := n.Store.Connect()
	slow := faultbackend.New(inner, faultbackend.Random(n.r.Uint64(),
		faultbackend.Chance{Op: faultbackend.Publish, Probability: 0.5, Fault: faultbackend.Fault{Delay: 5 * time.Millisecond}},
		faultbackend.Chance{Op: faultbackend.Publish, Probability: 0.5, Fault: faultbackend.Fault{Delay: 50 * time.Millisecond}},
	))
	d, err := channel.New(channel.Config{
		Backend: slow, Sender: n.World, Observer: n.World, Key: []byte("0123456789abcdef0123456789abcdef"),
		HeadStart: func(string) bool { return true },
	})
	if err == nil {
		_, err = d.Apply(&channel.Table{Channels: Sequence(n.steps, channel.Always, nil)})
	}
	if err != nil {
		n.T.Fatal(err)
	}
	n.all = append(n.all, &neighbour{d, inner})
}

// leave stops the first process gracefully, or kills it.
func (n *sharingDispatchers) leave(kill bool) {
	n.T.Helper()
	first := n.all[0]
	n.all = n.all[1:]
	if kill {
		first.inner.Kill()
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	if err := first.d.Close(ctx); err != nil && !kill {
		n.T.Errorf("close: %v", err)
	}
}

// post publishes events at random processes, and returns the ids of the accepted events.
func (n *sharingDispatchers) post(name string, events int) (accepted []string) {
	var all sync.WaitGroup
	var mu sync.Mutex
	for i := range events {
		to, id := n.all[n.r.IntN(len(n.all))], fmt.Sprint(name, "-", i)
		all.Go(func() {
			v := to.d.Hold()
			defer v.Release()
			if to.d.Publish(n.T.Context(), v.ByName("ns", "c0"), NewEvent(id)) == nil {
				mu.Lock()
				defer mu.Unlock()
				accepted = append(accepted, id)
			}
		})
		time.Sleep(time.Duration(n.r.IntN(30)) * time.Millisecond)
	}
	all.Wait()
	return accepted
}

// deliveries counts how often each step got each event.
func (n *sharingDispatchers) deliveries() []map[string]int {
	count := make([]map[string]int, n.steps)
	for i := range count {
		count[i] = make(map[string]int)
		for _, c := range n.Called(fmt.Sprintf("http://s%d", i)) {
			count[i][c.Event.ID]++
		}
	}
	return count
}

// An event's steps run once, in the process that began them, even if another process receives the record. If a process dies, no
// event is lost.
func TestHeadStart_StepsRunOnceWhicheverProcessReceivesTheirRecord(t *testing.T) {
	n := uint64(300)
	if RaceEnabled || testing.Short() {
		n = 60
	}
	Simulate(t, n, func(t *testing.T, seed uint64) {
		p := newSharingDispatchers(t, seed)
		synctest.Wait()
		time.Sleep(time.Second)
		accepted := p.post("calm", 40)
		time.Sleep(time.Second)
		for i, count := range p.deliveries() {
			for _, id := range accepted {
				if count[id] != 1 {
					t.Errorf("seed %d: step %d of %d got event %s %d times, want once", seed, i, p.steps, id, count[id])
				}
			}
		}
		if seed%2 == 0 {
			var posted []string
			var posting sync.WaitGroup
			for range 3 {
				p.join()
			}
			rest := &sharingDispatchers{World: p.World, r: rand.New(rand.NewPCG(seed, 8)), steps: p.steps, all: p.all[1:]}
			posting.Go(func() { posted = rest.post("while one ends", 40) })
			time.Sleep(300 * time.Millisecond)
			p.leave(seed%4 == 0)
			posting.Wait()
			accepted = append(accepted, posted...)
		}
		time.Sleep(time.Minute)
		last := p.deliveries()[p.steps-1]
		for _, id := range accepted {
			if last[id] == 0 {
				t.Errorf("seed %d: event %s was accepted, and did not come to the last step", seed, id)
			}
		}
		for i := range p.steps {
			if left := p.Lag(fmt.Sprintf("c%d", i), fmt.Sprintf("u%d", i)); left != 0 {
				t.Errorf("seed %d: %d records are left in channel %d", seed, left, i)
			}
		}
		for len(p.all) > 0 {
			p.leave(false)
		}
	})
}
