package workflow

import (
	"cmp"

	"github.com/itchyny/gojq"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/faults"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/values"
)

type doTask struct{ tasks list }

func (t doTask) resume(at *activation) (*value, error) {
	return at.runList(t.tasks, at.frame.only(at.frame.Input), at.scope)
}

type setTask struct{ to template }

func (t setTask) resume(at *activation) (*value, error) {
	return at.transform(t.to, at.frame.Input, at.frame.Input)
}

type switchTask struct{ cases []switchCase }

type switchCase struct {
	when *expression // nil for the default case
	then directive
}

func (c *compiler) switchTask(n node, others siblings) (t switchTask) {
	var defaults []switchCase
	_, items := n.namedItems()
	for _, item := range items {
		item.only("when", "then")
		one := switchCase{c.expression(item.get("when")), others.directive(item.need("then"))}
		if item.get("when").given || c.misspelt[item.get("when").field] {
			t.cases = append(t.cases, one)
		} else if defaults = append(defaults, one); len(defaults) > 1 {
			item.problem("is a second case without when")
		}
	}
	t.cases = append(t.cases, defaults...)
	return t
}

func (t switchTask) resume(at *activation) (*value, error) {
	for i, one := range t.cases {
		if matches, err := at.holds(one.when, at.frame.Input, true); err != nil || matches {
			at.then = one.then
			at.chose(i, false)
			return at.frame.Input, err
		}
	}
	at.chose(len(t.cases), false)
	return at.frame.Input, nil
}

type raiseTask struct{ fields template }

var errorFields = []string{"type", "status", "title", "detail", "instance"}

func (c *compiler) errorTemplate(n node) template {
	n.only(errorFields...).need("type").text()
	if status := n.need("status"); !isExpression(status.data) {
		status.integer(100, 599)
	}
	return c.template(n)
}

func (t raiseTask) resume(at *activation) (*value, error) {
	v, err := at.evaluate(t.fields, at.frame.Input)
	if err != nil {
		return nil, err
	}
	fields, _ := v.data.(map[string]any)
	text := func(name string) string {
		s, isScalar := values.ScalarText(fields[name])
		if !isScalar && fields[name] != nil {
			s = string(values.Encode(fields[name]))
		}
		return faults.Shorten(s)
	}
	number, _ := values.Decode([]byte(text("status")))
	status, _ := gojq.ToInt(number)
	return nil, &Error{
		Type: text("type"), Status: cmp.Or(status, 500), Title: text("title"), Detail: text("detail"), Instance: text("instance"), FromRaise: true,
	}
}

type waitTask struct{ length *span }

func (t waitTask) resume(at *activation) (*value, error) {
	f := at.frame
	if f.Until == 0 {
		d, err := at.durationBy(timeLeft, t.length)
		if err != nil {
			return nil, err
		}
		f.Until = momentOf(at.now.Add(d))
	}
	err := at.sleepUntil(f.Until)
	if err == nil && f.Until > f.Started {
		at.hasWaited()
	}
	return f.Input, err
}

// function is an entry of use.functions.
type function struct {
	task         *task // nil while it is being compiled
	unrepeatable bool
	waits        bool
}

func (c *compiler) function(n node) *function {
	if f := c.functions[n.pointer]; f != nil {
		return f
	}
	f, outer, before, waits := new(function), c.variables, c.unrepeatable, c.waits
	c.functions[n.pointer], c.variables = f, nil
	f.task = c.task(n.field[len("use.functions."):], n, siblings{string(thenExit)})
	f.unrepeatable, f.waits, c.variables = c.unrepeatable > before, c.waits > waits, outer
	return f
}

type functionCall struct {
	function  list
	arguments template // if nil, the function gets the task's input
}

func (c *compiler) functionCall(name, with node) body {
	f := c.function(name.declared("functions"))
	if f.task == nil {
		name.problem("the function calls itself; loop with for or then")
	}
	if f.waits {
		c.waits++
	}
	if f.unrepeatable {
		c.unrepeatable++
	}
	return functionCall{list{f.task}, c.template(with)}
}

func (t functionCall) resume(at *activation) (*value, error) {
	f := at.frame
	if f.Children == nil {
		arguments, err := at.transform(t.arguments, f.Input, f.Input)
		if err != nil {
			return nil, err
		}
		f.only(arguments)
	}
	return at.runList(t.function, f.Children[0], at.scope)
}
