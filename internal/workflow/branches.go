package workflow

import (
	"errors"
	"slices"
	"strconv"
	"strings"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/faults"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/values"
)

type forTask struct {
	in          template
	item, index string // names of the loop variables
	while       *expression
	tasks       list
	parallel    int // maximum concurrent iterations; if 0, they run in sequence and each gets the previous one's output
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
	defer c.branchesOf(n)()
	t.tasks = c.listWith(n.need("do"))
	return t
}

// branchesOf checks concurrent branches for tasks marked repeatable: "false". With "durability: start" these are an error: the run must be
// saved before and after such a task, which is impossible while other calls are in flight. Call branchesOf before compiling the branches,
// and call the returned function afterwards.
func (c *compiler) branchesOf(n node) (end func()) {
	before, waits := c.unrepeatable, c.waits
	return func() {
		c.program.waitsInBranches = c.program.waitsInBranches || c.waits > waits
		if c.unrepeatable == before {
			return
		}
		c.program.unrepeatableBranch = true
		if values.Object(c.root.get("document").get("metadata").get(ownPrefix + "channel").data)["durability"] == "start" {
			n.problem("has a task with %s: \"false\", which cannot run beside others with durability: start; move that task out, or leave durability out", repeatableKey)
		}
	}
}

// WaitsInBranches reports whether a fork or parallel loop has a task that listens, or whose answer may come through a link.
func (p *Program) WaitsInBranches() bool { return p.waitsInBranches }

// HasUnrepeatableBranch reports whether a Program.Text has a task marked repeatable: "false" inside a fork or parallel loop. The older
// release that uses storage format 4 cannot compile such a workflow.
func HasUnrepeatableBranch(text string) bool {
	if !strings.Contains(text, repeatableKey) {
		return false
	}
	p, err := Compile(text)
	return err == nil && p.unrepeatableBranch
}

func (t forTask) resume(at *activation) (*value, error) {
	f := at.frame
	if f.Items == nil {
		in, err := at.transform(t.in, f.Input, f.Input)
		if err != nil {
			return nil, err
		}
		if _, isList := in.data.([]any); !isList {
			return nil, faults.ExpressionError("for.in is %s, want a list", values.KindOf(in.data))
		}
		f.Items = in
		at.chose(LoopBegins, false)
	}
	rounds := len(values.Items(f.Items.data))
	if t.parallel > 0 {
		return t.resumeAtOnce(at, rounds)
	}
	for round := f.only(f.Input); ; {
		if round.Round == rounds {
			return round.Raw, nil
		}
		inRound := *at
		inRound.scope = t.scopeOf(at, round)
		if f.Next == round.Round { // check "while" once per iteration, and not again when the iteration resumes
			if goOn, err := inRound.holds(t.while, round.Raw, true); err != nil || !goOn {
				return round.Raw, err
			}
			f.Next++
		}
		output, err := at.runList(t.tasks, round, inRound.scope)
		if err != nil || round.Exited {
			return output, t.blame(at, round, err)
		}
		*round = frame{Round: round.Round + 1, Raw: output}
		at.chose(LoopRepeats, false)
	}
}

// loopItem refers to a loop's current item by index. Run.tidy may replace the list with a copy to free memory, and a direct
// reference to the item would keep the old data alive.
type loopItem struct {
	list *value
	at   int
}

func (t forTask) scopeOf(at *activation, round *frame) scope {
	s := at.scope.with(t.item, loopItem{at.frame.Items, round.Round}).with(t.index, round.Round)
	s.round = strings.TrimPrefix(s.round+"/"+at.task.name+"["+strconv.Itoa(round.Round)+"]", "/")
	return s
}

// blame names the iteration and its item in a fault, unless an inner loop has done so. It returns err.
func (t forTask) blame(at *activation, round *frame, err error) error {
	if fault, is := errors.AsType[*Error](err); is && fault.Round == "" {
		const maxEncoded = 64 << 10 // encoding is not metered, and a catch may get here again and again
		item := values.Items(at.frame.Items.data)[round.Round]
		fault.Round, fault.Item = t.scopeOf(at, round).round, "(too large to show)"
		if e := values.Measure(item, maxEncoded); e.Size() <= maxEncoded && !e.Unfit {
			fault.Item = faults.Clip(string(values.Encode(item)))
		}
	}
	return err
}

// resumeAtOnce runs the iterations in parallel, each with the loop's input, and returns their outputs in item order.
func (t forTask) resumeAtOnce(at *activation, rounds int) (*value, error) {
	f := at.frame
	if f.Outputs == nil {
		f.Outputs = emptyList(rounds)
		at.enter(f.Outputs.memory)
	}
	for i := 0; ; {
		if i == len(f.Children) {
			if i >= t.parallel || f.Next == rounds || at.Draining {
				break
			}
			f.Children = append(f.Children, &frame{Round: f.Next, Raw: f.Input})
			f.Next++
		}
		round := f.Children[i]
		switch output, err := at.runList(t.tasks, round, t.scopeOf(at, round)); {
		case errors.Is(err, errWaiting):
			i++
		case err != nil:
			return nil, t.blame(at, round, err)
		default:
			f.Children = slices.Delete(f.Children, i, i+1)
			at.chose(LoopRepeats, false)
			if err := at.collect(f.Outputs, round.Round, output); err != nil {
				return nil, err
			}
		}
	}
	if len(f.Children) > 0 || f.Next < rounds {
		return nil, errWaiting
	}
	return at.hold(f.Outputs.data, nil, "the output of the loop")
}

type forkTask struct {
	branches []list // each list holds exactly one task
	compete  bool
}

func (c *compiler) forkTask(n node) (t forkTask) {
	defer c.branchesOf(n)()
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
	waits := false
	for i, branch := range f.Children {
		if _, err := at.runList(t.branches[i], branch, at.scope); errors.Is(err, errWaiting) {
			waits = true
		} else if err != nil {
			return nil, err
		}
	}
	if waits {
		return nil, errWaiting
	}
	outputs := make([]any, len(f.Children))
	for i, branch := range f.Children {
		outputs[i] = branch.Raw.data
	}
	return at.hold(outputs, nil, "the output of the fork")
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
		if fault := faults.Catchable(err); fault != nil && hasRival {
			if at.Lost != nil {
				at.Lost(fault.Task, fault)
			}
			*branch = frame{Round: i, Raw: at.frame.Input, Lost: true}
		} else if !errors.Is(err, errWaiting) {
			return output, err
		}
	}
	return nil, errWaiting
}
