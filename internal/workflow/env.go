package workflow

import (
	"cmp"
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"github.com/itchyny/gojq"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/faults"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/jq"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/meter"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/values"
)

// EnvKey is the key in document.metadata that holds the values of $env. Overrides are written into the definition, so a run keeps
// the values that it started with and sends the same requests after a crash.
const EnvKey = ownPrefix + "env"

// envVariable is not in standardVariables because older workflows may declare their own $env, which takes precedence.
const envVariable = "$env"

// HasEnv reports whether a Program.Text has an EnvKey.
func HasEnv(text string) bool { return strings.Contains(text, `"`+EnvKey+`":`) }

// overrideEnv applies overrides to the $env values that the definition declares. Numbers and booleans keep their types.
func overrideEnv(definition any, overrides map[string]string, lines map[string]int) (problems Problems) {
	env := values.Object(values.Object(values.Object(values.Object(definition)["document"])["metadata"])[EnvKey])
	for name, usual := range env {
		text, given := overrides[name]
		if !given || values.IsContainer(usual) {
			continue
		}
		env[name] = text
		if _, isText := usual.(string); isText || usual == nil {
			continue
		}
		if env[name], _ = values.Decode([]byte(text)); reflect.TypeOf(env[name]) != reflect.TypeOf(usual) {
			field := "document.metadata." + EnvKey + "." + name
			problems = append(problems, Problem{
				Line: lines[field], Field: field, Message: "is " + values.KindOf(usual) + ", and cannot be overridden by " + faults.Shorten(string(values.Encode(text))),
			})
		}
	}
	return problems.Distinct()
}

func (c *compiler) declareEnv(n node) {
	c.program.Env = values.Object(n.data)
	for name, entry := range n.members() {
		switch text, isScalar := values.ScalarText(entry.data); {
		case !variableName.MatchString(name):
			entry.problem("want a name of letters, digits and '_'")
		case entry.data == nil:
			entry.problem("has no value: give it one with --env %s=VALUE, in spec.env of its SidestepWorkflow, or in env of a test", name)
		case !isScalar:
			entry.problem("want a text, a number or a boolean, got %s", values.KindOf(entry.data))
		case isExpression(text):
			entry.problem("want a value, and no expression")
		default:
			c.allowHostsIn(text)
		}
	}
}

// envMention matches $env.NAME in jq, either bare or interpolated into a string as \($env.NAME).
var envMention = regexp.MustCompile(`\\\(\s*\$env\.(\w+)\s*\)|\$env\.(\w+)`)

// joinedStrings matches the plus between two strings.
var joinedStrings = regexp.MustCompile(`"\s*\+\s*"`)

// withEnvSpeltOut replaces each $env.NAME in an expression with its value. The result may be invalid jq, so use it only to look
// for URLs.
func (c *compiler) withEnvSpeltOut(text string) string {
	if c.program.Env == nil || !strings.Contains(text, envVariable) {
		return text
	}
	return joinedStrings.ReplaceAllString(envMention.ReplaceAllStringFunc(text, func(mention string) string {
		found := envMention.FindStringSubmatch(mention)
		value, _ := values.ScalarText(c.program.Env[found[1]+found[2]])
		if c.Spend(meter.Cost{Steps: len(value)}); found[1] != "" {
			return value
		}
		return `"` + value + `"`
	}), "")
}

// leadingEnv matches an expression whose result begins with $env.NAME.
var leadingEnv = regexp.MustCompile(`^\$env\.(\w+)\s*(?:$|\+)|^"\\\(\s*\$env\.(\w+)\s*\)`)

// envAtStart checks whether the expression at n starts with a declared $env.NAME. It returns the expression and NAME, or "", "".
func (c *compiler) envAtStart(n node) (text, name string) {
	text, wrapped := unwrap(values.TextOf(n.data))
	found := leadingEnv.FindStringSubmatch(text)
	if !wrapped || found == nil || slices.Contains(c.variables, envVariable) || c.program.Env[found[1]+found[2]] == nil {
		return "", ""
	}
	return text, found[1] + found[2]
}

func (c *compiler) checkEnvAsDuration(n node) {
	if text, name := c.envAtStart(n); text == envVariable+"."+name {
		if _, err := signedDuration(c.program.Env[name]); err != nil {
			c.envTrap(n, name, err.Error())
		}
	}
}

func (c *compiler) checkEnvAsURL(n node) {
	if text, name := c.envAtStart(n); name != "" {
		if start := strings.ToLower(c.withEnvSpeltOut(text)); !strings.HasPrefix(start, `"http://`) && !strings.HasPrefix(start, `"https://`) {
			c.envTrap(n, name, "want a URL that begins with http:// or https://, got "+string(values.Encode(c.program.Env[name])))
		}
	}
}

// envTrap warns that a $env value would make a task fail. It is only a warning, because the workflow may skip the task when $env has that
// value.
func (c *compiler) envTrap(n node, name, why string) {
	if trap := n.place(faults.Shorten("will fail with this value of $env." + name + ": " + why)); !slices.Contains(c.program.EnvTraps, trap) {
		c.program.EnvTraps = append(c.program.EnvTraps, trap)
	}
}

// checkEnv reports a problem for each $env.NAME that e reads but the document does not declare.
func (c *compiler) checkEnv(n node, e *expression) {
	if !slices.Contains(e.Variables, envVariable) || slices.Contains(c.variables, envVariable) || slices.Contains(c.variables, jq.AnyVariable) {
		return
	}
	c.Spend(meter.Cost{Steps: 100 + 4*len(e.Text)})
	query, _ := gojq.Parse(e.Text) // cannot fail: the same text has already compiled
	names, isOwn := envNamesIn(query)
	for _, name := range names {
		if _, declared := c.program.Env[name]; !declared && !isOwn {
			n.problem("$env has no %.40q: add it to %s in document.metadata%s", name, EnvKey, faults.Hint(name, slices.Sorted(maps.Keys(c.program.Env))))
		}
	}
}

// envNamesIn returns the fields of $env that query reads, and whether query binds its own variable named $env.
func envNamesIn(query *gojq.Query) (names []string, isOwn bool) {
	jq.EachNode(reflect.ValueOf(query), func(node any) {
		switch n := node.(type) {
		case *gojq.Pattern:
			isOwn = isOwn || n.Name == envVariable
		case *gojq.PatternObject:
			isOwn = isOwn || n.Key == envVariable
		case *gojq.FuncDef:
			isOwn = isOwn || slices.Contains(n.Args, envVariable)
		case *gojq.Term:
			if n.Func == nil || n.Func.Name != envVariable || len(n.SuffixList) == 0 || n.SuffixList[0].Index == nil {
				return
			}
			index := n.SuffixList[0].Index
			quoted := cmp.Or(index.Str, new(gojq.String))
			if index.Start != nil && index.Start.Term != nil {
				quoted = cmp.Or(index.Start.Term.Str, quoted)
			}
			if name := cmp.Or(index.Name, quoted.Str); name != "" {
				names = append(names, name)
			}
		}
	})
	return names, isOwn
}
