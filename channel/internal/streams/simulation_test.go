package streams_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend/faultbackend"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
	"github.com/sidestep-dev/sidestep/internal/stream/driver"
)

type process struct {
	*channel.Dispatcher
	connection *membackend.Backend
}

func (w *world) startProcess(plan faultbackend.Plan, table []*channel.Channel) process {
	p := process{connection: w.Store.Connect()}
	w.Start(w.configure, func(c *channel.Config) { c.Backend = faultbackend.New(p.connection, plan) })
	w.Apply(table...)
	p.Dispatcher = w.Dispatcher
	return p
}

func (p process) end(crash bool) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	if crash {
		p.connection.Kill()
		cancel()
	}
	_ = p.Close(ctx)
}

// firstArrivals checks that each key's ids first arrive in rising order, and counts the arrivals of each id.
func firstArrivals(t *testing.T, events []*event.Event) map[string]int {
	t.Helper()
	counts, last := map[string]int{}, map[string]int{}
	for _, e := range events {
		if counts[e.ID]++; counts[e.ID] == 1 {
			id, _ := strconv.Atoi(e.ID)
			if key := e.Get("partitionkey"); id < last[key] {
				t.Errorf("key %s: %d arrived after %d", key, id, last[key])
			}
			last[e.Get("partitionkey")] = id
		}
	}
	return counts
}

// Two processes share a source, and are stopped and paused. Unless the history is orderly, they also crash, and the backend and the server
// fail. In a third of the histories the second step is unrepeatable.
func TestStreams_NoRecordIsLostOrOvertakenInAnySimulatedHistory(t *testing.T) {
	Simulate(t, PayloadSeeds(), func(t *testing.T, seed uint64) {
		const rounds, perRound, keys = 10, 30, 7
		w, dice, orderly, once := newWorld(t, seed), rand.New(rand.NewPCG(seed, 2)), seed%4 == 0, seed%3 == 0
		w.Stop()
		table := func(paused bool) []*channel.Channel {
			table := topicToTopic()
			table[0].MaxBacklog, table[3].Subscriptions[0].Paused = int64(seed%5*20), paused
			if s := table[1].Subscriptions[0]; once {
				s.Unrepeatable, s.Policy = true, egress.Policy{}
			}
			return table
		}
		chances := []faultbackend.Chance{{Op: faultbackend.Publish, Probability: 0.3, Fault: faultbackend.Fault{Delay: 70 * time.Millisecond}}}
		if !orderly {
			w.server.failOneIn = 15
			chances = append(chances,
				faultbackend.Chance{Op: faultbackend.Publish, Probability: 0.03, Fault: faultbackend.Fault{Do: faultbackend.Fail, Err: errors.New("odd")}},
				faultbackend.Chance{Op: faultbackend.Publish, Probability: 0.03, Fault: faultbackend.Fault{Do: faultbackend.LoseConfirmation}},
				faultbackend.Chance{Op: faultbackend.Lag, Probability: 0.02, Fault: faultbackend.Fault{Do: faultbackend.Fail}},
				faultbackend.Chance{Op: faultbackend.Room, Probability: 0.02, Fault: faultbackend.Fault{Do: faultbackend.Fail}})
		}
		start := func() process { return w.startProcess(faultbackend.Random(dice.Uint64(), chances...), table(false)) }
		processes := []process{start(), start()}
		for round := range rounds {
			w.server.produceKeyed(round*perRound, (round+1)*perRound, keys)
			w.server.produce(dice.IntN(partitions), driver.Record{Event: NewEvent(fmt.Sprint("bad", round)), Invalid: errors.New("no type")})
			w.server.produce(dice.IntN(partitions), driver.Record{})
			time.Sleep(time.Duration(dice.IntN(1200)) * time.Millisecond)
			if p, fate := &processes[dice.IntN(2)], dice.IntN(4); fate > 0 {
				p.end(!orderly && fate > 1)
				*p = start()
			} else {
				for _, paused := range []bool{true, false} {
					_, err := p.Apply(&channel.Table{Channels: table(paused)})
					Check(err)
					time.Sleep(time.Duration(dice.IntN(200)) * time.Millisecond)
				}
			}
		}
		w.Sleep(5 * time.Minute)
		for _, p := range processes {
			p.end(false)
		}
		w.startProcess(nil, table(false))
		defer w.stop()
		w.Sleep(time.Second)

		written, dead, calls := firstArrivals(t, w.written()), map[string]bool{}, map[string]int{}
		for _, l := range w.AllLetters() {
			dead[l.Event.ID] = true
		}
		for _, c := range w.Called("http://s1") {
			calls[c.Event.ID]++
		}
		for i := range rounds * perRound {
			id := fmt.Sprint(i)
			if cutOff := once && !orderly && dead[id]; written[id] == 0 && !cutOff || orderly && written[id] > 1 || once && calls[id] > 1 {
				t.Errorf("record %s had %d calls, and was written %d times", id, calls[id], written[id])
			}
		}
		for round := range rounds {
			if id := fmt.Sprint("bad", round); !dead[id] || calls[id] > 0 {
				t.Errorf("record %s is no dead letter, or has reached a step", id)
			}
		}
		if lag := w.server.lag(); lag != 0 {
			t.Errorf("the lag ends at %d", lag)
		}
	})
}
