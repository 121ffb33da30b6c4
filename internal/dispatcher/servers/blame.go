package servers

import (
	"math"
	"slices"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/colocate/balance"
)

const (
	// shareWeight is the weight of one event in record.failing.
	shareWeight = 1.0 / 32
	// badLuck is the chance below which a run of failures is no longer put down to bad events.
	badLuck = 0.001
	// lastFor is how long a pod is chosen last after a timeout, unless it answers a call.
	lastFor = time.Minute
)

// record says how a pod's recent calls went.
type record struct {
	successes uint64
	failing   float64 // moving average of the share of events that fail

	// A success resets these fields.
	failures int       // different events that have failed
	redials  int       // how often the pod has become unreachable
	timedOut time.Time // when a call last timed out
}

// learn updates a pod's record after a call, and returns the result to report to the balancer.
func (g *Group) learn(c *call, h egress.Health) balance.Result {
	switch m := c.member; {
	case h == egress.HealthUnknown, m.gone:
	case h == egress.Healthy:
		m.record = record{successes: m.successes + 1, failing: max(0, m.failing-shareWeight*max(m.failing, badLuck))}
		g.failed.remove(c.id)
		return balance.Succeeded
	case m.Probe != nil && (h == egress.Unreachable || h == egress.HungUp):
		m.Probe.Lost()
	case h == egress.Unreachable:
		g.redial(m)
	case g.blame(c, h):
		return balance.Failed
	}
	return balance.Abandoned
}

// blame records a failed call, and reports whether the failure counts towards ejecting the pod.
func (g *Group) blame(c *call, h egress.Health) bool {
	m := c.member
	if h == egress.TimedOut {
		m.timedOut = time.Now()
	}
	switch e, again := g.remember(c.id, m); {
	case h == egress.Overloaded && again:
		return false
	case h == egress.Overloaded:
	case e.counted:
		if m.failures == 0 {
			g.excuse(e)
		}
		return false
	default:
		e.counted, e.blamed, e.successes = true, m, m.successes
		m.failing += shareWeight * (1 - m.failing)
	}
	m.failures++
	if h == egress.TimedOut && c.afterTimeout && slices.ContainsFunc(g.listed, (*member).healthy) {
		g.set.Eject(m.ID) // the pod is stuck, and each further trial would cost an event its whole timeout
	}
	if !g.doesWorse(m) {
		return false
	}
	g.rest(m)
	return h != egress.Overloaded
}

// excuse takes back the blame for an event that has failed at a healthy pod too.
func (g *Group) excuse(e *failedEvent) {
	if m := e.blamed; m != nil && m.successes == e.successes {
		if m.failures--; m.failures == 0 {
			g.set.Readmit(m.ID)
		}
	}
	e.blamed = nil
}

func (m *member) healthy() bool { return m.failures == 0 && m.reachable() }

// doesWorse reports whether m has failed more events in a row than the share of failures at the healthy pods explains.
func (g *Group) doesWorse(m *member) bool {
	var failing, healthy float64
	for _, other := range g.listed {
		if other.healthy() {
			failing, healthy = failing+other.failing, healthy+1
		}
	}
	return healthy > 0 && math.Pow(failing/healthy, float64(m.failures)) < badLuck
}

func (m *member) mayBeStuck() bool { return !m.timedOut.IsZero() && time.Since(m.timedOut) < lastFor }

// givesWay reports whether another pod should get the call, because m may still be working on a call that timed out. Such a pod gets one
// call at a time, and only if no other pod is idle.
func (g *Group) givesWay(m *member) bool {
	return m.mayBeStuck() && slices.ContainsFunc(g.listed, func(other *member) bool {
		return (m.calls > 0 || other.calls == 0) && !other.mayBeStuck() && !slices.Contains(g.picking.avoid, other) && g.leftOut(other) == ""
	})
}
