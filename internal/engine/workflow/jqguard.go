package workflow

import (
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/itchyny/gojq"
)

// The meter counts jq's instructions, but one instruction can do any amount of work: "x" * 1e9 takes a gigabyte, and tojson
// never ends on a list that was doubled sixty times. So each expression is rewritten. Every operator and builtin that can
// be dear is replaced by a function that first charges the meter with its cost (jqcost.go):
//
//	.a + .b | tojson   becomes   def _op_add(l; r): r as $r | l as $l | _charge($_meter; "+"; $l; $r) | $l + $r;
//	                             def _tojson: tojson; def tojson: _charge($_meter; "deep"; null; null) | _tojson;
//	                             _op_add(.a; .b) | tojson
//
// A builtin without a known cost is refused. So are names that begin with "_", which leaves them to us.

const (
	meterVariable = "$_meter"
	nowVariable   = "$_now"
)

// guard rewrites one expression.
type guard struct {
	definitions map[string]string // to put before the expression, by name and arity
	variables   map[string]bool   // that it mentions
	called      map[string]bool   // functions that are not among the builtins
	defined     map[string]bool   // by the expression itself
	patterns    patterns
	loading     *loading
	err         error
}

func (e *expression) compile(known []string, l *loading) error {
	if len(e.text) > maxExpression {
		return fmt.Errorf("an expression has %d KiB at most", maxExpression>>10)
	}
	l.spend(cost{steps: 100 + 4*len(e.text) + len(e.text)*len(e.text)/4096})
	query, err := gojq.Parse(e.text)
	if err != nil {
		return fmt.Errorf("is not jq: %w", err)
	}
	g := guard{
		definitions: map[string]string{}, variables: map[string]bool{}, called: map[string]bool{}, defined: map[string]bool{},
		patterns: patterns{}, loading: l,
	}
	g.walk(reflect.ValueOf(query))
	if err := g.prepend(query); err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(g.variables)) {
		if slices.Contains(known, name) || slices.Contains(known, anyVariable) || name == meterVariable || name == nowVariable {
			e.variables = append(e.variables, name)
		}
	}
	e.code, err = gojq.Compile(query, gojq.WithVariables(e.variables), gojq.WithFunction("_charge", 4, 4, g.patterns.charge))
	if err == nil {
		l.spend(compiling(e.code).plus(cost{bytes: 2 * len(e.text)}))
		return nil
	}
	switch name, unknown := strings.CutPrefix(err.Error(), "variable not defined: "); {
	case name == "$authorization":
		return errors.New("$authorization is not supported: a run does not see its logins; give each call its authentication")
	case unknown:
		return fmt.Errorf("unknown variable %s%s", name, hint(name, known))
	}
	return fmt.Errorf("is not jq: %w", err)
}

// prepend puts the definitions that the rewritten query needs in front of it.
func (g *guard) prepend(query *gojq.Query) error {
	for _, function := range slices.Sorted(maps.Keys(g.called)) {
		name, arity, _ := strings.Cut(function, "/")
		if !g.defined[function] {
			return fmt.Errorf("jq has no function %s here%s", function, nearestBuiltin(function))
		}
		// Outside of its own definition's scope, the name must not reach a builtin.
		n, _ := strconv.Atoi(arity)
		g.definitions[function] = "def " + name + parameters("p", n) + `: error("` + function + ` is not defined here");`
	}
	if g.err != nil || len(g.definitions) == 0 {
		return g.err
	}
	var text strings.Builder
	for _, function := range slices.Sorted(maps.Keys(g.definitions)) {
		text.WriteString(g.definitions[function])
	}
	front, err := gojq.Parse(text.String() + " .")
	if err != nil {
		return fmt.Errorf("is not jq: %w", err)
	}
	query.FuncDefs, g.variables[meterVariable] = append(front.FuncDefs, query.FuncDefs...), true
	return nil
}

// walk rewrites all nodes of a syntax tree, the inner ones first.
func (g *guard) walk(v reflect.Value) {
	switch v.Kind() {
	case reflect.Slice:
		for i := range v.Len() {
			g.walk(v.Index(i))
		}
	case reflect.Pointer:
		if !v.IsNil() {
			for i := range v.Elem().NumField() {
				g.walk(v.Elem().Field(i))
			}
			g.rewrite(v.Interface())
		}
	}
}

func (g *guard) rewrite(node any) {
	switch n := node.(type) {
	case *gojq.Import:
		g.err = errors.New("jq's modules are not supported")
	case *gojq.FuncDef:
		g.defined[signature(g.own(n.Name), len(n.Args))] = true
		for _, parameter := range n.Args {
			g.defined[signature(g.own(parameter), 0)] = true
		}
	case *gojq.Pattern:
		g.own(n.Name)
	case *gojq.PatternObject:
		g.variable(n.Key)
		n.KeyQuery = g.charged(n.KeyQuery, "key")
	case *gojq.ObjectKeyVal:
		g.variable(n.Key)
	case *gojq.Index:
		if !n.IsSlice {
			n.Start = g.charged(n.Start, "key")
		}
	case *gojq.String:
		if n.Queries != nil {
			g.format(n.Format)
		}
	case *gojq.Func:
		g.function(n)
	case *gojq.Term:
		g.term(n)
	case *gojq.Query:
		g.operator(n)
	}
}

// own refuses a name of ours.
func (g *guard) own(name string) string {
	if strings.HasPrefix(strings.TrimPrefix(name, "$"), "_") && name != "$_" {
		g.err = fmt.Errorf("%s: names that begin with '_' are reserved", name)
	}
	return name
}

func (g *guard) variable(name string) {
	if strings.HasPrefix(name, "$") {
		g.variables[g.own(name)] = true
	}
	if name == "$ENV" {
		g.err = errors.New("$ENV is not supported: pass the value in the input")
	}
}

func (g *guard) function(f *gojq.Func) {
	if strings.HasPrefix(f.Name, "$") {
		g.variable(f.Name)
		return
	}
	g.use(g.own(f.Name), len(f.Args))
	if rule := builtins[signature(f.Name, len(f.Args))]; rule.cost == "regexp" || rule.cost == "regexps" {
		g.checkPattern(f)
	}
}

// use notes the call of a function.
func (g *guard) use(name string, arity int) {
	function := signature(name, arity)
	rule, isBuiltin := builtins[function]
	switch {
	case !isBuiltin:
		g.called[function] = true
	case rule != builtin{}:
		g.definitions[function] = rule.definition(name, arity)
		if name == "now" {
			g.variables[nowVariable] = true
		}
	}
}

// checkPattern wants a regular expression to be written out: gojq keeps each one that it has compiled.
func (g *guard) checkPattern(f *gojq.Func) {
	constants := f.Args
	if strings.HasSuffix(f.Name, "sub") {
		constants = slices.Delete(slices.Clone(f.Args), 1, 2)
	}
	for _, arg := range constants {
		if t := arg.Term; t == nil || t.SuffixList != nil || t.Type != gojq.TermTypeNull && (t.Str == nil || t.Str.Queries != nil) {
			g.err = fmt.Errorf("%s: want a regular expression and flags that are written out, not computed", f.Name)
			return
		}
	}
	written, flags := f.Args[0].Term.Str, ""
	if written == nil {
		return
	}
	if len(constants) > 1 && constants[1].Term.Str != nil && strings.Contains(constants[1].Term.Str.Str, "i") {
		flags = "(?i)"
	}
	p, err := g.loading.pattern(flags, written.Str)
	if err != nil {
		g.err = fmt.Errorf("%s: %w", f.Name, err)
		return
	}
	// gojq compiles it twice, when it is first used.
	g.loading.spend(cost{steps: parsingPattern(flags+written.Str).steps + p.size, bytes: p.memory}.times(2))
	written.Str, g.patterns[p.runnable] = p.runnable, p
}

// format notes the function that gojq calls for @name, or for \( ) without a format.
func (g *guard) format(name string) {
	switch name {
	case "", "@text":
		g.use("tostring", 0)
	case "@json":
		g.use("tojson", 0)
	default:
		if _, known := builtins["_to"+name[1:]+"/0"]; !known {
			g.err = fmt.Errorf("jq has no format %s here", name)
			return
		}
		g.use("_to"+name[1:], 0)
	}
}

func (g *guard) term(t *gojq.Term) {
	switch t.Type {
	case gojq.TermTypeRecurse:
		g.use("recurse", 0)
	case gojq.TermTypeFormat:
		g.format(t.Format)
	}
	for i := 0; i < len(t.SuffixList); i++ {
		if t.SuffixList[i].Iter { // .[] copies its list: a.b[].c becomes (a.b | charge)[].c
			before := *t
			before.SuffixList = t.SuffixList[:i:i]
			*t = gojq.Term{Type: gojq.TermTypeQuery, Query: g.charged(&gojq.Query{Term: &before}, "shallow"), SuffixList: t.SuffixList[i:]}
			i = 0
		}
	}
}

// charged returns a query that charges a cost for each result of q, which may be nil.
func (g *guard) charged(q *gojq.Query, cost string) *gojq.Query {
	if q == nil || q.Term != nil && q.Term.Type == gojq.TermTypeNumber {
		return q
	}
	name := "_charge_" + cost
	g.definitions[name] = "def " + name + "(f): f | " + chargeCall(cost, "null", "null") + ";"
	return call(name, q)
}

func (g *guard) operator(q *gojq.Query) {
	symbol := ""
	if q.Op != 0 {
		symbol = q.Op.String()
	}
	arithmetic := func(symbol string) string { return chargeCall(symbol, "$l", "$r") + " | $l " + symbol + " $r" }
	var body string
	switch symbol {
	case "+", "-", "*", "/", "%", "==", "!=", "<", "<=", ">", ">=":
		body = "r as $r | l as $l | " + arithmetic(symbol)
	case "=", "|=", "//=":
		body = chargeCall("assign", pathsOf("l"), "null") + " | l " + symbol + " r"
	case "+=", "-=", "*=", "/=", "%=":
		body = "r as $r | " + chargeCall("assign", pathsOf("l"), "null") + " | l |= (. as $l | " + arithmetic(symbol[:1]) + ")"
	default:
		return
	}
	name := "_op" + strconv.Itoa(int(q.Op))
	g.definitions[name] = "def " + name + "(l; r): " + body + ";"
	*q = gojq.Query{FuncDefs: q.FuncDefs, Term: call(name, q.Left, q.Right).Term}
}

func call(name string, args ...*gojq.Query) *gojq.Query {
	return &gojq.Query{Term: &gojq.Term{Type: gojq.TermTypeFunc, Func: &gojq.Func{Name: name, Args: args}}}
}

func chargeCall(cost, a, b string) string {
	return "_charge(" + meterVariable + `; "` + cost + `"; ` + a + "; " + b + ")"
}

// pathsOf returns jq for the list of the paths of f.
func pathsOf(f string) string {
	return "[path(" + f + ") | " + chargeCall("path", "null", "null") + "]"
}

func signature(name string, arity int) string { return name + "/" + strconv.Itoa(arity) }

// parameters returns "(p0; p1)" for the prefix p and an arity of 2.
func parameters(prefix string, arity int) string {
	if arity == 0 {
		return ""
	}
	names := make([]string, arity)
	for i := range names {
		names[i] = prefix + strconv.Itoa(i)
	}
	return "(" + strings.Join(names, "; ") + ")"
}
