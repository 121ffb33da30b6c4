package workflow

import (
	"cmp"
	"errors"
	"hash/fnv"
	"math"
	"strconv"
	"time"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/faults"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/values"
)

type tryTask struct {
	tasks list

	filter   Error  // selects the errors to catch; an empty field matches anything
	as       string // the name of the error's variable
	catches  condition
	retry    *retryPolicy
	handlers list
	then     directive

	place    Place // location of the catch in the definition
	computes bool  // the tasks in the try may contain expressions
}

// condition holds the optional "when" and "exceptWhen" fields.
type condition struct{ when, exceptWhen *expression }

type retryPolicy struct {
	condition
	delay                *span
	backoff              string
	retries              int // negative means unlimited
	attemptTime, allTime *span
	jitterFrom, jitterTo *span
}

func (c *compiler) tryTask(n node, others siblings) (t tryTask) {
	before := c.computed
	t.tasks = c.list(n.get("try"))
	catch := n.need("catch").only("errors", "as", "when", "exceptWhen", "retry", "do", "then")
	t.place, t.computes = catch.place(""), c.computed > before
	with := catch.get("errors").only("with").get("with").only(errorFields...)
	t.filter = Error{
		Type: with.get("type").text(), Status: with.get("status").integer(100, 599),
		Title: with.get("title").text(), Detail: with.get("detail").text(), Instance: with.get("instance").text(),
	}
	t.as = c.variable(catch.get("as"), "$error")
	defer c.declare(t.as)()
	t.catches, t.retry = c.condition(catch), c.retry(catch.get("retry").inlineOrDeclared("retries"))
	t.handlers, t.then = c.list(catch.get("do")), others.directive(catch.get("then"))
	return t
}

func (c *compiler) condition(n node) condition {
	return condition{c.expression(n.get("when")), c.expression(n.get("exceptWhen"))}
}

func (c *compiler) retry(n node) *retryPolicy {
	if !n.given {
		return nil
	}
	n.only("when", "exceptWhen", "delay", "backoff", "limit", "jitter")
	limit, jitter := n.get("limit").only("attempt", "duration"), n.get("jitter").only("from", "to")
	attempt := limit.get("attempt").only("count", "duration")
	p := &retryPolicy{
		condition: c.condition(n), delay: c.span(n.get("delay")), retries: -1,
		attemptTime: c.span(attempt.get("duration")), allTime: c.span(limit.get("duration")),
		jitterFrom: c.span(jitter.need("from")), jitterTo: c.span(jitter.need("to")),
	}
	if count := attempt.get("count"); count.given {
		p.retries = count.integer(0, maxTasks)
	}
	if backoff := n.get("backoff"); backoff.isObject() {
		backoff.only("constant", "linear", "exponential")
	}
	for kind, settings := range n.get("backoff").members() {
		if settings.data != nil {
			settings.only()
		}
		if p.backoff != "" {
			settings.problem("want one kind of backoff")
		}
		p.backoff = kind
	}
	return p
}

func (t tryTask) resume(at *activation) (*value, error) {
	f := at.frame
	for f.Caught == nil {
		output, err := t.attempt(at)
		fault := faults.Catchable(err)
		if fault == nil {
			return output, err
		}
		if err := t.catch(at, fault); err != nil {
			return nil, err
		}
	}
	at.then = t.then
	return at.runList(t.handlers, f.Children[0], at.scope.with(t.as, errorData(f.Caught)))
}

func (t tryTask) attempt(at *activation) (*value, error) {
	f, guarded, before := at.frame, at.scope, at.step
	if err := at.sleepUntil(f.Until); err != nil {
		return nil, err
	}
	if t.retry != nil {
		if err := at.within(t.retry.attemptTime, &f.AttemptDeadline); err != nil {
			return nil, err
		}
	}
	guarded.try = at
	output, err := at.runList(t.tasks, f.only(f.Input), guarded)
	if !errors.Is(err, errWaiting) {
		at.step = before // the attempt is over, so cancel the wake-up for its deadline
	}
	return output, err
}

// catch sets up either a retry or the catch's handler tasks. It returns an error if the fault must propagate instead.
func (t tryTask) catch(outer *activation, fault *Error) error {
	fault.Instance = cmp.Or(fault.Instance, outer.task.pointer)
	at, f := *outer, outer.frame
	at.scope = at.scope.with(t.as, errorData(fault))
	if !t.filter.Matches(fault) {
		return fault
	}
	if caught, err := t.catches.holds(&at); err != nil || !caught {
		return cmp.Or(err, error(fault))
	}
	next := &frame{Round: f.only(f.Input).Round + 1, Raw: f.Input}
	pause, again, err := t.retry.pauseBefore(&at, next.Round, fault.RetryAfter)
	switch {
	case err != nil:
		return err
	case again:
		if f.Until, f.AttemptDeadline = momentOf(at.now.Add(pause)), 0; f.Until > momentOf(at.now) {
			at.hasWaited()
		}
	case t.onlyRetries():
		return fault
	default:
		if f.Caught = fault; at.Caught != nil {
			at.Caught(cmp.Or(fault.Task, at.scope.task), fault)
		}
	}
	f.Children[0] = next
	return nil
}

// onlyRetries reports whether the catch has a retry policy but no handlers, so that errors it does not retry propagate.
func (t tryTask) onlyRetries() bool { return t.retry != nil && t.handlers == nil && t.then == "" }

// errorData returns the error as expressions see it.
func errorData(e *Error) any {
	data, _ := values.Decode(e.JSON())
	if r := e.Refusal; r != nil {
		if values.Object(data)["headers"] = anyValues(r.Header); r.Body != "" {
			values.Object(data)["detail"] = r.Body
		}
	}
	return data
}

func (c condition) holds(at *activation) (bool, error) {
	if met, err := at.holds(c.when, at.frame.Input, true); err != nil || !met {
		return false, err
	}
	excepted, err := at.holds(c.exceptWhen, at.frame.Input, false)
	return !excepted, err
}

// pauseBefore returns the delay before the nth retry, and whether that retry is allowed. p may be nil.
func (p *retryPolicy) pauseBefore(at *activation, n int, minDelay time.Duration) (pause time.Duration, again bool, err error) {
	if p == nil || p.retries >= 0 && n > p.retries {
		return 0, false, nil
	}
	if wanted, err := p.holds(at); err != nil || !wanted {
		return 0, false, err
	}
	var delay, from, to, allTime time.Duration
	for _, d := range []struct {
		of   *span
		into *time.Duration
	}{{p.delay, &delay}, {p.jitterFrom, &from}, {p.jitterTo, &to}, {p.allTime, &allTime}} {
		if *d.into, err = at.duration(d.of); err != nil {
			return 0, false, err
		}
	}
	factor := 1.0
	switch p.backoff {
	case "linear":
		factor = float64(n)
	case "exponential":
		factor = math.Exp2(float64(min(n-1, 64)))
	}
	pause = max(minDelay, time.Duration(min(float64(delay)*factor, float64(MaxLife)))) + from
	if to > from { // derive the jitter from a hash, so that a repeated run behaves identically
		h := fnv.New64a()
		h.Write([]byte(strconv.Itoa(n) + at.state.ID + at.scope.key))
		pause += time.Duration(h.Sum64() % uint64(to-from))
	}
	return pause, p.allTime == nil || at.now.Add(pause).Sub(at.frame.Started.time()) < allTime, nil
}
