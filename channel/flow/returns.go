package flow

import (
	"cmp"
	"net/url"
	"strconv"
	"strings"

	"github.com/sidestep-dev/sidestep/channel/event"
)

// Return is where an event goes on when the flow that it is in has ended: that flow is a step of another one.
type Return struct {
	// UID identifies the outer step, and Steps are the steps that its flow had.
	UID   string
	Steps Steps
	// Namespace, Flow and Number find the step if an edit has removed its subscription. Older releases store none of them.
	Namespace, Flow string
	Number          int
	// Scope is that of the Run before the call, and Call tells the call from all others. Both are "" if an older release has made it.
	Scope, Call string
	// Way is that of the Run before the call. Older releases do not store it.
	Way Way
	// Carried are the attributes that the outer flow carries. The inner flow need not.
	Carried []event.Attribute
}

// Returns are a stack, the innermost last. Each is written as the query of a URL, with spaces between them.
type Returns string

// MaxReturns limits how deeply flows may be nested, and so ends a flow that calls itself.
const MaxReturns = 8

// Depth returns how many Returns there are.
func (all Returns) Depth() int { return len(strings.Fields(string(all))) }

// Push returns all with one more Return.
func (all Returns) Push(r Return) Returns {
	// No attribute has a capital letter in its name.
	values := url.Values{"UID": {r.UID}, "Steps": {string(r.Steps)}}
	// As further values: older releases take any other name for an attribute.
	values["UID"] = append(values["UID"], r.Namespace, r.Flow, strconv.Itoa(r.Number), r.Scope, r.Call, string(r.Way.appendTo(nil)))
	for _, a := range r.Carried {
		values.Set(a.Name, a.Value)
	}
	return Returns(strings.TrimSpace(string(all) + " " + values.Encode()))
}

// Pop returns the innermost Return, and the others.
func (all Returns) Pop() (Return, Returns) {
	i := strings.LastIndexByte(string(all), ' ')
	values, _ := url.ParseQuery(string(all[i+1:])) // Push has made it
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

// Return returns the innermost Return, and the Context of the event back in that outer flow.
func (c Context) Return() (Return, Context) {
	to, rest := c.Returns.Pop()
	c.Returns, c.Run.Scope, c.Run.Round = rest, cmp.Or(to.Scope, c.Run.Scope), 0
	c.Run.Way, c.Returning = to.Way, false
	return to, c
}

// StepOf returns the subscription from which the event of a Return goes on, and the Steps by which Step.StepFor finds the outer
// step from there. It is nil if the outer flow is gone, or a branch has left its Parallel.
func (v *View) StepOf(r Return) (*Step, Steps) {
	if s := v.steps[r.UID]; s != nil {
		return s, r.Steps
	}
	switch now := v.rows[rowKey{namespace: r.Namespace, flow: r.Flow}]; {
	case now == nil:
	case r.Steps == "" && r.Number < len(now.steps): // the flow was draining at the call, and is back with new UIDs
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

// InnerSteps returns the UIDs of the other steps to which the chosen steps hand their events, in the flows that they call.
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
	// Events may still be in a flow that only a former version calls.
	for _, c := range v.byName {
		if len(called) > 0 && called[StepsAt(c.log)] {
			follow(c)
		}
	}
	return inner
}

// ReturnsTo reports whether an event with some Returns is in an inner flow of a chosen step.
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
