package workflows

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// crowd is a group of runs that request CPU turns in a loop, in simulated time.
type crowd struct {
	q    *cpuQueue
	ctx  context.Context
	stop func()
	all  sync.WaitGroup
}

func newCrowd(t *testing.T, slots int) *crowd {
	c := &crowd{q: newCPUQueue(slots)}
	ctx, cancel := context.WithCancel(t.Context())
	c.ctx, c.stop = ctx, func() { cancel(); c.all.Wait() }
	return c
}

// add starts runs for an owner, and returns a counter of the CPU time that they receive.
func (c *crowd) add(o cpuOwner, runs int, turn time.Duration) *atomic.Int64 {
	had := new(atomic.Int64)
	for range runs {
		c.all.Go(func() {
			for c.ctx.Err() == nil {
				c.q.do(o, func() { time.Sleep(turn); had.Add(int64(turn)) })
			}
		})
	}
	return had
}

func TestTimeIsSharedByNamespaceAndThenByWorkflow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCrowd(t, 8)
		defer c.stop()
		long := c.add(cpuOwner{"a", "long"}, 200, time.Second)
		time.Sleep(time.Hour) // workflows added later must get no credit for this idle hour
		long.Store(0)
		short := c.add(cpuOwner{"a", "short"}, 20, 100*time.Millisecond)
		other := c.add(cpuOwner{"b", "other"}, 20, 300*time.Millisecond)
		time.Sleep(5 * time.Minute)
		all := float64(long.Load() + short.Load() + other.Load())
		for had, want := range map[*atomic.Int64]float64{long: 0.25, short: 0.25, other: 0.5} {
			if got := float64(had.Load()) / all; got < want-0.03 || got > want+0.03 {
				t.Errorf("a workflow has had %.2f of the time, want %.2f", got, want)
			}
		}
	})
}

func TestASmallWorkflowDoesNotWaitForTheTurnsOfBusyOnes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCrowd(t, 4)
		defer c.stop()
		waits := func(o cpuOwner) {
			time.Sleep(1500 * time.Millisecond)
			began := time.Now()
			if c.q.do(o, func() {}); time.Since(began) > 0 {
				t.Errorf("%v has waited for %v", o, time.Since(began))
			}
			time.Sleep(500 * time.Millisecond)
		}
		c.add(cpuOwner{"a", "busy"}, 50, time.Second)
		waits(cpuOwner{"a", "small"})
		for n := range 2 * minCrowd {
			c.add(cpuOwner{"a", fmt.Sprint(n)}, 2, time.Second)
		}
		waits(cpuOwner{"b", "small"})
	})
}

func TestTurnsAreBoundedAndSomeAreAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const slots = 3
		q := newCPUQueue(slots)
		var now atomic.Int64
		var all sync.WaitGroup
		for n := range 4 * minCrowd {
			all.Go(func() {
				do, weight := q.doLong, int64(1)
				if n%10 == 0 {
					do, weight = q.doAlone, slots+spareSlots
				}
				time.Sleep(time.Duration(n) * time.Millisecond)
				do(cpuOwner{fmt.Sprint(n % 100), fmt.Sprint(n % 3)}, func(leaveCPU) {
					if taken := now.Add(weight); taken > slots+spareSlots {
						t.Errorf("%d places are taken", taken)
					}
					time.Sleep(time.Duration(1+n%7) * time.Millisecond)
					now.Add(-weight)
				})
			})
		}
		all.Wait()
	})
}

func TestABusyWorkflowDoesNotStarveATurnAlone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCrowd(t, 4)
		defer c.stop()
		c.add(cpuOwner{"a", "busy"}, 10, 700*time.Millisecond)
		time.Sleep(100 * time.Millisecond)
		c.add(cpuOwner{"b", "busy"}, 10, time.Second)
		time.Sleep(time.Minute)
		began := time.Now()
		if c.q.doAlone(cpuOwner{"c", "w"}, func(leaveCPU) {}); time.Since(began) > 2*time.Second {
			t.Errorf("it has waited for %v", time.Since(began))
		}
	})
}

func TestAPanicEndsItsTurn(t *testing.T) {
	synctest.Test(t, func(*testing.T) {
		q := newCPUQueue(1)
		for range 5 {
			func() {
				defer func() { _ = recover() }()
				q.doAlone(cpuOwner{}, func(leaveCPU) { panic("bug") })
			}()
		}
	})
}

func TestIdleAccountsAreForgotten(t *testing.T) {
	q := newCPUQueue(1)
	for n := range 10 * minCrowd {
		q.do(cpuOwner{fmt.Sprint(n), "w"}, func() {})
	}
	if n := len(q.all.children); n > minCrowd {
		t.Errorf("%d accounts are left", n)
	}
}

func TestAQueueIsStalledOnlyWhileAnEndlessTurnHoldsUpOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCrowd(t, 1)
		after := func(d time.Duration, want string) {
			t.Helper()
			time.Sleep(d)
			if got := fmt.Sprint(c.q.stalled(time.Minute)); !strings.Contains(got, want) {
				t.Errorf("got %s, want %s", got, want)
			}
		}
		c.add(cpuOwner{"a", "busy"}, 200, time.Second)
		after(10*time.Minute, "<nil>") // not stalled: each run waits for minutes, but the queue advances
		c.stop()
		hung, end := cpuOwner{"a", "hung"}, make(chan struct{})
		go c.q.do(hung, func() { <-end })
		after(time.Hour, "<nil>")
		go c.q.do(hung, func() {})
		after(59*time.Second, "<nil>")
		after(time.Second, "a/hung has been computing for 1h1m0s; runs that wait for their turn: 1")
		close(end)
		after(time.Second, "<nil>")
	})
}

func TestLongWorkInAllPlacesHoldsUpOthersForOneSlice(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const slice = 50 * time.Millisecond
		c := newCrowd(t, 2)
		defer c.stop()
		for n := range 30 {
			c.all.Go(func() {
				c.q.doLong(cpuOwner{Namespace: fmt.Sprint(n % 4)}, func(leave leaveCPU) {
					for ; c.ctx.Err() == nil; leave(func() {}) {
						time.Sleep(slice)
					}
				})
			})
		}
		time.Sleep(time.Second + slice/2)
		began := time.Now()
		if c.q.do(cpuOwner{Namespace: "small"}, func() {}); time.Since(began) > slice {
			t.Errorf("it has waited for %v", time.Since(began))
		}
	})
}
