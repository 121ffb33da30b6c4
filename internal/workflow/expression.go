package workflow

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/internal/base/version"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/faults"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/jq"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/meter"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/values"
)

// template is a value in a workflow definition that may contain expressions.
type template interface {
	fill(at *activation, input any) (any, error)
}

type (
	literal        struct{ data any }
	listTemplate   []template
	objectTemplate []member
)

type member struct {
	key string
	template
}

// expression is a compiled jq program.
type expression struct {
	jq.Expression
	secrets []string // names of the secrets that the expression reads
}

var standardVariables = []string{"$context", "$input", "$output", "$task", "$workflow", "$runtime", secretsVariable}

var innerExpression = regexp.MustCompile(`\$\{\s*[.$]`)

// WholeValue is the hint shown for a string that embeds ${ } in other text.
const WholeValue = `an expression must be the whole value, such as ${ "Hello \(.name)!" }`

// unwrap returns the text within ${ }.
func unwrap(text string) (inner string, wrapped bool) {
	text = strings.TrimSpace(text)
	if strings.HasPrefix(text, "${") && strings.HasSuffix(text, "}") {
		return strings.TrimSpace(text[2 : len(text)-1]), true
	}
	return text, false
}

func isExpression(data any) bool {
	text, _ := data.(string)
	_, wrapped := unwrap(text)
	return wrapped
}

// template compiles data in which only strings within ${ } are expressions. It returns nil for a field that is left out.
func (c *compiler) template(n node) template {
	computed := false
	part := func(n node) template {
		t := c.template(n)
		_, fixed := t.(literal)
		computed = computed || !fixed
		return t
	}
	var t template
	switch data := n.data.(type) {
	case string:
		if c.Spend(meter.Cost{Steps: len(data) / 32}); isExpression(data) {
			return c.expression(n)
		}
		if strings.HasPrefix(data, "${") && !strings.Contains(data, "}") {
			n.problem("the expression has no closing brace; put quotes around one that has ' #' or a comma in it")
		} else if innerExpression.MatchString(data) {
			c.Spend(meter.Cost{Bytes: 128 + len(n.field)})
			c.program.Literals = append(c.program.Literals, n.place(""))
		}
		c.checkBraces(n, data)
	case []any:
		var items listTemplate
		for _, item := range n.items() {
			items = append(items, part(item))
		}
		t = items
	case map[string]any:
		var members objectTemplate
		for key, field := range n.members() {
			members = append(members, member{key, part(field)})
		}
		t = members
	}
	if n.given && !computed {
		return literal{n.data}
	}
	c.Spend(meter.Cost{Bytes: 96 * (len(values.Items(n.data)) + len(values.Object(n.data)))})
	return t
}

// expressionOrTemplate compiles a field in which a string is always an expression.
func (c *compiler) expressionOrTemplate(n node) template {
	if n.isString() {
		return c.expression(n)
	}
	return c.template(n)
}

// expression compiles jq, with or without ${ }. It returns nil for a field that is left out.
func (c *compiler) expression(n node) *expression {
	text, isScalar := values.ScalarText(n.data) // accept any scalar, because YAML parses "if: true" as a boolean
	if !isScalar {
		as[string](n, "an expression")
		return nil
	}
	c.computed++
	e := new(expression)
	e.Text, _ = unwrap(text)
	c.at = n.place("")
	switch err := c.compileOnce(e); {
	case err == nil:
		e.secrets = c.secretsOf(n, e)
		c.checkErrorDomain(n, e.Text)
		c.checkEnv(n, e)
	case innerExpression.MatchString(e.Text):
		n.problem("%s", WholeValue)
	case dashedSecret.MatchString(e.Text):
		n.problem("jq takes '-' for a minus: write $secrets[%q]", dashedSecret.FindStringSubmatch(e.Text)[1])
	default:
		n.problem("%v", err)
	}
	return e
}

// compileOnce compiles e, reusing the code of an identical expression if there is one.
func (c *compiler) compileOnce(e *expression) error {
	const ownBytes = 128
	name := [2]string{e.Text, strings.Join(c.variables, " ")}
	c.Spend(meter.Cost{Steps: (len(name[0]) + len(name[1])) / 8, Bytes: ownBytes})
	if same := c.expressions[name]; same != nil {
		e.Expression = same.Expression
		return nil
	}
	known := slices.Concat(standardVariables, c.variables)
	if c.program.Env != nil {
		known = append(known, envVariable)
	}
	if err := e.Compile(known, &c.Loading, c.lines == nil); err != nil {
		return explain(err, known)
	}
	if c.expressions == nil {
		c.expressions = map[[2]string]*expression{}
	}
	c.Spend(meter.Cost{Bytes: len(name[1])})
	c.expressions[name] = e
	return nil
}

// explain adds advice to the error for an unknown variable.
func explain(err error, known []string) error {
	var name jq.UnknownVariable
	switch unknown := errors.As(err, &name); {
	case name == "$authorization":
		return errors.New("$authorization is not supported: a run does not see its logins; give each call its authentication")
	case name == "$ENV":
		return errors.New("$ENV is not supported: write $env.NAME, and declare the name under " + EnvKey + " in document.metadata")
	case name == envVariable:
		return errors.New("unknown variable $env: declare its names under " + EnvKey + " in document.metadata")
	case unknown:
		return fmt.Errorf("%w%s", err, faults.Hint(string(name), known))
	}
	return err
}

func (l literal) fill(*activation, any) (any, error) { return l.data, nil }

func (t listTemplate) fill(at *activation, input any) (_ any, err error) {
	items := make([]any, len(t))
	for i, item := range t {
		if items[i], err = item.fill(at, input); err != nil {
			return nil, err
		}
	}
	return items, nil
}

func (t objectTemplate) fill(at *activation, input any) (_ any, err error) {
	members := make(map[string]any, len(t))
	for _, m := range t {
		if members[m.key], err = m.fill(at, input); err != nil {
			return nil, err
		}
	}
	return members, nil
}

func (e *expression) fill(at *activation, input any) (any, error) {
	return e.Evaluate(&at.meter, input, at.lookUp, e.secrets != nil)
}

// transform evaluates the template and returns a value for the run to store. A nil template returns the input. As the last argument, pass
// the value that the result will replace; that makes it faster to measure the result's size.
func (at *activation) transform(t template, input, before *value) (*value, error) {
	if t == nil {
		return input, nil
	}
	at.meter.Tails = &at.ledger.tails // let jq's + append in place; otherwise a loop that grows a list would copy it every time
	data, err := at.fill(t, input)
	if err != nil {
		at.enter(at.meter.Made) // count the failed expression's memory, which the append buffers may still hold
		at.tidy(meter.LightBytes / 2)
		return nil, err
	}
	return at.hold(data, before.data, "the result of an expression")
}

// evaluate evaluates t to a value that is small enough to be serialized. If t is nil, it returns input.
func (at *activation) evaluate(t template, input *value) (*value, error) {
	if t == nil {
		return input, nil
	}
	data, err := at.fill(t, input)
	if err != nil {
		return nil, err
	}
	v, err := at.keep(data, "the result of an expression")
	if err == nil {
		at.detach(v)
	}
	return v, err
}

// holds evaluates the condition e. As in jq, only false and null are falsy. "otherwise" is the result if e is nil.
func (at *activation) holds(e *expression, input *value, otherwise bool) (bool, error) {
	if e == nil {
		return otherwise, nil
	}
	data, err := at.fill(e, input)
	at.meter.Made = 0 // the result is temporary, so do not count it as the run's memory
	return data != nil && data != false, err
}

// fill evaluates t. All expressions in t share one budget, because their results are in memory at the same time.
func (at *activation) fill(t template, input *value) (any, error) {
	at.meter.Begin("an expression", meter.ExpressionSteps)
	defer at.meter.End()
	return t.fill(at, input.data)
}

func (at *activation) lookUp(name string) any {
	for v := at.scope.variables; v != nil; v = v.outer {
		if v.name != name {
			continue
		}
		if item, is := v.data.(loopItem); is {
			return values.Items(item.list.data)[item.at]
		}
		return v.data
	}
	switch root := at.state.Root; name {
	case jq.NowVariable:
		at.meter.UsedNow = true
		return float64(at.now.UnixMilli()) / 1000
	case envVariable:
		return at.program.Env
	case "$context":
		return at.state.Context.data
	case "$input":
		return cmp.Or(at.frame.Input, at.frame.Raw).data
	case "$output":
		return cmp.Or(at.output, at.rawOutput, new(value)).data
	case "$task":
		return map[string]any{
			"name": at.task.name, "reference": at.task.pointer, "definition": at.task.definition,
			"input": at.frame.Raw.data, "output": cmp.Or(at.rawOutput, new(value)).data, "startedAt": at.frame.Started.data(),
		}
	case "$workflow":
		about := map[string]any{"id": at.state.ID, "definition": at.program.definition, "input": root.Raw.data, "startedAt": root.Started.data()}
		if at.Headers != "" && at.meter.Spend(len(at.Headers)/16, 16*len(at.Headers)) == nil {
			about["headers"], _ = values.Decode([]byte(at.Headers))
		}
		return about
	case "$runtime":
		return map[string]any{"name": "Sidestep", "version": version.Number(), "metadata": map[string]any{}}
	}
	return nil // the compiler rejects all other names
}

// data returns the time m as the object that workflow expressions see.
func (m moment) data() any {
	return map[string]any{
		"iso8601": m.time().Format(time.RFC3339Nano),
		"epoch":   map[string]any{"seconds": int(m / 1000), "milliseconds": int(m)},
	}
}
