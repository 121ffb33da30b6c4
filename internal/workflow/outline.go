package workflow

import (
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"strings"
)

// A task's path is its name behind the names of the tasks around it: "deliver/both/ship", and in a catch
// "deliver/catch/refund". Unlike its pointer it stays the same when an edit puts other tasks before it, so runs of older
// definitions fit into the outline of the newest. The tasks of a function have the path of the task that calls it.

// Outlined is the shape of one task. It has none of the task's arguments, expressions or logins.
type Outlined struct {
	Path, Name string
	// Parent is the Path of the task around it, and List the field of that task that has it, such as "catch.do".
	Parent, List string
	// Kind is the field that names the task's type. Calls is the callee of a call: a protocol, or a function.
	Kind, Calls string
	// Conditional: it has an "if". Competes: its first branch that succeeds ends it. Retries: its catch does.
	Conditional, Competes, Retries bool
	// Parallel is how many rounds of a loop run at once; 0: one after the other.
	Parallel int
	// Then is its directive, and Cases are the ways that it chooses among.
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
		fields, route := object(t.definition), routeOf(t.pointer)
		o := Outlined{
			Path: t.path, Name: t.name, Parent: pathOf(route[:len(route)-1]), List: route[len(route)-1].list,
			Conditional: t.when != nil, Then: string(t.then), Cases: casesOf(fields),
			Competes: object(fields["fork"])["compete"] == true, Retries: object(fields["catch"])["retry"] != nil,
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

// TargetsOf returns the targets and inner workflows that the task with a path may call. For the call of a function they are
// those of all functions.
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
		for name, one := range object(item) {
			then, _ := object(one)["then"].(string)
			all = append(all, Case{Name: name, Then: then, Default: object(one)["when"] == nil})
		}
	}
	if then, given := object(fields["catch"])["then"].(string); given {
		all = append(all, Case{Name: "catch", Then: then})
	}
	return all
}

// listed is a task in a list. Its name is escaped as in a pointer.
type listed struct{ list, name string }

// routeOf returns the tasks from the root down to the task with the pointer; none for the tasks of a function.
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

// maxPath bounds a path, in bytes: it is a label of metrics, and is stored with runs.
const maxPath = 120

func pathOf(route []listed) string {
	var names []string
	for _, m := range route {
		switch {
		case m.list == "catch.do":
			names = append(names, "catch")
		case m.name == "", m.list == "try" && m.name == "catch":
			m.name = "~" + m.name // no escaped name begins so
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
