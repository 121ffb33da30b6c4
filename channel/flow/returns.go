package flow

import (
	"cmp"
	"net/url"
	"strconv"
	"strings"

	"github.com/sidestep-dev/sidestep/channel/event"
)

// Return is the return address of a nested flow: where the event continues in the outer flow when the inner one ends.
type Return struct {
	// UID identifies the calling step. Steps is the outer flow's version at the time of the call.
	UID   string
	Steps Steps
	// Namespace, Flow and Number locate the calling step if UID no longer exists. Older releases do not store them.
	Namespace, Flow string
	Number          int
	// Scope saves the outer flow's Run.Scope, the basis of its idempotency keys. Call is a unique ID of this call to the nested flow.
	// Older releases store neither.
	Scope, Call string
	// Way saves which version of the outer flow the event follows (Run.Way). Older releases do not store it.
	Way Way
	// Carried saves the event attributes that the outer flow passes from step to step, because the inner flow might drop them.
	Carried []event.Attribute
}

// Returns is a stack of Return values, innermost last. It is encoded as URL query strings separated by spaces.
type Returns string

// MaxReturns limits the nesting depth of flows, which also stops a flow that calls itself.
const MaxReturns = 8

// Depth returns the size of the stack, which is the number of nested flow calls that the event is in.
func (all Returns) Depth() int { return len(strings.Fields(string(all))) }

// Push returns the stack with r added as the innermost Return.
func (all Returns) Push(r Return) Returns {
	// Capitalized keys cannot collide with attribute names, which are lower case.
	values := url.Values{"UID": {r.UID}, "Steps": {string(r.Steps)}}
	// Older releases treat any unknown key as an event attribute. So newer fields go under the existing "UID" key, as extra values.
	values["UID"] = append(values["UID"], r.Namespace, r.Flow, strconv.Itoa(r.Number), r.Scope, r.Call, string(r.Way.appendTo(nil)))
	for _, a := range r.Carried {
		values.Set(a.Name, a.Value)
	}
	return Returns(strings.TrimSpace(string(all) + " " + values.Encode()))
}

// Pop returns the innermost Return, and the others.
func (all Returns) Pop() (Return, Returns) {
	i := strings.LastIndexByte(string(all), ' ')
	values, _ := url.ParseQuery(string(all[i+1:])) // written by Push, so it parses
	r := Return{UID: values.Get("UID"), Steps: Steps(values.Get("Steps"))}
	if more := values["UID"]; len(more) >= 6 {
		r.Namespace, r.Flow, r.Scope, r.Call = more[1], more[2], more[4], more[5]
		r.Number, _ = strconv.Atoi(more[3])
		if len(more) > 6 {
			r.Way = parseWay(more[6])
		}
	}
	if r.Way.Began == "" {
		r.Way.Began = r.Steps
	}
	for name := range values {
		if name != "UID" && name != "Steps" {
			r.Carried = append(r.Carried, event.Attribute{Name: name, Value: values.Get(name)})
		}
	}
	return r, all[:max(i, 0)]
}

// Return leaves a nested flow. It pops the return address, and returns it with the Context for continuing in the outer flow.
func (c Context) Return() (Return, Context) {
	to, rest := c.Returns.Pop()
	c.Returns, c.Run.Scope, c.Run.Round = rest, cmp.Or(to.Scope, c.Run.Scope), 0
	c.Run.Way, c.Returning = to.Way, false
	return to, c
}

// StepOf returns the step that called a nested flow, or nil if its flow or branch was removed. An edit may have moved the step since the
// call. To find where it is now, call StepFor on the returned step, with the returned flow version.
func (v *View) StepOf(r Return) (*Step, Steps) {
	now := v.rows[rowKey{namespace: r.Namespace, flow: r.Flow}]
	// After a deleted flow is recreated on Kubernetes, the channels that held its events keep the old UIDs for a while. Such a step is
	// outside the flow: it would skip the flow's join, and miss its edits.
	if s := v.steps[r.UID]; s != nil && (s.Part.Flow != "" || now == nil || !now.complete) {
		return s, r.Steps
	}
	// Only r.Steps tells whether a filter or a branch has made the call: filters and branches have different address hashes.
	if filters := v.rows[rowKey{r.Namespace, r.Flow, true}]; r.Number < r.Steps.Len() && filters.hadAny(r.Steps) {
		return filters.filterOf(r)
	}
	switch {
	case now == nil:
	case r.Steps == "" && r.Number < len(now.steps): // the outer flow was deleted and recreated with new UIDs, so match by number
		if s := now.steps[r.Number]; s != nil && s.Kind == CallsFlow {
			return s, now.sums
		}
	case r.Number < r.Steps.Len():
		lost := &Step{Subscription: &Subscription{Part: Part{Number: r.Number, Parallel: now.parallel}}, row: now}
		if home, steps, _ := lost.Home(r.Steps, r.Way); home != lost {
			return home, steps
		}
	}
	return nil, ""
}

// filterOf is StepOf for a filter whose subscription is gone. If its branch is gone too, the first filter stands in, with a version that
// has an unknown filter in its place. StepFor then reports the removal, and the branch is left out as for any other filter.
func (r *row) filterOf(to Return) (*Step, Steps) {
	if !r.complete || r.sums == "" {
		return nil, ""
	}
	if f := r.fates(to.Steps, r.sums)[to.Number]; f.isOne() {
		return r.steps[f.now[0]], r.sums
	}
	return r.steps[0], StepsAt("") + r.sums
}

// InnerSteps returns the UIDs of the steps in all flows that the chosen steps call. The chosen steps themselves are excluded.
func (v *View) InnerSteps(chooses func(*Step) bool) map[string]bool {
	inner := make(map[string]bool)
	var follow func(*Channel)
	follow = func(c *Channel) {
		if c == nil || c.Broker {
			return
		}
		for _, sub := range c.Subscriptions {
			if s := v.Step(sub.UID); !inner[s.UID] && !chooses(s) {
				inner[s.UID] = true
				follow(v.ByLog(s.Calls))
				follow(s.ReplyChannel)
			}
		}
	}
	edited, called := make(map[*row]bool), make(map[Steps]bool)
	for s := range v.Steps() {
		if s.Kind == CallsFlow && chooses(s) {
			follow(v.ByLog(s.Calls))
		}
		if past := s.row.versions(); len(past) > 1 && !edited[s.row] && chooses(s) {
			edited[s.row] = true
			for _, version := range past {
				for n := range version.Steps.Len() {
					called[version.Steps.at(n)] = true
				}
			}
		}
	}
	// An edit may have removed the call to a nested flow while events are still inside that flow. Include its steps too.
	for _, c := range v.byName {
		if len(called) > 0 && called[StepsAt(c.log)] {
			follow(c)
		}
	}
	return inner
}

// ReturnsTo reports whether an event's stack of nested flow calls includes a calling step that matches the predicate.
func (v *View) ReturnsTo(returns Returns, chooses func(*Step) bool) bool {
	for returns != "" {
		var to Return
		to, returns = returns.Pop()
		if outer, _ := v.StepOf(to); outer != nil && chooses(outer) {
			return true
		}
	}
	return false
}
