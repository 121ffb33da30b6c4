package workflow

import (
	"errors"
	"slices"
)

type forTask struct {
	in          template
	item, index string // the names of the variables
	while       *expression
	tasks       list
	parallel    int // rounds at a time; 0: each round gets the output of the one before
}

func (c *compiler) forTask(n node) (t forTask) {
	loop, parallel := n.get("for").only("each", "in", "at"), n.get("metadata").get(parallelKey)
	t.in = c.expressionOrTemplate(loop.need("in"))
	t.item, t.index = c.variable(loop.get("each"), "$item"), c.variable(loop.get("at"), "$index")
	defer c.declare(t.item, t.index)()
	if t.parallel = parallel.integer(1, MaxCalls); t.parallel == 0 {
		t.while, t.tasks = c.expression(n.get("while")), c.list(n.need("do"))
		return t
	}
	n.get("while").refuse("rounds that run at once have no order; filter the list in for.in")
	defer c.refuseUnrepeatable(n)()
	t.tasks = c.listWith(n.need("do"))
	return t
}

// refuseUnrepeatable reports the unrepeatable tasks that are compiled until the function that it returns is called.
// A run is stored around such a task, which it cannot be while other calls are under way.
func (c *compiler) refuseUnrepeatable(n node) (end func()) {
	before := c.unrepeatable
	return func() {
		if c.unrepeatable > before {
			n.problem("has a task with %s: \"false\", which cannot run beside others; move that task out", repeatableKey)
		}
	}
}

func (t forTask) resume(at *activation) (*value, error) {
	f := at.frame
	if f.Items == nil {
		in, err := at.evaluate(t.in, f.Input)
		if err != nil {
			return nil, err
		}
		if _, isList := in.data.([]any); !isList {
			return nil, expressionError("for.in is %s, want a list", kindOf(in.data))
		}
		f.Items = in
	}
	items, _ := f.Items.data.([]any)
	if t.parallel > 0 {
		return t.resumeAtOnce(at, items)
	}
	for round := f.only(f.Input); ; {
		if round.Round == len(items) {
			return round.Raw, nil
		}
		inRound := *at
		inRound.scope = t.scopeOf(at, items, round)
		if f.Next == round.Round { // it has not begun
			if goOn, err := inRound.holds(t.while, round.Raw, true); err != nil || !goOn {
				return round.Raw, err
			}
			f.Next++
		}
		output, err := at.runList(t.tasks, round, inRound.scope)
		if err != nil || round.Exited {
			return output, err
		}
		*round = frame{Round: round.Round + 1, Raw: output}
	}
}

func (t forTask) scopeOf(at *activation, items []any, round *frame) scope {
	return at.scope.with(t.item, items[round.Round]).with(t.index, round.Round)
}

// resumeAtOnce gives each round the loop's input, and returns their outputs in the order of the items.
func (t forTask) resumeAtOnce(at *activation, items []any) (*value, error) {
	f := at.frame
	if f.Outputs == nil {
		f.Outputs = emptyList(len(items))
	}
	outputs, _ := f.Outputs.data.([]any)
	for i := 0; ; {
		if i == len(f.Children) {
			if i == t.parallel || f.Next == len(items) || at.Draining {
				break
			}
			f.Children = append(f.Children, &frame{Round: f.Next, Raw: f.Input})
			f.Next++
		}
		round := f.Children[i]
		switch output, err := at.runList(t.tasks, round, t.scopeOf(at, items, round)); {
		case errors.Is(err, errWaiting):
			i++
		case err != nil:
			return nil, err
		default:
			outputs[round.Round], f.Children = output.data, slices.Delete(f.Children, i, i+1)
			if !f.Outputs.grow(output) {
				return nil, TooLarge("the output of the loop")
			}
		}
	}
	if len(f.Children) > 0 || f.Next < len(items) {
		return nil, errWaiting
	}
	return at.keep(outputs, "the output of the loop")
}

type forkTask struct {
	branches []list // of one task each
	compete  bool
}

func (c *compiler) forkTask(n node) (t forkTask) {
	defer c.refuseUnrepeatable(n)()
	t.compete = n.only("branches", "compete").get("compete").boolean()
	names, items := n.need("branches").namedItems()
	for i, item := range items {
		t.branches = append(t.branches, list{c.task(names[i], item, siblings{string(thenExit)})})
	}
	return t
}

func (t forkTask) resume(at *activation) (*value, error) {
	f := at.frame
	for i := len(f.Children); i < len(t.branches); i++ {
		f.Children = append(f.Children, &frame{Round: i, Raw: f.Input})
	}
	if t.compete {
		return t.firstSuccess(at)
	}
	outputs := make([]any, 0, len(t.branches))
	for i, branch := range f.Children {
		output, err := at.runList(t.branches[i], branch, at.scope)
		if err == nil {
			outputs = append(outputs, output.data)
		} else if !errors.Is(err, errWaiting) {
			return nil, err
		}
	}
	if len(outputs) < len(t.branches) {
		return nil, errWaiting
	}
	return at.keep(outputs, "the output of the fork")
}

// firstSuccess returns the output of the first branch that succeeds, or the error of the last one that fails.
func (t forkTask) firstSuccess(at *activation) (*value, error) {
	branches, competing := at.frame.Children, at.scope
	competing.competes = true
	for i, branch := range branches {
		if branch.Lost {
			continue
		}
		output, err := at.runList(t.branches[i], branch, competing)
		hasRival := slices.ContainsFunc(branches, func(other *frame) bool { return other != branch && !other.Lost })
		if catchable(err) != nil && hasRival {
			*branch = frame{Round: i, Raw: at.frame.Input, Lost: true}
		} else if !errors.Is(err, errWaiting) {
			return output, err
		}
	}
	return nil, errWaiting
}
