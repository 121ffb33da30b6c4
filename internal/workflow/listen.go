package workflow

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/internal/base/notation"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/faults"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/jq"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/meter"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/regexps"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/validation"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/values"
)

// To match an event to a listening run, we compute a name for each and compare them. The name is a hash of the filter and the correlation
// values: correlate.from for the event, correlate.expect for the run. So a filter cannot use any other data of the run.
//
// Numbers are hashed as strings, because attributes are strings. Since 7.0 should match 7, it gets two names: the "usual" name hashes "7",
// and the "written" name hashes "7.0". Earlier releases know only the written name.

// Filter is the event filter of a listen task. It holds only the conditions that are the same for all runs, such as the event type. It is
// immutable and safe for concurrent use.
type Filter struct {
	// Text is the filter as JSON, for CompileFilter.
	Text string
	// Attributes are the filter's attributes with fixed values.
	Attributes map[string]string

	patterns   map[string]*notation.Pattern // keyed by attribute name
	conditions map[string]*expression       // keyed by attribute name or "data"
	from       []*expression
	memory     int
}

// CompileFilter rebuilds a Filter from its Text.
func CompileFilter(text string) (*Filter, error) {
	data, err := values.Decode([]byte(text))
	if err != nil {
		return nil, fmt.Errorf("read filter: %w", err)
	}
	c := &compiler{program: new(Program), misspelt: map[string]bool{}}
	var f *Filter
	if c.guarded(func() { f = c.filter(node{c: c, data: data, given: true}) }); len(c.problems) > 0 {
		return nil, c.problems
	}
	f.memory = 4*len(text) + c.Spent.Bytes
	return f, nil
}

// Memory estimates the bytes used by a Filter that CompileFilter returned.
func (f *Filter) Memory() int { return f.memory }

func (c *compiler) filter(n node) *Filter {
	f := &Filter{Attributes: map[string]string{}, patterns: map[string]*notation.Pattern{}, conditions: map[string]*expression{}}
	for name, attribute := range n.get("with").members() {
		switch text, isScalar := values.ScalarText(attribute.data); {
		case !attributeName.MatchString(name):
			attribute.problem("the name of an attribute has only lower-case letters and digits")
		case isScalar && isExpression(text):
			f.conditions[name] = c.eventExpression(attribute)
		case name == "data":
			attribute.problem("want a condition, such as ${ .total > 100 }")
		case !isScalar:
			attribute.problem("want a text, or a condition within ${ }")
		default:
			if p := c.valuePattern(attribute, text); p != nil {
				f.patterns[name] = p
			} else {
				f.Attributes[name] = text
			}
		}
	}
	correlate := map[string]any{}
	for name, correlation := range n.get("correlate").members() {
		from := correlation.only("from", "expect").need("from")
		f.from, correlate[name] = append(f.from, c.eventExpression(from)), map[string]any{"from": from.data}
	}
	f.Text = string(values.Encode(map[string]any{"with": maps.Collect(maps.All(values.Object(n.get("with").data))), "correlate": correlate}))
	return f
}

// valuePattern compiles an attribute value as a regular expression. It returns nil if the value must be matched literally.
func (c *compiler) valuePattern(n node, text string) *notation.Pattern {
	if notation.IsLiteral(text) {
		return nil
	}
	parsing := regexps.ParsingCost(text)
	c.Spend(meter.Cost{Steps: 2 * parsing.Steps})
	p, err := notation.CompilePattern(text)
	if err != nil {
		c.program.BadPatterns = append(c.program.BadPatterns, n.place(faults.Shorten(err.Error())))
		return nil
	}
	c.Spend(meter.Cost{Steps: p.Size, Bytes: 1024 + 176*p.Size + parsing.Bytes})
	return p
}

// eventExpression compiles an expression that sees only an event.
func (c *compiler) eventExpression(n node) *expression {
	e := c.expression(n)
	if e == nil {
		return nil
	}
	for _, name := range e.Variables {
		if name != jq.MeterVariable && name != jq.NowVariable {
			n.problem("cannot use %s, as it sees only the event; compare with the run's data in correlate.expect", name)
		}
	}
	return e
}

// Correlates reports whether the filter routes each event to specific runs, rather than to all listening runs.
func (f *Filter) Correlates() bool { return len(f.from) > 0 }

// Names returns the keys (Wait.Name) by which to find the runs that wait for event. A correlation value such as 7.0 gives two keys: first
// for 7, then for 7.0. The result is nil if the event does not match or an expression fails. For gate and giveWay, see Run.
func (f *Filter) Names(event Message, clock func() time.Time, gate Gate, giveWay GiveWay) []string {
	for name, text := range f.Attributes {
		if event.Attributes[name] != text {
			return nil
		}
	}
	at := activation{Run: &Run{Gate: gate, GiveWay: giveWay}}
	at.startMeter(clock)
	defer at.meter.LeaveGate()
	for name, p := range f.patterns {
		if text := event.Attributes[name]; at.meter.Spend(p.Size*len(text)/8, 0) != nil || !p.Matches(text) {
			return nil
		}
	}
	if len(f.conditions)+len(f.from) == 0 {
		return waitNames(f, nil)
	}
	envelope, _ := event.envelope("the event") // if the data cannot be decoded, filter without it
	for name, condition := range f.conditions {
		if holds, err := at.holds(condition, &value{data: values.Object(envelope)[name]}, true); err != nil || !holds {
			return nil
		}
	}
	correlated := make([]any, len(f.from))
	remaining := MaxData
	for i, from := range f.from {
		data, err := at.fill(from, &value{data: envelope})
		if remaining -= jq.Shallow(data).Bytes; err != nil || !correlatable(data) || remaining < 0 {
			return nil
		}
		correlated[i] = values.CloneTop(data) // copy it, because a substring would keep the whole string alive
	}
	return waitNames(f, correlated)
}

// correlatable reports whether data is a text, a number or a boolean.
func correlatable(data any) bool { return data != nil && !values.IsContainer(data) }

// waitNames hashes a filter and its correlation values into one or two keys, which match events to waiting runs. The first key
// uses canonical numbers (7 for 7.0). If any number is not canonical, a second key uses the original spelling.
func waitNames(f *Filter, correlated []any) []string {
	usual, written := []any{f.Text}, []any{f.Text}
	for _, data := range correlated {
		text, _ := values.ScalarText(data)
		written = append(written, text)
		if number, is := validation.AsJSON(data).(json.Number); is {
			text = usualText(number)
		}
		usual = append(usual, text)
	}
	return slices.Compact([]string{shortHash(string(values.Encode(usual))), shortHash(string(values.Encode(written)))})
}

// usualText returns the canonical form of a number: all digits for an integer, and float64 precision (as in jq) for a fraction.
func usualText(number json.Number) string {
	rounded, err := number.Float64()
	switch d := validation.DecimalOf(number); {
	case err != nil || d.Exponent > values.MaxDigits:
		return string(number)
	case rounded == 0:
		return "0"
	case d.Exponent < 0:
		return string(values.Encode(rounded))
	case d.Negative:
		return "-" + d.Digits + strings.Repeat("0", d.Exponent)
	default:
		return d.Digits + strings.Repeat("0", d.Exponent)
	}
}

// shortHash returns the first 12 bytes of the SHA-256 of text, in hex.
func shortHash(text string) string {
	sum := sha256.Sum256([]byte(text))
	return hex.EncodeToString(sum[:12])
}

type listenTask struct {
	filters []*Filter
	expect  listTemplate // the correlate.expect values, one list per filter
	all     bool
	read    string
}

func (c *compiler) listenTask(task node) body {
	n := task.get("listen").only("to", "read")
	to := n.need("to").only("one", "any", "all", "until")
	const loop = "put the listen into a for, or lead back to it with then"
	task.get("foreach").refuse(loop)
	to.get("until").refuse(loop)
	t := listenTask{all: to.get("all").given, read: n.get("read").oneOf("data", "envelope", "raw")}
	filters := slices.Concat(to.get("any").items(), to.get("all").items())
	if to.get("one").given {
		filters = append(filters, to.get("one"))
	}
	switch kinds := slices.DeleteFunc([]string{"one", "any", "all"}, func(kind string) bool { return !to.get(kind).given }); {
	case to.isObject() && len(kinds) != 1:
		to.problem("want one of one, any and all")
	case t.all && len(filters) == 0:
		to.get("all").problem("is empty")
	case len(filters) > MaxCalls:
		to.problem("has more than %d filters", MaxCalls)
	case len(filters) == 0: // without filters, any event matches
		filters = []node{{c: c}}
	}
	for _, filter := range filters {
		filter.only("with", "correlate").need("with")
		var expect listTemplate
		for _, correlation := range filter.get("correlate").members() {
			if correlation.isObject() && !correlation.get("expect").given {
				correlation.problem("without expect is not supported: give the value that this run waits for, such as ${ .id }")
			}
			if text, _ := correlation.get("expect").data.(string); !isExpression(text) && strings.IndexAny(text, ".$") == 0 {
				correlation.get("expect").problem("would be taken as a text; write ${ %.60s }", text)
			}
			expect = append(expect, c.template(correlation.get("expect")))
		}
		f := c.filter(filter)
		t.filters, t.expect = append(t.filters, f), append(t.expect, expect)
		c.waits++
		if !slices.ContainsFunc(c.program.Filters, func(other *Filter) bool { return other.Text == f.Text }) {
			c.program.Filters = append(c.program.Filters, f)
		}
	}
	c.program.Listens = append(c.program.Listens, n.place(""))
	return t
}

// resume waits for the listen task's events. In the task's saved state, Items lists the Wait.Name of each awaited event. When an event
// arrives, resume stores it in Outputs and sets its entry in Items to nil.
func (t listenTask) resume(at *activation) (*value, error) {
	f := at.frame
	if f.Items == nil {
		if err := t.begin(at); err != nil {
			return nil, err
		}
	}
	names, _ := f.Items.data.([]any)
	events, _ := f.Outputs.data.([]any)
	for {
		var waits []Wait
		var wanted []string
		slots := map[string]int{}
		for i, written := range slices.Backward(names) {
			if written, waiting := written.(string); waiting {
				slots[written], slots[cmp.Or(f.UsualNames[written], written)] = i, i
			}
		}
		for _, name := range slices.Sorted(maps.Keys(slots)) {
			waits, wanted = append(waits, Wait{Name: name, Event: true}), append(wanted, name)
		}
		if len(wanted) == 0 {
			return at.keep(events, "the events")
		}
		l := at.takeMail(wanted...)
		if l == nil {
			return nil, at.await(waits...)
		}
		at.meter.Needs(MemoryOf(l.Data))
		event, err := l.read(t.read, "the event")
		if err != nil {
			return nil, err
		}
		taken, err := newValue(event, "the event")
		if err != nil {
			return nil, err
		}
		at.entered, at.meter.Kept = at.entered+taken.memory, at.meter.Kept+taken.memory
		slot := 0
		if t.all {
			slot = slots[l.For]
			names[slot] = nil
		} else {
			clear(names)
		}
		if err := at.collect(f.Outputs, slot, taken); err != nil {
			return nil, err
		}
	}
}

func (t listenTask) begin(at *activation) error {
	expected, err := at.fill(t.expect, at.frame.Input)
	if err != nil {
		return err
	}
	names, _ := expected.([]any)
	at.frame.UsualNames = map[string]string{}
	for i, f := range t.filters {
		correlated, _ := names[i].([]any)
		if i := slices.IndexFunc(correlated, func(data any) bool { return !correlatable(data) }); i >= 0 {
			return faults.ExpressionError("correlate.expect is %s, want a text or a number", values.KindOf(correlated[i]))
		}
		both := waitNames(f, correlated)
		if names[i] = both[len(both)-1]; len(both) > 1 {
			at.frame.UsualNames[both[1]] = both[0]
		}
	}
	events := 1
	if t.all {
		events = len(names)
	}
	at.frame.Items, at.frame.Outputs = &value{data: names, size: 2 * values.NodeSize * len(names)}, emptyList(events)
	return nil
}
