package workflow

import (
	"bytes"
	"fmt"
	"reflect"
	"slices"
)

// MoveTo has a run that has faulted go on by another definition. Its tasks are found there by their names, and the names of the tasks
// around them. A task that was changed begins anew, unless it has a result or tasks within it are under way. After an error the
// Run is of no more use.
func (r *Run) MoveTo(p *Program) error {
	if p.Text == r.program.Text {
		return nil
	}
	if err := moveTask(r.state.Root, r.program.root, p.root, ""); err != nil {
		return err
	}
	r.program = p
	return nil
}

// moveList moves a frame from one list to another. path has the names of the tasks around them.
func moveList(f *frame, from, to list, path string) error {
	switch {
	case f.At >= len(from):
		f.At = len(to)
		return nil
	case f.At == 0 && f.Started == 0: // the list has not begun
		return nil
	}
	was := from[f.At]
	path += "/" + was.name
	if f.At = slices.IndexFunc(to, func(t *task) bool { return t.name == was.name }); f.At < 0 {
		return taskGone(path)
	}
	return moveTask(f, was, to[f.At], path)
}

func taskGone(path string) error {
	return fmt.Errorf("the newest definition has no task %s, at which the run stands: give a task there that name, or redrive without --newest", path[1:])
}

func moveTask(f *frame, from, to *task, path string) error {
	sameKind := kindOfTask(from) == kindOfTask(to)
	if !reflect.DeepEqual(object(from.definition)["listen"], object(to.definition)["listen"]) {
		f.Items, f.Outputs = nil, nil // they belong to the former filters
	}
	if f.Children == nil && f.Items == nil && f.Result == nil {
		if sameKind && bytes.Equal(encode(from.definition), encode(to.definition)) {
			f.Arguments, f.effect = nil, nil // they may come of an entry of "use", which may have changed
		} else {
			*f = frame{Round: f.Round, Lap: f.Lap, At: f.At, Raw: f.Raw, Asked: f.Asked, Unsure: f.Unsure}
		}
		return nil
	}
	otherKind := func() error {
		return fmt.Errorf("the run stands within the task %s, which is of another kind in the newest definition: keep its kind, or redrive without --newest", path[1:])
	}
	if !sameKind {
		return otherKind()
	}
	if was, isFork := from.body.(forkTask); isFork {
		return moveBranches(f, was, to.body.(forkTask), path)
	}
	for _, child := range f.Children {
		if tasksWithin(from, f) == nil && f.Caught == nil {
			return otherKind()
		}
		if err := moveList(child, tasksWithin(from, f), tasksWithin(to, f), path); err != nil {
			return err
		}
	}
	return nil
}

// taskKind is the same for tasks whose frames mean the same.
type taskKind struct {
	body, effect reflect.Type
	parallel     bool
}

func kindOfTask(t *task) taskKind {
	k := taskKind{body: reflect.TypeOf(t.body)}
	switch b := t.body.(type) {
	case effectBody:
		k.effect = reflect.TypeOf(b.task)
	case forTask:
		k.parallel = b.parallel > 0
	}
	return k
}

// tasksWithin returns the list in which the children of a task's frame are.
func tasksWithin(t *task, f *frame) list {
	switch b := t.body.(type) {
	case doTask:
		return b.tasks
	case forTask:
		return b.tasks
	case functionCall:
		return b.function
	case tryTask:
		if f.Caught != nil {
			return b.handlers
		}
		return b.tasks
	}
	return nil
}

// moveBranches puts the frames of a fork into the new order. Each keeps its Round, and so the keys of its effects.
func moveBranches(f *frame, from, to forkTask, path string) error {
	moved := make([]*frame, len(to.branches))
	for i, branch := range f.Children {
		name := from.branches[i][0].name
		at := slices.IndexFunc(to.branches, func(l list) bool { return l[0].name == name })
		switch {
		case at < 0 && branch.Lost:
			continue
		case at < 0:
			return taskGone(path + "/" + name)
		}
		if err := moveList(branch, from.branches[i], to.branches[at], path); err != nil {
			return err
		}
		moved[at] = branch
	}
	for i := range moved {
		if moved[i] == nil {
			moved[i] = &frame{Round: i, Raw: f.Input}
		}
	}
	f.Children = moved
	return nil
}
