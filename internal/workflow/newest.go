package workflow

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"time"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/values"
)

// Move describes the migration of a run to another definition. It is a stored format.
type Move struct {
	// At is when the migration was requested. See Run.MovedAt.
	At time.Time `json:"at,omitzero"`
	// Renames maps old task names to new ones. Either name may be a task path.
	Renames map[string]string `json:"renames,omitempty"`
	// Waiting is true when migrating a waiting run, and false for a failed run. A waiting run keeps the deadlines of its sleeps, timeouts
	// and callbacks. If the new definition leaves a pending call unchanged, the same request is sent again.
	Waiting bool `json:"waiting,omitempty"`
}

// MoveTo migrates the run to the definition p. An old task matches a new one if it and its enclosing tasks have the same names. A changed
// task is restarted, unless it already has a result or its nested tasks are in progress.
//
// On error the run is unchanged. On success, discard the run's Effects: the next Advance returns new ones with the same keys.
func (r *Run) MoveTo(p *Program, how Move) error {
	if p.Text != r.program.Text {
		m, root := mover{how, sameField(values.Object(r.program.definition)["use"], values.Object(p.definition)["use"], "authentications")}, r.state.Root.forMove()
		if err := m.task(root, r.program.root, p.root); err != nil {
			return err
		}
		r.program, r.state.Root = p, root
	}
	r.state.Moved = max(r.state.Moved, momentOf(how.At))
	return nil
}

// MovedAt returns when the run's latest migration was requested, to the millisecond. Ignore migration requests up to that time.
func (r *Run) MovedAt() time.Time { return r.state.Moved.time() }

// Program returns the run's current definition.
func (r *Run) Program() *Program { return r.program }

// Version returns the document's version.
func (p *Program) Version() string {
	version, _ := values.ScalarText(values.Object(values.Object(p.definition)["document"])["version"])
	return version
}

// HasTask reports whether a task has that name or path.
func (p *Program) HasTask(name string) bool {
	for _, t := range p.tasks {
		if name == t.name || name == cmp.Or(t.path, t.name) {
			return true
		}
	}
	return false
}

// CheckRenames returns an error if one of the new names in renames is not a task of p.
func (p *Program) CheckRenames(renames map[string]string) error {
	for _, name := range slices.Sorted(maps.Values(renames)) {
		if !p.HasTask(name) {
			return fmt.Errorf("the newest definition has no task %.120q: --task takes OLD=NEW", name)
		}
	}
	return nil
}

// RenamedPaths maps the old path to the new one, for each task whose path changes when a run migrates from p to "to".
func (p *Program) RenamedPaths(to *Program, how Move) map[string]string {
	paths := map[string]string{}
	var visit func(from, to *task)
	visit = func(from, to *task) {
		if from.path != to.path {
			paths[from.path] = to.path
		}
		lists := []*frame{{}}
		if _, catches := from.body.(tryTask); catches {
			lists = append(lists, &frame{Caught: new(Error)})
		}
		for _, f := range lists {
			were, are := tasksWithin(from, f), tasksWithin(to, f)
			for _, was := range were {
				if at := how.find(was, were, are); at >= 0 && was.path != "" {
					visit(was, are[at])
				}
			}
		}
	}
	visit(p.root, to.root)
	return paths
}

// forMove copies f and its children for a migration. It drops pending calls, because they were built from the old definition.
func (f *frame) forMove() *frame {
	c := *f
	c.Children, c.effect, c.clock, c.Unsure = slices.Clone(f.Children), nil, nil, f.Unsure || f.effect != nil
	for i, child := range c.Children {
		c.Children[i] = child.forMove()
	}
	return &c
}

// mover holds the state of one MoveTo call.
type mover struct {
	Move
	sameLogins bool // use.authentications is the same in both definitions
}

func sameField(a, b any, name string) bool {
	return bytes.Equal(values.Encode(values.Object(a)[name]), values.Encode(values.Object(b)[name]))
}

func (l list) index(name string) int {
	return slices.IndexFunc(l, func(t *task) bool { return t.name == name })
}

// find returns the index of an old task in the new definition's task list, or -1. It applies m.Renames, but ignores a rename from a to b if
// the old list already has a task b.
func (m Move) find(was *task, from, to list) int {
	if name := cmp.Or(m.Renames[was.path], m.Renames[was.name]); name != "" {
		if at := slices.IndexFunc(to, func(t *task) bool { return t.name == name || t.path == name }); at >= 0 && from.index(to[at].name) < 0 {
			return at
		}
	}
	return to.index(was.name)
}

// position finds f's task in the new definition's task list, and returns its index. For a renamed task, it saves the original name in f,
// because the keys that identify the task's calls must not change.
func (m mover) position(f *frame, was *task, from, to list) (int, error) {
	at, path, began := m.find(was, from, to), cmp.Or(was.path, was.name), cmp.Or(f.FormerName, was.name)
	switch asked := cmp.Or(m.Renames[was.path], m.Renames[was.name]); {
	case at < 0 && asked != "":
		return 0, fmt.Errorf("the newest definition has no task %s, at which the run stands, and --task %[1]s=%.120s is rejected: "+
			"want a task of the same list, with a name that the run's definition does not have there", path, asked)
	case at < 0:
		return 0, fmt.Errorf("the newest definition has no task %s, at which the run stands: "+
			"give a task there that name, or say --task %[1]s=NEW with a name that is new in the same list", path)
	case to[at].name == began:
		f.FormerName = ""
	case to.index(began) >= 0:
		return 0, fmt.Errorf("the run has begun the task %s as %s, and the new task of that name would get its keys: give that task another name", to[at].name, began)
	default:
		f.FormerName = began
	}
	return at, nil
}

// list migrates f, a run's progress through a task list, from the old version of the list to the new one.
func (m mover) list(f *frame, from, to list) (err error) {
	switch {
	case f.At >= len(from):
		f.At = len(to)
		return nil
	case f.At == 0 && f.Started == 0 && f.Lap == 0 && f.FormerName == "": // the list has not begun
		return nil
	}
	was := from[f.At]
	if f.At, err = m.position(f, was, from, to); err != nil {
		return err
	}
	return m.task(f, was, to[f.At])
}

func (m mover) task(f *frame, from, to *task) error {
	sameKind, path := kindOfTask(from) == kindOfTask(to), cmp.Or(from.path, from.name)
	if to.timeout == nil {
		f.Deadline, f.Left = 0, 0
	}
	if _, listens := from.body.(listenTask); listens && f.Items != nil && !sameField(from.definition, to.definition, "listen") {
		if m.Waiting && slices.Contains(values.Items(f.Items.data), nil) {
			return fmt.Errorf("the run has some of the events of the task %s, which listens for others in the newest definition: migrate it when it has all", path)
		}
		f.Items, f.Outputs = nil, nil // the filters have changed, so start listening from scratch
	}
	waits := m.Waiting && (f.Arguments != nil || f.Failure != nil || f.Until != 0)
	switch {
	case f.Children == nil && f.Items == nil && f.Result == nil && !waits:
		if sameKind && bytes.Equal(values.Encode(from.definition), values.Encode(to.definition)) {
			f.Arguments = nil // evaluate the arguments again, because the workflow's "use" section may have changed
		} else {
			f.restart()
		}
		return nil
	case !sameKind:
		return fmt.Errorf("the run stands within the task %s, which is of another kind in the newest definition: keep its kind", path)
	case f.Arguments != nil && f.Promise == nil && !m.sameCall(from, to):
		f.restart()
	}
	were, are := tasksWithin(from, f), tasksWithin(to, f)
	if fork, is := to.body.(forkTask); is {
		return m.branches(f, were, are, fork.compete)
	}
	for _, child := range f.Children {
		if err := m.list(child, were, are); err != nil {
			return err
		}
	}
	return nil
}

// restart resets f so that its task starts again, with the same input and the same idempotency keys for its calls.
func (f *frame) restart() {
	*f = frame{Round: f.Round, Lap: f.Lap, At: f.At, FormerName: f.FormerName, Raw: f.Raw, Asked: f.Asked, Unsure: f.Unsure}
}

// sameCall reports whether the old and the new version of a task would send the same request or event.
func (m mover) sameCall(from, to *task) bool {
	differs := func(field string) bool { return !sameField(from.definition, to.definition, field) }
	return !slices.ContainsFunc([]string{"input", "with", "emit", "run"}, differs) &&
		(m.sameLogins || !bytes.Contains(values.Encode(values.Object(from.definition)["with"]), []byte(`"use":`)))
}

// taskKind classifies tasks. A migration can carry a task's saved state over only to a task of the same kind.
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

// tasksWithin returns the tasks that are nested in a task. For a try task, the frame decides between its body and its error handlers.
func tasksWithin(t *task, f *frame) list {
	switch b := t.body.(type) {
	case doTask:
		return b.tasks
	case forTask:
		return b.tasks
	case forkTask:
		return slices.Concat(b.branches...)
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

// branches reorders a fork's saved branches to match the new definition. Each branch keeps its old index in frame.Round, because that index
// is part of the idempotency keys of its calls.
func (m mover) branches(f *frame, from, to list, compete bool) error {
	moved := make([]*frame, len(to))
	for i, branch := range f.Children {
		at, err := m.position(branch, from[i], from, to)
		switch {
		case err != nil && branch.Lost:
			continue
		case err != nil:
			return err
		case moved[at] != nil:
			return fmt.Errorf("two branches would be %s: give each a name of its own", to[at].name)
		case branch.Lost && m.Waiting && !compete:
			return fmt.Errorf("the branch %s has lost, and does not compete in the newest definition: migrate the run after the fork", from[i].name)
		case branch.At == 0 && !branch.Lost:
			if err := m.task(branch, from[i], to[at]); err != nil {
				return err
			}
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
