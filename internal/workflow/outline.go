package workflow

import (
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"strings"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/values"
)

// A task's path is its name prefixed with the names of its enclosing tasks: "deliver/both/ship", or "deliver/catch/refund" in a
// catch. Unlike a JSON pointer, a path does not change when other tasks are inserted, so it names the same task in old and new
// versions of a definition. Tasks inside a function use the path of the task that calls the function.

// Outlined describes the structure of one task, without its arguments, expressions or credentials.
type Outlined struct {
	Path, Name string
	// Parent is the Path of the enclosing task. List is the parent's field that contains this task, such as "catch.do".
	Parent, List string
	// Kind is the type of the task, such as "call" or "for". Calls is the target of a call task: a protocol or a function.
	Kind, Calls string
	// Conditional is set if the task has an "if", Competes if it is a fork whose branches race, and Retries if its catch retries.
	Conditional, Competes, Retries bool
	// Parallel is the number of loop iterations that run concurrently. 0 means sequential.
	Parallel int
	// Then is the task's "then" directive. Cases lists the alternatives of a switch or try.
	Then  string
	Cases []Case
}

// Case is a case of a switch, or the catch of a try. A Default case has no condition.
type Case = struct {
	Name, Then string
	Default    bool
}

// Outline returns the tasks in the order in which they are written, each before its inner tasks.
func (p *Program) Outline() []Outlined {
	all := make([]Outlined, 0, len(p.tasks))
	for _, t := range p.tasks {
		if t.path == "" {
			continue
		}
		fields, route := values.Object(t.definition), routeOf(t.pointer)
		o := Outlined{
			Path: t.path, Name: t.name, Parent: pathOf(route[:len(route)-1]), List: route[len(route)-1].list,
			Conditional: t.when != nil, Then: string(t.then), Cases: casesOf(fields),
			Competes: values.Object(fields["fork"])["compete"] == true, Retries: values.Object(fields["catch"])["retry"] != nil,
		}
		o.Kind = kindFields[slices.IndexFunc(kindFields, func(kind []string) bool { _, is := fields[kind[0]]; return is })][0]
		o.Calls, _ = fields["call"].(string)
		if loop, is := t.body.(forTask); is {
			o.Parallel = loop.parallel
		}
		all = append(all, o)
	}
	return all
}

// TargetsOf returns the names of the services and workflows that the task at path may call. If the task calls a reusable function, the
// result covers all of the workflow's functions, not just that one.
func (p *Program) TargetsOf(path string) (names []string) {
	for _, t := range p.tasks {
		if t.path != path {
			continue
		}
		switch b := t.body.(type) {
		case effectBody:
			if call, is := b.task.(eventTask); is && call.target != "" {
				names = append(names, call.target)
			}
		case functionCall:
			if path != "" {
				return p.TargetsOf("")
			}
		}
	}
	return names
}

func casesOf(fields map[string]any) (all []Case) {
	items, _ := fields["switch"].([]any)
	for _, item := range items {
		for name, one := range values.Object(item) {
			then, _ := values.Object(one)["then"].(string)
			all = append(all, Case{Name: name, Then: then, Default: values.Object(one)["when"] == nil})
		}
	}
	if then, given := values.Object(fields["catch"])["then"].(string); given {
		all = append(all, Case{Name: "catch", Then: then})
	}
	return all
}

// listed identifies a task by its enclosing list, such as "catch.do", and its name. The name is escaped as in a JSON pointer.
type listed struct{ list, name string }

// routeOf returns the chain of tasks from the root to the task at pointer. It returns nil for tasks inside a function.
func routeOf(pointer string) (route []listed) {
	if strings.HasPrefix(pointer, "/use/") {
		return nil
	}
	for rest := strings.Split(pointer, "/")[1:]; ; {
		index := slices.IndexFunc(rest, func(segment string) bool { return strings.Trim(segment, "0123456789") == "" })
		if index < 0 || index+1 == len(rest) {
			return route
		}
		route, rest = append(route, listed{strings.Join(rest[:index], "."), rest[index+1]}), rest[index+2:]
	}
}

// maxPath limits the length of a task path in bytes, because paths are used as metric labels and stored with runs.
const maxPath = 120

func pathOf(route []listed) string {
	var names []string
	for _, m := range route {
		switch {
		case m.list == "catch.do":
			names = append(names, "catch")
		case m.name == "", m.list == "try" && m.name == "catch":
			// Prefix ~ to names that would make the path ambiguous: "t/catch" could be the catch clause of t, or a task named "catch". The
			// result cannot collide with a real name, in which ~ is escaped as ~0.
			m.name = "~" + m.name
		}
		names = append(names, m.name)
	}
	path := strings.Join(names, "/")
	if len(path) <= maxPath {
		return path
	}
	digest := sha256.Sum256([]byte(path))
	head := hex.EncodeToString(digest[:6]) + "~"
	return head + strings.ToValidUTF8(path[len(path)-maxPath+len(head):], "")
}
