package workflow

import (
	"cmp"
	"slices"
	"time"
)

// Stage is a node of a workflow's control flow graph, from which a run's next calls can be predicted.
type Stage struct {
	StageID
	// Target is the target or flow that the stage calls. Origin is the scheme and host of a "call: http", if they are fixed.
	Target, Origin string
	// Wait is how long the stage sleeps, if that is fixed. Open means that its duration cannot be predicted. Limited means that a rate or
	// concurrency limit may delay it.
	Wait          time.Duration
	Open, Limited bool
	// Inner holds the first stage of each nested task list. The lists run concurrently. This stage waits for all of them by default, for
	// only one if Compete is set, and for none if Detached is set. Repeats is set if this stage is a loop.
	Inner                      []*Stage
	Compete, Detached, Repeats bool
	// Next holds the stages that may follow. A run continues with exactly one of them. A nil entry means the end of the task list.
	Next []*Stage
	// Outer is the enclosing stage. Branch is the index in Outer.Inner of the task list that contains this stage. Tasks in a catch have the
	// same Branch as the tasks in its try.
	Outer  *Stage
	Branch int
}

// StageID identifies a task, or its "if". A task inside a reusable function has a different Path for each call of that function.
type StageID struct {
	Path, Pointer string
	If            bool
}

// These are the choices that the callback Run.Chose reports for a loop. For other stages, the choice is an index into Stage.Next.
const (
	LoopBegins = iota
	LoopRepeats
)

// maxStages limits the size of the control flow graph, which can be large because every function call is inlined.
const maxStages = 4096

// Stage returns the stage that makes the call.
func (e *Effect) Stage() StageID { return StageID{Path: e.Task, Pointer: e.pointer} }

func (at *activation) chose(choice int, atIf bool) {
	if at.Chose != nil {
		at.Chose(StageID{at.scope.task, at.task.pointer, atIf}, choice)
	}
}

// Stages returns the control flow graph, beginning with its root. No edge leads into a catch, because failures are not expected.
func (p *Program) Stages() []*Stage {
	var all stages
	all.addList(list{p.root}, nil, 0)
	return all
}

type stages []*Stage

// addList adds the stages of tasks, and returns the first one.
func (all *stages) addList(tasks list, outer *Stage, branch int) *Stage {
	if len(*all) > maxStages {
		return nil
	}
	first := make([]*Stage, len(tasks)+1)
	for i, t := range tasks {
		first[i] = &Stage{StageID: StageID{Path: t.path, Pointer: t.pointer}, Outer: outer, Branch: branch}
		if t.path == "" && outer != nil {
			first[i].Path = outer.Path
		}
	}
	*all = append(*all, first[:len(tasks)]...)
	for i, t := range tasks {
		s := first[i]
		if t.when != nil {
			s = new(*s)
			first[i].If, first[i].Next, *all = true, []*Stage{s, first[i+1]}, append(*all, s)
		}
		choice, _ := t.body.(switchTask)
		for _, one := range append(slices.Clone(choice.cases), switchCase{}) {
			var next *Stage
			switch then := cmp.Or(one.then, t.then, thenContinue); {
			case then == thenContinue:
				next = first[i+1]
			case then == thenEnd && outer != (*all)[0]:
				next = &Stage{Open: true} // add a dead end, because "then: end" also skips the rest of the enclosing lists
				*all = append(*all, next)
			case then != thenEnd && then != thenExit:
				next = first[slices.IndexFunc(tasks, func(t *task) bool { return t.name == string(then) })]
			}
			if s.Next = append(s.Next, next); one.when == nil {
				break
			}
		}
		all.addBody(s, t)
	}
	return first[0]
}

func (all *stages) addBody(s *Stage, t *task) {
	var inner []list
	switch b := t.body.(type) {
	case setTask, switchTask:
	case doTask:
		inner = []list{b.tasks}
	case functionCall:
		inner = []list{b.function}
	case forTask:
		inner, s.Repeats = []list{b.tasks}, true
	case forkTask:
		inner, s.Compete = b.branches, b.compete
	case tryTask:
		inner = []list{b.tasks}
		all.addList(b.handlers, s, 0)
	case waitTask:
		s.Wait, s.Open = b.length.fixed, b.length.computed != nil
	case effectBody:
		s.Open, s.Limited = t.answersWithin > 0, t.limit != nil
		switch call := b.task.(type) {
		case eventTask:
			s.Target, s.Detached = call.target, call.detached
		case httpCall:
			s.Origin = call.endpoint.origin
		}
	default: // a "listen" or "raise" task
		s.Open = true
	}
	for branch, tasks := range inner {
		s.Inner = append(s.Inner, all.addList(tasks, s, branch))
	}
}
