package jq

import (
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/itchyny/gojq"

	"github.com/sidestep-dev/sidestep/internal/workflow/internal/meter"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/values"
)

// The meter counts jq instructions, but one instruction can do any amount of work: "x" * 1e9 allocates a gigabyte, and tojson
// never finishes on a list that was doubled sixty times. So each expression is rewritten. Every operator and builtin that can be
// expensive is replaced by a function that first charges its cost (cost.go) to the meter:
//
//	.a * .b | keys   becomes   def _op(l; r): r as $r | l as $l | _charge($_meter; "*"; $l; $r) | $l * $r;
//	                           def _charged_keys: _charge($_meter; "each"; null; null) | keys; def keys: _charged_keys;
//	                           _op(.a; .b) | keys
//
// Each new list item and object also counts against the limits, so an expression cannot fill memory with many cheap steps. We reject
// builtins whose cost is unknown, and names that start with "_", which are reserved for the generated code.

// MaxExpression bounds the text of an expression, in bytes.
const MaxExpression = 16 << 10

// The rewritten code reads these variables. The caller of Evaluate supplies the time, in seconds.
const (
	MeterVariable = "$_meter"
	NowVariable   = "$_now"
)

// guard rewrites one jq expression so that its work is metered.
type guard struct {
	definitions map[string]string // jq definitions to prepend, keyed by name/arity
	hiding      map[string]string // definitions that shadow builtins; prepended last, so that the wrappers see the originals
	variables   map[string]bool   // variables that the expression mentions
	called      map[string]bool   // non-builtin functions that the expression calls
	defined     map[string]bool   // functions that the expression defines
	patterns    patterns
	loading     *meter.Loading
	stored      bool // the definition is a stored one; be lenient, so that runs from earlier releases can continue
	shortened   bool // allow reserved names, because addShortcuts has inserted some
	err         error
}

// Compile compiles e.Text, which may read the known variables. stored is true for a definition that an earlier release may have accepted.
func (e *Expression) Compile(known []string, l *meter.Loading, stored bool) error {
	if len(e.Text) > MaxExpression {
		return fmt.Errorf("an expression has %d KiB at most", MaxExpression>>10)
	}
	parse := func() (*gojq.Query, error) {
		l.Spend(meter.Cost{Steps: 100 + 4*len(e.Text) + len(e.Text)*len(e.Text)/4096})
		return gojq.Parse(e.Text)
	}
	query, err := parse()
	if err != nil {
		return fmt.Errorf("is not jq: %w", err)
	}
	e.path = fieldPathOf(e.Text)
	g := guard{variables: map[string]bool{}, called: map[string]bool{}, defined: map[string]bool{}, patterns: patterns{}, loading: l, stored: stored}
	if err := g.rewriteAll(query); err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(g.variables)) {
		if slices.Contains(known, name) || slices.Contains(known, AnyVariable) || name == MeterVariable || name == NowVariable {
			e.Variables = append(e.Variables, name)
		}
	}
	if e.code, err = g.compile(query, e); err != nil || !strings.Contains(e.Text, "reduce") && !strings.Contains(e.Text, "IN") {
		return err
	}
	// Compile a second, optimized version if that could help. Skip expressions that never use the meter variable: they contain no expensive
	// operation.
	if query, _ = parse(); !g.variables[MeterVariable] || !addShortcuts(query, g.defined, l) {
		return nil
	}
	g.shortened = true
	if err = g.rewriteAll(query); err == nil {
		e.shortened, err = g.compile(query, e)
	}
	return err
}

func (g *guard) compile(query *gojq.Query, e *Expression) (*gojq.Code, error) {
	code, err := gojq.Compile(query, append(slices.Clip(natives), gojq.WithVariables(e.Variables), gojq.WithFunction("_search", 4, 4, g.patterns.search))...)
	if err != nil {
		if name, unknown := strings.CutPrefix(err.Error(), "variable not defined: "); unknown {
			return nil, UnknownVariable(name)
		}
		return nil, fmt.Errorf("is not jq: %w", err)
	}
	g.loading.Spend(meter.Compiling(code).Plus(meter.Cost{Bytes: 2 * len(e.Text)}))
	return code, nil
}

// rewriteAll rewrites a query to count its own cost, and prepends the jq helper functions that the new code calls.
func (g *guard) rewriteAll(query *gojq.Query) error {
	g.definitions, g.hiding = map[string]string{}, map[string]string{}
	EachNode(reflect.ValueOf(query), g.rewrite)
	for _, function := range slices.Sorted(maps.Keys(g.called)) {
		name, arity, _ := strings.Cut(function, "/")
		if !g.defined[function] {
			return fmt.Errorf("jq has no function %s here%s", function, nearestBuiltin(function))
		}
		// A user-defined function may have the name of a builtin whose cost we do not count. A call outside the function's scope would
		// reach that builtin. Prevent this with a top-level definition that raises an error.
		n, _ := strconv.Atoi(arity)
		g.hiding[function] = "def " + name + parameters("p", n) + `: error("` + function + ` is not defined here");`
	}
	if g.err != nil || len(g.definitions)+len(g.hiding) == 0 {
		return g.err
	}
	var text strings.Builder
	for _, definitions := range []map[string]string{g.definitions, g.hiding} {
		for _, function := range slices.Sorted(maps.Keys(definitions)) {
			text.WriteString(definitions[function])
		}
	}
	front, err := gojq.Parse(text.String() + " .")
	if err != nil {
		return fmt.Errorf("is not jq: %w", err)
	}
	query.FuncDefs, g.variables[MeterVariable] = append(front.FuncDefs, query.FuncDefs...), true
	return nil
}

// EachNode visits all nodes of a syntax tree, the inner ones first.
func EachNode(v reflect.Value, visit func(node any)) {
	switch v.Kind() {
	case reflect.Slice:
		for i := range v.Len() {
			EachNode(v.Index(i), visit)
		}
	case reflect.Pointer:
		if !v.IsNil() {
			for i := range v.Elem().NumField() {
				EachNode(v.Elem().Field(i), visit)
			}
			visit(v.Interface())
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
			g.interpolation(n)
		}
	case *gojq.Try:
		if n.Catch != nil { // charge for the caught error's text, which may quote a whole input
			n.Catch = pipe(g.charge("shallow"), n.Catch)
		}
	case *gojq.Func:
		g.function(n)
	case *gojq.Term:
		g.term(n)
	case *gojq.Query:
		g.operator(n)
	}
}

// own returns a user-chosen name unchanged, and sets g.err if the name is reserved.
func (g *guard) own(name string) string {
	if strings.HasPrefix(strings.TrimPrefix(name, "$"), "_") && name != "$_" && !g.shortened {
		g.err = fmt.Errorf("%s: names that begin with '_' are reserved", name)
	}
	return name
}

func (g *guard) variable(name string) {
	if strings.HasPrefix(name, "$") {
		g.variables[g.own(name)] = true
	}
	if name == "$ENV" {
		g.err = UnknownVariable(name)
	}
}

func (g *guard) function(f *gojq.Func) {
	if strings.HasPrefix(f.Name, "$") {
		g.variable(f.Name)
		return
	}
	g.use(g.own(f.Name), len(f.Args))
	if builtins[signature(f.Name, len(f.Args))].searches {
		g.checkPattern(f)
	}
}

// use records a call to a function and adds the definitions that the call needs.
func (g *guard) use(name string, arity int) {
	function := signature(name, arity)
	rule, isBuiltin := builtins[function]
	switch {
	case shortcuts[function] != "":
		g.definitions[function] = shortcuts[function]
	case !isBuiltin:
		g.called[function] = true
	case rule != builtin{}:
		g.definitions[function], g.hiding[function] = rule.definitions(name, arity)
		if name == "now" {
			g.variables[NowVariable] = true
		}
	}
}

// interpolation rewrites a jq string such as "a\(.b)", so that its parts and each string it produces count against the limits.
func (g *guard) interpolation(s *gojq.String) {
	format := g.format(s.Format)
	for i, part := range s.Queries {
		if part.Term.Str == nil {
			s.Queries[i] = formatted(pipe(part, call(format)))
		}
	}
	inner := &gojq.Query{Term: &gojq.Term{Type: gojq.TermTypeString, Str: new(*s)}}
	*s = gojq.String{Queries: []*gojq.Query{formatted(g.charged(inner, "shallow"))}}
}

// formatted marks a part of an interpolation as a string, so that gojq does not apply its own format, which is not metered.
func formatted(q *gojq.Query) *gojq.Query {
	q = parenthesized(q)
	q.Term.Str = new(gojq.String)
	return q
}

// format returns the name of the metered function that replaces a jq format such as @json. An empty name means plain string
// interpolation. Shadowing tojson would not do, as gojq's formats always call the builtin.
func (g *guard) format(name string) string {
	var function string
	switch name {
	case "", "@text":
		function = "tostring"
	case "@json":
		function = "tojson"
	default:
		function = "_to" + name[1:]
		if _, known := builtins[signature(function, 0)]; !known {
			g.err = fmt.Errorf("jq has no format %s here", name)
			return function
		}
	}
	g.use(function, 0)
	return "_charged_" + function
}

func (g *guard) term(t *gojq.Term) {
	switch t.Type {
	case gojq.TermTypeRecurse:
		g.use("recurse", 0)
	case gojq.TermTypeFormat:
		*t = gojq.Term{Type: gojq.TermTypeFunc, Func: &gojq.Func{Name: g.format(t.Format)}, SuffixList: t.SuffixList}
	case gojq.TermTypeArray:
		if !isConstant(t.Array.Query, true) {
			t.Array.Query = pipe(t.Array.Query, g.charge("item"))
		}
	case gojq.TermTypeObject:
		if slices.ContainsFunc(t.Object.KeyVals, isComputed) {
			made := &gojq.Query{Term: &gojq.Term{Type: t.Type, Object: t.Object}}
			*t = gojq.Term{Type: gojq.TermTypeQuery, Query: g.charged(made, "object"), SuffixList: t.SuffixList}
		}
	}
	for i := 0; i < len(t.SuffixList); i++ {
		if t.SuffixList[i].Iter { // charge for the copy that .[] makes: a.b[].c becomes (a.b | charge)[].c
			before := *t
			before.SuffixList = t.SuffixList[:i:i]
			*t = gojq.Term{Type: gojq.TermTypeQuery, Query: g.charged(&gojq.Query{Term: &before}, "each"), SuffixList: t.SuffixList[i:]}
			i = 0
		}
	}
}

// isScalar reports whether q is a literal string, number, boolean or null.
func isScalar(q *gojq.Query) bool {
	t := q.Term
	if t == nil || t.SuffixList != nil || q.FuncDefs != nil {
		return false
	}
	switch t.Type {
	case gojq.TermTypeNull, gojq.TermTypeTrue, gojq.TermTypeFalse, gojq.TermTypeNumber:
		return true
	case gojq.TermTypeUnary:
		return t.Unary.Term.Type == gojq.TermTypeNumber && t.Unary.Term.SuffixList == nil
	}
	return t.Type == gojq.TermTypeString && t.Str.Queries == nil
}

// isConstant reports whether q is a constant, which gojq builds once at compile time. Call it only after the guard has rewritten q. Set
// inList if q is the content of a list, such as the "1, 2" in [1, 2].
func isConstant(q *gojq.Query, inList bool) bool {
	switch {
	case q == nil:
		return inList
	case q.FuncDefs != nil:
		return false
	case q.Op == gojq.OpComma:
		return inList && isConstant(q.Right, false) && isConstant(q.Left, true)
	case q.Term == nil || q.Term.SuffixList != nil:
		return false
	// guard.term has already rewritten every non-constant list to [... | charge]. So a list without a pipe is constant.
	case q.Term.Array != nil:
		return q.Term.Array.Query == nil || q.Term.Array.Query.Op != gojq.OpPipe
	}
	return q.Term.Object != nil || isScalar(q)
}

func isComputed(m *gojq.ObjectKeyVal) bool {
	return m.KeyQuery != nil || m.KeyString != nil && m.KeyString.Queries != nil || strings.HasPrefix(m.Key, "$") || !isConstant(m.Val, false)
}

// charged extends q so that each of its results counts the named cost against the limits. A nil or literal q is returned unchanged.
func (g *guard) charged(q *gojq.Query, cost string) *gojq.Query {
	if q == nil || isScalar(q) {
		return q
	}
	return pipe(q, g.charge(cost))
}

// charge returns a jq filter that counts the named cost (see costOf) against the limits, and outputs its input unchanged.
func (g *guard) charge(cost string) *gojq.Query {
	name := "_charge_" + cost
	g.definitions[name] = "def " + name + ": " + charging(cost) + ";"
	return call(name)
}

func (g *guard) operator(q *gojq.Query) {
	symbol := ""
	if q.Op != 0 {
		symbol = q.Op.String()
	}
	var body string
	switch symbol {
	case "==", "!=", "<", "<=", ">", ">=":
		if isScalar(q.Left) || isScalar(q.Right) || q.Right.Term != nil && q.Right.Term.Array != nil && q.Right.Term.Array.Query == nil {
			return // no metering needed: comparing with a literal is always cheap
		}
		fallthrough
	case "+", "-", "*", "/", "%":
		if symbol != "*" && isScalar(q.Right) && q.Right.Term.Type == gojq.TermTypeNumber && len(q.Right.Term.Number) <= values.MaxDigits {
			return // no metering needed: the result is a number not much longer than the operands
		}
		body = "r as $r | l as $l | " + arithmetic(symbol)
	case "|=":
		body = assignment(pathsOf("l"), "1") + "l |= (r | " + placed + ")"
	case "=", "//=":
		body = "r as $r | " + assignment(pathsOf("l"), "length") + "l " + symbol + " ($r | " + placed + ")"
	case "+=", "-=", "*=", "/=", "%=":
		body = "r as $r | " + assignment(pathsOf("l"), "1") + "l |= (. as $l | " + arithmetic(symbol[:1]) + " | " + placed + ")"
	default:
		return
	}
	name := "_op" + strconv.Itoa(int(q.Op))
	g.definitions[name] = "def " + name + "(l; r): " + body + ";"
	*q = gojq.Query{FuncDefs: q.FuncDefs, Term: call(name, q.Left, q.Right).Term}
}

// arithmetic returns jq code that applies an operator to $l and $r, and counts the cost against the limits.
func arithmetic(symbol string) string {
	if native := map[string]string{"+": "_sum", "-": "_difference"}[symbol]; native != "" {
		return native + "($_meter; $l; $r) | if . then . else $l " + symbol + " $r end"
	}
	return chargeCall(symbol, "$l", "$r") + " | $l " + symbol + " $r"
}

// assignment returns jq code to put before an assignment, to count its cost. Both arguments are jq code: paths yields the list of paths
// assigned to, and places yields how many of them receive each value. Some assignments also copy the value. To count that, the caller must
// pipe the value through the code in the variable "placed" below.
func assignment(paths, places string) string {
	return paths + " as $paths | " + chargeCall("assign", "$paths", "null") + " | ($paths | if _copiesAssigned then " + places + " else false end) as $copies | "
}

var placed = "if $copies then " + chargeCall("placed", "$copies", "null") + " end"

func pipe(from, to *gojq.Query) *gojq.Query {
	return &gojq.Query{Left: parenthesized(from), Op: gojq.OpPipe, Right: to}
}

func parenthesized(q *gojq.Query) *gojq.Query {
	return &gojq.Query{Term: &gojq.Term{Type: gojq.TermTypeQuery, Query: q}}
}

func number(n int) *gojq.Query {
	return &gojq.Query{Term: &gojq.Term{Type: gojq.TermTypeNumber, Number: strconv.Itoa(n)}}
}

func call(name string, args ...*gojq.Query) *gojq.Query {
	return &gojq.Query{Term: &gojq.Term{Type: gojq.TermTypeFunc, Func: &gojq.Func{Name: name, Args: args}}}
}

func chargeCall(cost, a, b string) string {
	return "_charge(" + MeterVariable + `; "` + cost + `"; ` + a + "; " + b + ")"
}

// charging returns a jq filter that counts the named cost (see costOf) against the limits, and outputs its input unchanged.
func charging(cost string) string { return chargeCall(cost, "null", "null") }

// pathsOf returns jq code that collects the paths of f in a list.
func pathsOf(f string) string {
	return "[path(" + f + ") | " + charging("path") + "]"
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
