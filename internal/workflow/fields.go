package workflow

import (
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"github.com/itchyny/gojq"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/jq"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/values"
)

// This file works out from the definition which top-level fields each task reads and sets. The result is only used for warnings,
// so uncertain cases are left out.

// fieldUse lists the fields that a template reads from ".", reads from $input, and sets.
type fieldUse struct{ dot, input, sets []string }

var fieldInURL = regexp.MustCompile(`\{(\w+)\}`)

// fieldsIn returns the fields that a template uses. If bare is set, a string counts as an expression even without ${ }.
func fieldsIn(data any, bare bool) (use fieldUse) {
	parts := values.Items(data)
	for _, key := range slices.Sorted(maps.Keys(values.Object(data))) {
		use.sets, parts = append(use.sets, key), append(parts, values.Object(data)[key])
	}
	for _, part := range parts {
		inner := fieldsIn(part, false)
		use.dot, use.input = append(use.dot, inner.dot...), append(use.input, inner.input...)
	}
	text, _ := data.(string)
	if text, wrapped := unwrap(text); (wrapped || bare) && text != "" && len(text) <= jq.MaxExpression {
		if query, err := gojq.Parse(text); err == nil {
			use.sets = fieldsSetBy(query, nil)
			use.addReads(query)
		}
	} else if strings.HasPrefix(text, "http") {
		for _, match := range fieldInURL.FindAllStringSubmatch(text, -1) {
			use.dot = append(use.dot, match[1])
		}
	}
	return use
}

func fieldsSetBy(q *gojq.Query, names []string) []string {
	switch {
	case q == nil:
	case q.Op == gojq.OpAssign:
		if term := q.Left.Term; term != nil && term.Index != nil && len(term.SuffixList) == 0 {
			names = append(names, term.Index.Name)
		}
	case q.Term == nil:
		return fieldsSetBy(q.Right, fieldsSetBy(q.Left, names))
	case q.Term.Object != nil:
		for _, member := range q.Term.Object.KeyVals {
			if names = append(names, member.Key); member.KeyString != nil {
				names[len(names)-1] = member.KeyString.Str
			}
		}
	default:
		return fieldsSetBy(q.Term.Query, names)
	}
	return names
}

// addReads records which fields of the task's input the query reads. It modifies the query, cutting out the parts in which "." means
// something other than that input.
func (use *fieldUse) addReads(query *gojq.Query) {
	jq.EachNode(reflect.ValueOf(query), func(node any) {
		switch n := node.(type) {
		case *gojq.Query:
			if n.FuncDefs = nil; n.Op == gojq.OpAssign {
				n.Left = nil
			} else if n.Op == gojq.OpModify || n.Op == gojq.OpPipe && n.Patterns == nil {
				n.Right = nil
			}
		case *gojq.Term:
			if n.Func != nil && n.Func.Name == "$input" && len(n.SuffixList) > 0 && n.SuffixList[0].Index != nil {
				use.input = append(use.input, n.SuffixList[0].Index.Name)
			}
			n.Func, n.Reduce, n.Foreach = nil, nil, nil
		}
	})
	jq.EachNode(reflect.ValueOf(query), func(node any) {
		if n, is := node.(*gojq.Term); is && n.Index != nil {
			use.dot = append(use.dot, n.Index.Name)
		} else if n, is := node.(*gojq.ObjectKeyVal); is && n.Val == nil {
			use.dot = append(use.dot, n.Key)
		}
	})
}

// fields returns the input fields that t reads and the output fields that it sets, ignoring nested tasks.
func (t *task) fields() (reads, sets []string) {
	d := values.Object(t.definition)
	set, output := fieldsIn(d["set"], true), fieldsIn(values.Object(d["output"])["as"], true)
	readers := []any{d["if"], values.Object(d["input"])["from"]}
	if t.input.template == nil {
		reads = slices.Concat(set.dot, set.input, output.input)
		readers = append(readers, d["with"], d["emit"], d["raise"], d["run"], values.Object(d["for"])["in"])
		for _, item := range values.Items(d["switch"]) {
			for _, one := range values.Object(item) {
				readers = append(readers, values.Object(one)["when"])
			}
		}
	}
	for _, reader := range readers {
		use := fieldsIn(reader, true)
		reads = append(append(reads, use.dot...), use.input...)
	}
	return reads, append(set.sets, output.sets...)
}

// inputFields returns the fields of a task list's input that the tasks read. Once a task has replaced that input with its own output,
// later tasks are ignored.
func inputFields(tasks list) (names []string) {
	for _, t := range tasks {
		reads, _ := t.fields()
		if names = append(names, reads...); t.input.template != nil {
			break
		}
		output, _ := t.output.template.(*expression)
		keeps := output != nil && output.Text == "$input"
		switch b := t.body.(type) {
		case switchTask, waitTask:
			keeps = keeps || t.output.template == nil
		case forkTask:
			for _, branch := range b.branches {
				names = append(names, inputFields(branch)...)
			}
		case doTask, forTask, tryTask:
			names = append(names, inputFields(tasksWithin(t, new(frame)))...)
		}
		if !keeps {
			break
		}
	}
	return names
}

// originsOfFields maps each data field to the first task that sets it. Fields that seem to come from the input map to nil.
func originsOfFields(p *Program) map[string]*task {
	origins := map[string]*task{"": nil}
	note := func(names []string, origin *task) {
		for _, name := range names {
			if _, known := origins[name]; !known {
				origins[name] = origin
			}
		}
	}
	noteInput := func(definition any) {
		input := values.Object(values.Object(definition)["input"])
		schema := values.Object(values.Object(input["schema"])["document"])
		note(slices.Collect(maps.Keys(values.Object(schema["properties"]))), nil)
		for _, name := range values.Items(schema["required"]) {
			text, _ := name.(string)
			note([]string{text}, nil)
		}
		note(fieldsIn(input["from"], true).sets, nil)
	}
	noteInput(p.definition)
	for _, t := range p.tasks {
		if !t.isWithin("/use") { // skip tasks in use.functions, which work on their own input
			reads, sets := t.fields()
			noteInput(t.definition)
			note(reads, nil)
			note(sets, t)
		}
	}
	return origins
}

func (t *task) isWithin(pointer string) bool { return strings.HasPrefix(t.pointer, pointer+"/") }
