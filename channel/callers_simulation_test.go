package channel_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel/callers"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
)

// This simulation has large events, and callers that wait up to 20 s for the flow's answer. Half of the callers choose their own
// token for looking up the answer. The test checks that:
//
//   - Each caller receives its answer, or can look it up later. A caller that chose its token can always look it up.
//   - The answer is the last step's reply to the caller's own event, or names a step at which the event has failed.
//   - Each step receives the attribute "order" and a link to any large original data, although steps omit both from replies.
func TestCaller_FindsItsAnswerInAnySimulatedHistory(t *testing.T) {
	Simulate(t, 2*PayloadSeeds(), func(t *testing.T, seed uint64) {
		s := newSimulation(t, seed)
		s.callers = &simulatedCallers{s: s}
		s.settled = s.callers.check
		for _, c := range s.table {
			c.Carry = "order," + flow.CarryData
		}
		s.runWithPayloads()
	})
}

// simulatedCallers are the clients that wait for answers in a simulation. A nil pointer means that there are none.
type simulatedCallers struct {
	s       *simulation
	waiting sync.WaitGroup
	origins sync.Map // the ids of the events that entered with a payload

	mu     sync.Mutex
	asking map[string]flow.Caller // callers that look up their answer at the end, keyed by event id
}

// call returns e with a waiting caller attached. Publish that event, and then call the returned function with the result.
func (c *simulatedCallers) call(e *event.Event) (_ *event.Event, accepted func(error)) {
	if c == nil {
		return e, func(error) {}
	}
	if e.Payload != nil {
		c.origins.Store(e.ID, true)
	}
	caller := callers.Of("ns", e.ID)
	caller.Named = c.s.r.IntN(2) == 0
	call, timeout := c.s.Dispatcher.Calls().Expect(caller), time.Duration(c.s.r.IntN(20))*time.Second
	return flow.Context{Caller: caller}.On(e.With(event.Attribute{Name: "order", Value: e.ID})), func(err error) {
		if err != nil {
			call.Close()
			return
		}
		c.waiting.Go(func() { c.await(call, caller, e.ID, timeout) })
	}
}

func (c *simulatedCallers) await(call *callers.Call, caller flow.Caller, id string, timeout time.Duration) {
	defer call.Close()
	a, answered := call.Await(context.Background(), time.Now().Add(timeout))
	if !answered {
		a, answered = call.Leave()
	}
	if answered {
		c.want(id, a)
	}
	if !answered || caller.Named {
		c.mu.Lock()
		defer c.mu.Unlock()
		if c.asking == nil {
			c.asking = make(map[string]flow.Caller)
		}
		c.asking[id] = caller
	}
}

// enters checks that an event arriving at step i still has its "order" attribute and, if large, a link to its original data.
func (c *simulatedCallers) enters(i int, e *event.Event) {
	if c == nil {
		return
	}
	_, large := c.origins.Load(e.ID)
	path, linked := strings.CutPrefix(e.Get(flow.OriginAttribute), LinkBase)
	if e.Get("order") != e.ID || linked != large {
		c.s.T.Errorf("seed %d: step %d got event %s, large: %v, with %v", c.s.seed, i, e.ID, large, e.Attributes)
	}
	if !linked {
		return
	}
	claim, _, err := c.s.payloads.room.ParseLink(path)
	if err != nil {
		c.s.T.Errorf("seed %d: step %d got event %s with a link that is not valid: %v", c.s.seed, i, e.ID, err)
		return
	}
	// Check that the linked payload exists. List the store instead of reading the payload, because reads fail at random here.
	names, _ := c.s.payloads.store.Payloads(context.Background())
	if !strings.Contains(strings.Join(names, " "), claim.Object) {
		c.s.T.Errorf("seed %d: step %d got event %s with a link to data that is gone", c.s.seed, i, e.ID)
	}
}

// answer removes the flow.Context and the order and origin attributes from a reply, because a real step would not copy them.
func (c *simulatedCallers) answer(res egress.Result) egress.Result {
	if c != nil && res.Reply != nil {
		res.Reply = flow.Context{}.On(res.Reply.Without("order", flow.OriginAttribute))
	}
	return res
}

// want checks that a is a correct answer to the event with the given id.
func (c *simulatedCallers) want(id string, a callers.Answer) {
	s := c.s
	s.mu.Lock()
	defer s.mu.Unlock()
	if f := a.Failure; f != nil {
		var i int
		if _, err := fmt.Sscanf(f.Step, "s%d", &i); err != nil || len(s.at[i].failed[id]) == 0 || f.Reason == "" {
			s.T.Errorf("seed %d: the caller of %s hears of a failure that there was not: %+v", s.seed, id, f)
		}
		return
	}
	e := a.Event
	if e == nil || e.ID != id || strings.Count(e.Type, ">") != s.length || e.Get("order") != id || e.Get(flow.OriginAttribute) != "" {
		s.T.Errorf("seed %d: the caller of %s got %+v", s.seed, id, e)
	}
}

// check looks up and verifies the callers' answers, after all events are done.
func (c *simulatedCallers) check() {
	c.waiting.Wait()
	for id, caller := range c.asking {
		call := c.s.Dispatcher.Calls().Resume(caller)
		a, err := call.Look(context.Background())
		call.Close()
		if err != nil {
			c.s.T.Errorf("seed %d: the caller of %s finds no answer: %v", c.s.seed, id, err)
			continue
		}
		c.want(id, a)
	}
}
