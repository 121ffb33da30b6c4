package channeltest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	conditions "github.com/sidestep-dev/sidestep/channel/filter/plain"
)

// Pods is a fake channel.Pods that models the contract that the engine relies on. It calls the steps of a World.
type Pods struct {
	World *World
	// Hold maps each pod's name to the UIDs of its steps.
	Hold map[string][]string
	// Trouble, if not nil, returns the fault to inject. It is called twice for step k of a run in a pod: before the call, and
	// after the answer.
	Trouble func(pod string, k int, answered bool) Trouble
	// Runs lists the runs that the engine has offered, as "pod:steps".
	Runs []string
}

type Trouble uint8

const (
	NoTrouble Trouble = iota
	PodDies           // the pod never answers
	PodBusy           // the step has no free slot
	TooLarge          // the event does not fit in the pod
	PodDown           // the step is unreachable
)

var ErrDied = errors.New("connection reset")

func (p *Pods) Run(ctx context.Context, r *channel.PodRun) channel.PodResult {
	pod, n := p.choose(r)
	if pod == "" || r.Order != nil && r.Order.Leads != nil && !r.Order.Leads() {
		return channel.PodResult{}
	}
	p.World.Mu.Lock()
	p.Runs = append(p.Runs, fmt.Sprint(pod, ":", n))
	p.World.Mu.Unlock()
	return p.run(ctx, r, pod, n)
}

// choose returns the pod that can run the most steps of the chain, and how many it can run.
func (p *Pods) choose(r *channel.PodRun) (pod string, most int) {
	least := 2 // running a single step in a pod gains nothing
	if r.Spilled != "" {
		least = 1
	}
	names := make([]string, 0, len(p.Hold))
	for name := range p.Hold {
		names = append(names, name)
	}
	slices.Sort(names)
	for _, name := range names {
		n := 0
		for n < min(r.Most, len(r.Chain.Steps)) && slices.Contains(p.Hold[name], r.Chain.Steps[n].UID) {
			n++
		}
		if n > 0 && len(r.Chain.Followers) > 0 {
			n = min(r.Most, 1+len(p.followers(name, r.Chain)))
		}
		if n >= least && n > most && name != r.Spilled {
			pod, most = name, n
		}
	}
	return pod, most
}

// followers returns the Triggers whose steps the pod may call directly after the chain's first step, bypassing the Broker.
func (p *Pods) followers(pod string, c *channel.Chain) (in []channel.Follower) {
	for _, f := range c.Followers {
		if f.Step != c.Steps[0] && slices.Contains(p.Hold[pod], f.Step.UID) {
			in = append(in, f)
		}
	}
	return in
}

// next returns the first Trigger's step in the pod whose filter matches e and that has not run yet, or nil.
func (p *Pods) next(r *channel.PodRun, pod string, ran []*channel.Subscription, e *event.Event) *channel.Subscription {
	for _, f := range p.followers(pod, r.Chain) {
		if conditions.All(f.If, e) && !slices.Contains(ran, f.Step) {
			return f.Step
		}
	}
	return nil
}

func (p *Pods) run(ctx context.Context, r *channel.PodRun, pod string, n int) channel.PodResult {
	res := channel.PodResult{Pod: pod}
	steps := r.Chain.Steps
	if len(r.Chain.Followers) > 0 {
		steps = slices.Clone(steps)
	}
	start, e := time.Now(), r.Event
	ask := func(k int, answered bool) Trouble {
		if p.Trouble == nil {
			return NoTrouble
		}
		return p.Trouble(pod, k, answered)
	}
	lost := channel.PodResult{Outcome: channel.PodLost, Pod: pod, Err: ErrDied}
	spill := func(k int, why channel.SpillReason) channel.PodResult {
		res.Outcome, res.Ran, res.Reason = channel.PodSpilled, k, why
		if len(r.Chain.Followers) > 0 {
			res.Order = steps
		}
		if k > 0 {
			res.Event = e
		}
		return res
	}
	for k := range n {
		switch t := ask(k, false); {
		case ctx.Err() != nil || t == PodDies:
			return lost
		case t != NoTrouble && k == 0:
			return channel.PodResult{}
		// Simulations never inject PodDown. To cover it anyway, treat about half of the PodBusy faults as PodDown.
		case t == PodDown, t == PodBusy && r.Event.ID[0]%2 == 0:
			return spill(k, channel.Away)
		case t == PodBusy:
			return spill(k, channel.Overloaded)
		case t == TooLarge:
			return spill(k, channel.TooLarge)
		case k > 0 && time.Since(start)-res.Moved >= r.Budget,
			k > 0 && r.Order != nil && (e.Get("partitionkey") != r.Key || r.Order.Within > 0 && time.Since(start) >= r.Order.Within):
			return spill(k, channel.Checkpoint)
		}
		s, began := steps[k], time.Now()
		got := p.World.Send(ctx, &egress.Request{Target: s.Subscriber, Event: e}, s.Policy.Format, s.Policy.Timeout)
		if ctx.Err() != nil || ask(k, true) == PodDies {
			return lost
		}
		res.Took = append(res.Took, time.Since(began))
		res.Moved += got.Moved
		if got.Err != nil {
			res.Seen = got
			return spill(k, reasonOf(got))
		}
		res.Entered = e
		if got.Reply != nil {
			got.Reply = got.Reply.Inherit(e, r.Carry)
		}
		if e = got.Reply; e == nil {
			done := channel.PodResult{Outcome: channel.PodCompleted, Pod: pod, Ran: k + 1, Took: res.Took, Moved: res.Moved}
			if len(r.Chain.Followers) > 0 {
				done.Order = steps
			}
			return done
		}
		if len(r.Chain.Followers) > 0 && k+1 < n {
			next := p.next(r, pod, steps, e)
			if next == nil {
				n = k + 1
				break
			}
			steps = append(steps, next)
		}
	}
	res.Outcome, res.Ran, res.Event = channel.PodCompleted, n, e
	if len(r.Chain.Followers) > 0 {
		res.Order = steps
		return res
	}
	if last := steps[n-1]; last.DeadLetter == nil || last.Reply == nil || last.Reply.Channel != "" {
		res.Entered = nil
	}
	return res
}

func reasonOf(r egress.Result) channel.SpillReason {
	switch {
	case r.Status != 0:
		return channel.Failed
	case errors.Is(r.Err, context.DeadlineExceeded):
		return channel.TimedOut
	default:
		return channel.Refused
	}
}
