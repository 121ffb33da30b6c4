package servers

import (
	"context"
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/colocate/balance"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// Backoff bounds: how long a failing pod gets no calls, and how long to wait between dials to an unreachable pod.
const (
	firstRest, maxRest     = 10 * time.Millisecond, time.Second
	firstRedial, maxRedial = 100 * time.Millisecond, 2 * time.Second
)

// call is the reservation of a pod for one request. It implements egress.Replica.
type call struct {
	group   *Group
	member  *member
	pod     *Pod // member.Pod, readable without the lock
	choice  balance.Choice
	headers []event.Attribute

	id           string // see egress.Chooser
	afterTimeout bool   // when the call began, the pod had answered nothing since a timeout
}

var calls = sync.Pool{New: func() any { return new(call) }}

func (g *Group) begin(id string, m *member, choice balance.Choice) *call {
	m.calls++
	if m.failures > 0 && g.doesWorse(m) {
		g.rest(m) // try the pod with this call alone, not with all calls that come before its answer
	}
	c := calls.Get().(*call)
	*c = call{group: g, member: m, pod: m.Pod, choice: choice, id: id, afterTimeout: !m.timedOut.IsZero()}
	return c
}

func (c *call) Name() *string              { return &c.pod.Name }
func (c *call) Host() string               { return c.pod.Host }
func (c *call) Headers() []event.Attribute { return c.headers }

func (c *call) Address() string {
	if c.member == &c.group.url {
		return ""
	}
	return c.pod.Address
}

func (c *call) Done(lost bool) {
	if lost {
		c.End(egress.Unreachable)
	} else {
		c.End(egress.HealthUnknown)
	}
}

func (c *call) End(h egress.Health) (outlier bool) {
	g, m, choice := c.group, c.member, c.choice
	g.mu.Lock()
	defer g.mu.Unlock()
	m.calls--
	if result := g.learn(c, h); choice != (balance.Choice{}) {
		choice.Done(balance.Outcome{Result: result})
	} else {
		g.set.Account(m.ID, result)
	}
	*c = call{}
	calls.Put(c)
	g.serve()
	return m.resting
}

// rest briefly stops calls to pod m after repeated failures. A pod that fails fast looks idle, so the balancer would send it even more
// calls. The balancer's own outlier ejection is not enough: it ejects at most half of the pods, and never ejects a pod for overload.
func (g *Group) rest(m *member) {
	if m.resting || m.failures < 2 {
		return
	}
	m.resting = true
	time.AfterFunc(sleep.Doubled(firstRest, m.failures-2, maxRest), func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		m.resting = false
		g.serve()
	})
}

// redial stops calls to m until m accepts a connection.
func (g *Group) redial(m *member) {
	if m.redial != nil {
		return
	}
	ctx, stop := context.WithCancel(context.Background()) // the dialing outlives the call, and ends when the pod is removed
	m.redial = stop
	// A pod whose TLS handshakes fail does accept connections, so wait longer each time.
	address, first := m.Address, sleep.Doubled(firstRedial, m.redials, maxRedial)
	m.redials++
	g.view.dialing.Go(func() {
		for pauses := (sleep.Backoff{First: first, Max: maxRedial}); pauses.Wait(ctx); {
			if c, err := g.view.dial(ctx, "tcp", address); err == nil {
				c.Close()
				break
			}
		}
		g.mu.Lock()
		defer g.mu.Unlock()
		if ctx.Err() == nil {
			m.stopDialing()
			g.serve()
		}
	})
}

func (m *member) stopDialing() {
	if m.redial != nil {
		m.redial()
		m.redial = nil
	}
}
