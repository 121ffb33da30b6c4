package colocate

import (
	"cmp"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/colocate/balance"
	"github.com/sidestep-dev/sidestep/colocate/wire"
)

// judge decides which of a step's pods are to blame for failures. The step's egress.Replicas implement it, so chains and direct calls
// follow one rule and learn from each other. An id is that of egress.Chooser.
type judge interface {
	AppendAvoided(pods []string, id string) []string
	BeginChain(pod string) (end func(id string, h egress.Health))
}

// judgeOf returns nil unless the step is known to have several pods.
func (p *Pods) judgeOf(c *call) (j judge) {
	if client, ok := p.sender.(*egress.Client); ok && client.Replicas != nil {
		if pods := client.Replicas(c.origin, false); pods != nil && pods.Len() > 1 {
			j, _ = pods.(judge)
		}
	}
	return j
}

// excludeBlamed excludes the pods that a direct call of any step of the chain would avoid.
func (a *attempt) excludeBlamed() {
	for i := range a.n {
		c, id := &a.steps.calls[i], ""
		if j := a.pods.judgeOf(c); j != nil {
			if i == 0 { // a retry begins at the step that failed
				id = cmp.Or(c.key.Key(a.run.Scope), a.run.Event.ID)
			}
			a.exclude = j.AppendAvoided(a.exclude, id)
		}
	}
}

// beginCalls tells each step's judge of the chosen pod. Call endCalls afterwards.
func (a *attempt) beginCalls() {
	for i := range a.n {
		if j := a.pods.judgeOf(&a.steps.calls[i]); j != nil {
			a.ends[i] = j.BeginChain(a.pod.ID)
		}
	}
}

// endCalls ends the calls that reportCalls has not ended, without blame.
func (a *attempt) endCalls() {
	for i, end := range a.ends[:a.n] {
		if a.ends[i] = nil; end != nil {
			end("", egress.HealthUnknown)
		}
	}
}

// reportCalls tells each step's judge how its call went. It returns what a step's hang-up should count as for the chain's own set of pods.
func (a *attempt) reportCalls(got *egress.Result) (hangUp balance.Result) {
	o, scope, hangUp := &a.outcome, a.run.Scope, balance.Failed
	called := len(o.Ran)
	switch {
	case o.Kind == wire.Busy, o.Reason == wire.NotMine:
		return hangUp
	case o.Kind == wire.Spilled && o.Reason.Attempted():
		called++
	}
	for n := range called {
		i := n
		if a.plan.chooses {
			i = int(o.Order[n])
		}
		key := a.steps.calls[i].key
		if end := a.ends[i]; end != nil {
			input, h := a.run.Event, egress.Healthy
			if n == len(o.Ran) {
				input, h, hangUp = cmp.Or(got.Reply, input), egress.HealthOf(o.Result()), balance.Abandoned
				if o.Reason == wire.Timeout {
					h = egress.TimedOut
				}
			}
			a.ends[i] = nil
			end(cmp.Or(key.Key(scope), input.ID), h)
		}
		scope = key.After(scope)
	}
	return hangUp
}
