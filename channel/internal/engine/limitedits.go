package engine

import (
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/flow"
)

// followLimits gives the Sender the new table's limits for each service. Otherwise queued requests would keep the old limits.
func (eng *Engine) followLimits(former, v *flow.View) {
	client, ours := eng.Sender.(*egress.Client)
	if !ours {
		return
	}
	// Steps that call the same service may set different limits. Prefer a limit to none, and a current step's to a removed step's.
	targets := map[egress.Origin]*egress.Target{}
	for s := range v.Steps() {
		wasLimited := false
		if was := former.Step(s.UID); was != nil {
			eachTarget(was, func(t egress.Target) { wasLimited = wasLimited || t.Limited() })
		}
		eachTarget(s, func(t egress.Target) {
			if !t.Limited() && !wasLimited {
				return
			}
			if o := t.Origin(); targets[o] == nil || !targets[o].Limited() || t.Limited() && !s.Removed() {
				targets[o] = new(t)
			}
		})
	}
	for _, t := range targets {
		client.SetLimits(t)
	}
}

func eachTarget(s *flow.Step, visit func(egress.Target)) {
	if s.Subscriber != nil {
		visit(*s.Subscriber)
	}
	if s.Shadow != nil {
		visit(s.Shadow.Target)
	}
	if s.Workflow != nil {
		for _, to := range s.Workflow.Targets {
			visit(to.Target)
		}
	}
}
