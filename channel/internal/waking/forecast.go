package waking

import (
	"slices"
	"time"

	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/workflow"
)

const (
	// A forecast stops after maxNodes graph nodes, so it ends even if a flow calls itself. Within one flow or list of workflow tasks, it
	// looks at most maxInRow nodes ahead.
	maxNodes, maxInRow = 1024, 128
	// memory is roughly how many recent events are used to estimate where an event goes after a node.
	memory = 200
)

// habits holds a node's statistics: how long its calls took, and where events went next. Waker.mu guards it.
type habits struct {
	took    samples
	choices map[int]float64
	total   float64
	settled time.Time // when a forecast from this node last left no server to be woken later
}

// The two outcomes that are counted for a step's calls. goesOn: the event continued to the next step at once. staysBehind: it did not,
// because the answer was delayed or missing.
const (
	goesOn = iota
	staysBehind
)

func (h *habits) chose(choice int) {
	if h.choices == nil {
		h.choices = map[int]float64{}
	}
	h.choices[choice]++
	if h.total++; h.total > memory {
		h.total /= 2
		for i := range h.choices {
			h.choices[i] /= 2
		}
	}
}

// odds estimates how likely an event is to take the given path out of a node. Adding 1 makes it optimistic: with no data the result is 1,
// and it takes 20 events that go elsewhere to fall below MinWakeShare.
func (h *habits) odds(choice int) float64 { return (h.choices[choice] + 1) / (h.total + 1) }

// arrival is when an event is expected at a node, and how likely it is to get there.
type arrival struct {
	in    time.Duration
	share float64
}

// or merges two predictions for a node that can be reached by two paths. It adds up their probabilities, and takes the earlier time unless
// that path is rarely used.
func (a arrival) or(b arrival) arrival {
	if a.share < flow.MinWakeShare && b.share > a.share || b.share >= flow.MinWakeShare && b.in < a.in {
		a.in = b.in
	}
	return arrival{a.in, min(a.share+b.share, 1)}
}

// phase says whether an event is before, in or past a node.
type phase int

const (
	before phase = iota
	during
	after
)

// forecast predicts which scale-to-zero servers an event will call, and when. Waker.mu must be held.
type forecast struct {
	view  *flow.View
	now   time.Time
	left  int                   // how many more nodes may be visited
	calls map[*sleeper]expected // the next expected call to each server; nil while only durations are estimated
}

type expected struct {
	*node
	in time.Duration
}

// from predicts which servers an event at node n will call, and when. It follows the event to the end of its flow, and on through any outer
// flows that called this one.
func (f *forecast) from(g *graph, n *node, p phase, in time.Duration, returns flow.Returns) {
	for at := (arrival{in, 1}); ; p = after {
		if at, _ = f.walk(n, p, at); at.share < flow.MinWakeShare {
			return
		}
		if n.outer != nil {
			at, n = f.leave(n, at), n.outer
			continue
		}
		if returns == "" {
			return
		}
		var to flow.Return
		to, returns = returns.Pop()
		caller := g.nodes[key{uid: to.UID}]
		if caller == nil || caller.step.Channel.Namespace != n.step.Channel.Namespace || !caller.step.Unedited(to.Steps, to.Way) {
			return
		}
		n = caller
	}
}

// leave predicts when the event exits the loop or fork around n, given when n's own branch ends.
func (f *forecast) leave(n *node, at arrival) arrival {
	switch outer := n.outer; {
	case outer.repeats:
		at.share *= outer.odds(workflow.LoopBegins)
	case outer.joins:
		calls := f.calls
		f.calls = nil
		// A fork ends when its slowest branch does. If n's branch takes 2s and the slowest takes 5s, add 3s. Add nothing if the duration of
		// n's branch is unpredictable.
		if own, held := f.walk(outer.inner[n.branch], before, arrival{share: 1}); held == 0 {
			all, _ := f.inside(outer, arrival{share: 1})
			at = arrival{at.in + max(all.in-own.in, 0), at.share * all.share}
		}
		f.calls = calls
	}
	return at
}

// walk follows an event from the given node to the end of its flow or task list. It also returns the fraction of events that wait
// for an unknown time on the way.
func (f *forecast) walk(first *node, p phase, start arrival) (end arrival, held float64) {
	arrivals := map[*node]arrival{first: start}
	for _, n := range f.inOrder(first) {
		at := arrivals[n]
		if at.share < flow.MinWakeShare {
			continue
		}
		if p != after {
			var here float64
			at, here = f.pass(n, p, at)
			held += here
		}
		p = before
		for i, next := range n.next {
			on := at
			if n.chooses {
				on.share *= n.odds(i)
			}
			arrivals[next] = arrivals[next].or(on)
		}
	}
	return arrivals[nil], min(held, start.share)
}

// inOrder returns the nodes reachable from the given node, in topological order, ignoring the edges that close a cycle.
func (f *forecast) inOrder(first *node) (order []*node) {
	seen := map[*node]bool{nil: true}
	var visit func(*node)
	visit = func(n *node) {
		if seen[n] || f.left == 0 || len(seen) > maxInRow {
			return
		}
		seen[n], f.left = true, f.left-1
		for _, next := range n.next {
			visit(next)
		}
		order = append(order, n)
	}
	visit(first)
	slices.Reverse(order)
	return order
}

// pass predicts when an event leaves n. It also returns the fraction of events that stay at n for an unknown time.
func (f *forecast) pass(n *node, p phase, at arrival) (_ arrival, held float64) {
	// Look up the step in the current table, because the engine may have paused it since the graph was built.
	if s := f.view.Step(n.step.UID); p == before && (n.queued || !n.joins && (s == nil || s.Paused || s.Full() != nil)) {
		return arrival{}, at.share
	}
	if s := n.sleeper; s != nil {
		if known, is := f.calls[s]; p == before && f.calls != nil && (!is || at.in < known.in) {
			f.calls[s] = expected{n, at.in}
		}
		at.in = max(at.in, s.readyIn(f.now))
	}
	if len(n.inner) > 0 {
		at, held = f.inside(n, at)
	} else if at.in += n.wait + n.took.least(); !n.chooses && !n.open {
		at.share *= n.odds(goesOn)
	}
	if n.open {
		return arrival{}, held + at.share
	}
	return at, held
}

// inside predicts when the flows or task lists nested in n end. It also returns the fraction of events that stay in them for an unknown
// time.
func (f *forecast) inside(n *node, at arrival) (first arrival, held float64) {
	last := at.in
	for _, inner := range n.inner {
		end, stuck := f.walk(inner, before, at)
		first, last, held = first.or(end), max(last, end.in), max(held, stuck)
	}
	switch {
	case n.detached:
		return at, 0
	case n.joins: // a join does not wait for a branch that was filtered out
		return arrival{last, at.share - held}, held
	}
	first.share = min(first.share, at.share)
	return first, min(held, at.share-first.share)
}
