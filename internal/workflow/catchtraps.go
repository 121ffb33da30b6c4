package workflow

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/faults"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/jq"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/meter"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/values"
)

// catchTraps finds catch clauses that are valid but probably do not do what their author intended.
type catchTraps struct {
	program *Program
	trial   *Run // evaluates catch conditions against sample errors
	exposed map[*task]*task
}

func (p *Program) findCatchTraps() {
	if !slices.ContainsFunc(p.tasks, func(t *task) bool { _, is := t.body.(tryTask); return is }) {
		return
	}
	c := catchTraps{program: p, trial: trialOf(p), exposed: map[*task]*task{}}
	p.IfUnrepeatable = map[string]Place{}
	c.exposedCall(p.root)
	origins := originsOfFields(p)
	for _, t := range p.tasks {
		if try, is := t.body.(tryTask); is {
			c.checkMistakes(t, try)
			c.checkRepeats(t, try)
			c.checkFields(t, try, origins)
		}
	}
	slices.SortStableFunc(p.CatchTraps, func(a, b Place) int { return a.Line - b.Line })
}

// trialOf returns a dummy run for evaluating p's expressions at load time. Its budget is small, so that loading stays fast.
func trialOf(p *Program) *Run {
	const steps, bytes = 50_000, 1 << 20
	empty := &value{data: map[string]any{}}
	r := &Run{program: p, state: state{Context: empty, Root: &frame{Raw: empty, Input: empty}}}
	r.meter = jq.Meter{Meter: meter.New(func() time.Time { return time.Time{} }, nil)}
	r.meter.Begin("a trial", steps)
	r.meter.Bytes = meter.OperationBytes - bytes
	return r
}

func (c *catchTraps) warn(try tryTask, format string, args ...any) {
	try.place.Name = fmt.Sprintf(format, args...)
	c.program.CatchTraps = append(c.program.CatchTraps, try.place)
}

// meets reports whether a "when" / "exceptWhen" condition accepts the given error. It returns false if the evaluation fails.
func (c *catchTraps) meets(t *task, try tryTask, cond condition, fault *Error) bool {
	at := &activation{Run: c.trial, task: t, frame: c.trial.state.Root, scope: scope{}.with(try.as, errorData(fault))}
	is := func(e *expression, want bool) bool {
		if e == nil {
			return true
		}
		data, err := e.fill(at, at.frame.Input.data)
		return err == nil && (data != nil && data != false) == want
	}
	return is(cond.when, true) && is(cond.exceptWhen, false)
}

func (c *catchTraps) takes(t *task, try tryTask, fault *Error) bool {
	return try.filter.Matches(fault) && c.meets(t, try, try.catches, fault) && (!try.onlyRetries() || c.meets(t, try, try.retry.condition, fault))
}

// exposedCall finds a call inside t that is not protected against a brief outage: a single 503 would fail t. It returns nil if there is
// none. It also warns about each catch that handles a 503 without retrying first.
func (c *catchTraps) exposedCall(t *task) *task {
	exposed, known := c.exposed[t]                   // cached, because a function may be called from many places
	if known || t.retries != nil || t.unrepeatable { // skip tasks that already retry, or must never be retried
		return exposed
	}
	visit := func(lists ...list) {
		for _, inner := range slices.Concat(lists...) {
			exposed = cmp.Or(exposed, c.exposedCall(inner))
		}
	}
	switch b := t.body.(type) {
	case effectBody:
		if values.Object(t.definition)["call"] != nil {
			exposed = t
		}
	case forkTask:
		visit(b.branches...)
	case tryTask:
		passing := (&Outcome{Status: 503}).fault()
		if visit(b.tasks); exposed != nil && c.takes(t, b, passing) {
			if b.retry == nil || !c.meets(t, b, b.retry.condition, passing) {
				c.warn(b, "catches the first 503 of the task %.40s, even if the outage is brief. To retry first, give that task or the document metadata: {%s: {retry: 5}}",
					exposed.name, RetryKey)
			}
			exposed = nil
		}
		visit(b.handlers)
	default:
		visit(tasksWithin(t, nil))
	}
	c.exposed[t] = exposed
	return exposed
}

// checkRepeats warns if a catch would retry a call that must not be sent twice. It considers 5xx responses and timeouts, after which the
// first call may have taken effect.
func (c *catchTraps) checkRepeats(t *task, try tryTask) {
	retries := func(fault *Error) bool { return c.takes(t, try, fault) && c.meets(t, try, try.retry.condition, fault) }
	unclear := []*Error{(&Outcome{Status: 500}).fault(), (&Outcome{Status: 503}).fault(), faults.TimeoutError("no answer")}
	if try.retry == nil || try.retry.retries == 0 || !slices.ContainsFunc(unclear, retries) {
		return
	}
	const trap = "its retry would make the call of the task %.40s again, which is not repeatable and may have succeeded: move that task out of the try"
	seen := map[*task]bool{}
	var find func(tasks list, once bool) bool
	find = func(tasks list, once bool) bool {
		return slices.ContainsFunc(tasks, func(inner *task) bool {
			once := once || inner.unrepeatable
			if was, known := seen[inner]; known && (was || !once) { // a function may be called from many places
				return false
			}
			seen[inner] = once
			switch b := inner.body.(type) {
			case tryTask:
				return find(slices.Concat(b.tasks, b.handlers), once)
			case effectBody:
				if once {
					c.warn(try, trap, inner.name)
				} else if call, is := b.task.(eventTask); is {
					c.program.IfUnrepeatable[call.target] = Place{try.place.Line, try.place.Field, fmt.Sprintf(trap, inner.name)}
				}
				return once
			}
			return find(tasksWithin(inner, nil), once)
		})
	}
	find(try.tasks, slices.ContainsFunc(c.program.tasks, func(outer *task) bool { return outer.unrepeatable && (outer == t || t.isWithin(outer.pointer)) }))
}

// checkMistakes warns about a catch that matches both a server's 400 response and a jq error. It would hide bugs in jq expressions.
func (c *catchTraps) checkMistakes(t *task, try tryTask) {
	if !try.computes || !c.takes(t, try, faults.ExpressionError("a mistake")) || !c.takes(t, try, (&Outcome{Status: 400}).fault()) {
		return
	}
	const trap = "would take a mistake in jq for a failure of the work: "
	if test := try.as + `.type | endswith("/expression")`; try.catches.exceptWhen == nil {
		c.warn(try, trap+"add exceptWhen: '%s'", test)
	} else {
		c.warn(try, trap+"begin its exceptWhen with (%s) or", test)
	}
}

// checkFields warns if a catch reads a field that probably does not exist. Authors may expect "." in a catch to be the error, or the output
// of a task inside the try. In fact it is the input of the try.
func (c *catchTraps) checkFields(t *task, try tryTask, origins map[string]*task) {
	conditions := []*expression{try.catches.when, try.catches.exceptWhen}
	if try.retry != nil {
		conditions = append(conditions, try.retry.when, try.retry.exceptWhen)
	}
	var reads []string
	for i, e := range conditions {
		if e == nil {
			continue
		}
		use := fieldsIn(e.Text, true)
		if at := slices.IndexFunc(use.dot, func(name string) bool { return slices.Contains(errorFields, name) }); at >= 0 && !slices.Contains(e.Variables, try.as) {
			c.warn(try, "its %s reads .%s of the try's input, where other runtimes read the error's: write %s.%[2]s, or $input.%[2]s for the input",
				[]string{"when", "exceptWhen", "retry.when", "retry.exceptWhen"}[i], use.dot[at], try.as)
		} else {
			reads = slices.Concat(reads, use.dot, use.input)
		}
	}
	for _, name := range append(reads, inputFields(try.handlers)...) {
		if setter := origins[name]; setter != nil && setter.isWithin(t.pointer+"/try") {
			c.warn(try, "reads .%.40[1]s, which the task %.40[2]s sets, but a catch gets the input of its try: give that task "+
				"export: {as: '$context + {%.40[1]s}'} and read $context.%.40[1]s, or name the field in the workflow's input.schema", name, setter.name)
			return
		}
	}
}
