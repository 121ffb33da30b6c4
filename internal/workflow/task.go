package workflow

import (
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/santhosh-tekuri/jsonschema/v6"

	"github.com/sidestep-dev/sidestep/internal/base/notation"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/faults"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/meter"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/values"
)

// task has the fields that all tasks share. The workflow as a whole is a task too.
type task struct {
	name, pointer string
	path          string // such as "deliver/both/ship" (see outline.go); "" for a task inside a function
	definition    any

	when                  *expression // the field "if"
	input, output, export transform
	timeout               *span
	then                  directive
	unrepeatable          bool
	keeps                 bool // the response is stored as a File; on the root task, this applies to the run's input
	answersWithin         time.Duration
	retries               *Retries
	limit                 *Limit
	labels                []label
	body                  body
}

// body implements one kind of task.
type body interface {
	// resume runs the task from its saved progress, until it completes or has to wait. The error is errWaiting, an *Error, or of the type
	// "ended".
	resume(at *activation) (output *value, err error)
}

// transform is a task's compiled "input", "output" or "export" field. The template and the schema may each be nil.
type transform struct {
	template template
	schema   *jsonschema.Schema
}

// directive is the value of a "then" field: the name of the next task, or one of the constants below. "" means continue.
type directive string

const (
	thenContinue directive = "continue"
	thenExit     directive = "exit"
	thenEnd      directive = "end"
)

type list []*task

// Keys in the metadata of a task.
const (
	ownPrefix     = "sidestep.dev/"
	parallelKey   = ownPrefix + "parallel"
	repeatableKey = ownPrefix + "repeatable"
	answersKey    = ownPrefix + "answers-within"
)

// siblings lists the values allowed in a task's "then" field: the names of the tasks in the same list, and possibly "exit". It omits
// "continue" and "end", which are always allowed.
type siblings []string

func (c *compiler) list(n node) list { return c.listWith(n, string(thenExit)) }

func (c *compiler) listWith(n node, directives ...string) (tasks list) {
	names, items := n.namedItems()
	others := slices.Concat(names, directives)
	for i, item := range items {
		tasks = append(tasks, c.task(names[i], item, others))
	}
	return tasks
}

// kindFields lists the fields of each kind of task. The first field identifies the kind, and the first matching row wins. So the
// "for" row must precede the "do" row, because a loop has a "do" field too.
var kindFields = [][]string{
	{"call", "with"},
	{"for", "while", "do"},
	{"try", "catch"},
	{"do"},
	{"fork"},
	{"set"},
	{"switch"},
	{"raise"},
	{"wait"},
	{"emit"},
	{"listen", "foreach"},
	{"run"},
}

var sharedFields = []string{"if", "input", "output", "export", "timeout", "then", "metadata"}

func (c *compiler) task(name string, n node, others siblings) *task {
	t := &task{name: name, pointer: n.pointer, path: pathOf(routeOf(n.pointer)), definition: n.data}
	c.program.tasks = append(c.program.tasks, t)
	if c.tasks++; c.tasks == maxDefinedTasks+1 {
		n.problem("a workflow has %d tasks at most", maxDefinedTasks)
	}
	if c.tasks > maxDefinedTasks {
		return t
	}
	kind := slices.IndexFunc(kindFields, func(fields []string) bool { return n.get(fields[0]).given })
	if kind < 0 {
		known := len(c.problems)
		if n.only(slices.Concat(sharedFields, slices.Concat(kindFields...))...); len(c.problems) == known {
			n.problem("want one of call, do, emit, for, fork, listen, raise, run, set, switch, try and wait")
		}
		return t
	}
	known := slices.Concat(kindFields[kind], sharedFields)
	for _, other := range kindFields {
		if second := n.get(other[0]); second.given && !slices.Contains(known, other[0]) {
			second.problem("the task has %s already, and can be of one kind only; make it two tasks", known[0])
			known = append(known, other...)
		}
	}
	n.only(known...)
	t.when, t.timeout, t.then = c.expression(n.get("if")), c.timeout(n.get("timeout")), others.directive(n.get("then"))
	t.input, t.output, t.export = c.transform(n.get("input"), "from"), c.transform(n.get("output"), "as"), c.transform(n.get("export"), "as")
	c.metadata(t, n)
	t.body = c.body(kindFields[kind][0], n, others)
	return t
}

func (c *compiler) body(kind string, n node, others siblings) body {
	switch field := n.get(kind); kind {
	case "call":
		return c.call(n)
	case "for":
		return c.forTask(n)
	case "try":
		return c.tryTask(n, others)
	case "do":
		return doTask{c.list(field)}
	case "fork":
		return c.forkTask(field)
	case "set":
		return setTask{c.expressionOrTemplate(field)}
	case "switch":
		return c.switchTask(field, others)
	case "raise":
		return raiseTask{c.errorTemplate(field.only("error").need("error").inlineOrDeclared("errors"))}
	case "wait":
		return waitTask{c.span(field)}
	case "emit":
		return c.emitTask(field)
	case "listen":
		return c.listenTask(n)
	case "run":
		return c.runTask(field)
	}
	return nil
}

func (c *compiler) call(n node) body {
	call, with := n.get("call"), n.get("with")
	switch name := call.text(); {
	case name == "http":
		return c.httpCall(n.need("with"))
	case name == "openapi":
		return c.openAPICall(n.need("with"))
	case name == "event":
		return c.eventCall(n.need("with"))
	case slices.Contains([]string{"grpc", "asyncapi", "a2a", "mcp"}, name):
		call.problem("%s is not supported: use call: http, with a gateway in front of the service", name)
	case strings.ContainsAny(name, ":@/"):
		call.problem("functions of catalogs are not supported: copy the function into use.functions")
	case call.isString() && !c.root.get("use").get("functions").get(name).given:
		known := []string{"http", "openapi", "event"}
		for function := range c.root.get("use").get("functions").members() {
			known = append(known, function)
		}
		call.problem("unknown function %.40q%s", name, faults.Hint(name, known))
	case call.isString():
		c.computed++
		return c.functionCall(call, with)
	}
	return nil
}

func (c *compiler) metadata(t *task, n node) {
	for key, entry := range n.get("metadata").members() {
		entry.slip(notation.PrefixWarning(key))
		switch {
		case key == repeatableKey:
			text, _ := values.ScalarText(entry.data)
			if t.unrepeatable = text == "false"; t.unrepeatable {
				c.unrepeatable++
			} else if text != "true" {
				entry.problem(`want "true" or "false"`)
			}
		case key == LabelsKey:
			t.labels = c.labels(entry)
		case key == RetryKey:
			t.retries = c.retries(entry)
		case key == parallelKey && !n.get("for").given:
			entry.problem("is only for a for task")
		case (key == answersKey || key == LimitKey) && !isCall(n):
			entry.problem("is only for call: http, openapi and event")
		case key == KeepKey:
			awaitsFlow := n.get("run").given && n.get("run").get("await").data != false
			if t.keeps = c.keep(entry, n.get("with").get("output")); !isCall(n) && !awaitsFlow {
				entry.problem("is only for a task with an answer: call: http, openapi and event, and run; for the input, put it into document.metadata")
			}
		case key == LimitKey:
			t.limit = c.limit(entry)
		case key == answersKey:
			text, _ := values.ScalarText(entry.data)
			entry.slip(notation.MonthWarning(text))
			var err error
			c.waits++
			if t.answersWithin, err = notation.ParseDuration(text); err != nil || t.answersWithin < time.Second || t.answersWithin > MaxLife {
				entry.problem("want a time from 1s to 366d, such as 2h or 3d")
			}
		case key != parallelKey && strings.HasPrefix(key, ownPrefix):
			entry.problem("unknown key%s", faults.Hint(key, []string{parallelKey, repeatableKey, answersKey, RetryKey, LimitKey, KeepKey, LabelsKey}))
		}
	}
}

func isCall(task node) bool {
	return slices.Contains([]string{"http", "openapi", "event"}, task.get("call").text())
}

func (s siblings) directive(n node) directive {
	n.c.Spend(meter.Cost{Steps: len(s) / 8})
	known := append([]string{string(thenContinue), string(thenEnd)}, s...)
	switch to := n.text(); {
	case !n.isString() || slices.Contains(known, to):
		return directive(to)
	case to == string(thenExit):
		n.problem("exit cannot leave a loop whose rounds run at once; end the round with the name of its last task")
	default:
		n.problem("there is no task %.40q in the same list%s", to, faults.Hint(to, known))
	}
	return ""
}

func (c *compiler) transform(n node, key string) transform {
	n.only(key, "schema")
	return transform{template: c.expressionOrTemplate(n.get(key)), schema: c.schema(n.get("schema"))}
}

func (c *compiler) timeout(n node) *span {
	if _, err := durationOf(n.data); err == nil && n.isString() && !c.root.get("use").get("timeouts").get(n.text()).given {
		n.problem("want {after: %s}", n.text())
		return nil
	}
	return c.span(n.inlineOrDeclared("timeouts").only("after").need("after"))
}

var variableName = regexp.MustCompile(`^[a-zA-Z]\w*$`)

// variable reads the name that a loop or a catch gives to a variable.
func (c *compiler) variable(n node, usual string) string {
	name := "$" + n.text()
	switch {
	case !n.isString():
		return usual
	case !variableName.MatchString(name[1:]):
		n.problem("want a name of letters, digits and '_', without '$'")
	case slices.Contains(standardVariables, name):
		n.problem("%s is a variable of the language; choose another name", name)
	}
	return name
}

// declare brings variables into scope for the expressions compiled next. Calling forget takes them out of scope again.
func (c *compiler) declare(names ...string) (forget func()) {
	before := c.variables
	c.variables = slices.Concat(before, names)
	return func() { c.variables = before }
}
