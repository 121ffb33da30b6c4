package workflow

import (
	"errors"
	"fmt"
	"maps"
	"math/big"
	"math/bits"
	"strings"

	"github.com/itchyny/gojq"

	"github.com/sidestep-dev/sidestep/internal/base/spelling"
)

// builtin says how a function of jq is charged. The zero value is for a function whose instructions are its whole cost.
type builtin struct {
	// cost is a case of costOf. It gets the function's input, and its first argument if that is a value.
	cost string
	// body replaces the usual definition. It has the parameters p0, p1, ..., and CALL is the function itself.
	body string
}

// builtins are the functions that expressions may call, by name and arity.
var builtins = func() map[string]builtin {
	deep, shallow := chargeCall("deep", "null", "null"), chargeCall("shallow", "null", "null")
	all := map[string]builtin{}
	for rule, functions := range map[builtin]string{
		{}: `empty/0 not/0 type/0 length/0 utf8bytelength/0 select/1 has/1 in/1 first/0 first/1 last/0 last/1 nth/2 limit/2 skip/2
			isempty/1 any/2 all/2 range/1 range/2 range/3 while/2 until/2 repeat/1 recurse/1 recurse/2 arrays/0 objects/0 iterables/0 booleans/0
			numbers/0 strings/0 nulls/0 values/0 scalars/0 startswith/1 endswith/1 ltrimstr/1 rtrimstr/1 trimstr/1 trim/0 ltrim/0 rtrim/0
			toboolean/0 abs/0 floor/0 ceil/0 round/0 trunc/0 fabs/0 sqrt/0 pow/2 exp/0 exp2/0 exp10/0 log/0 log2/0 log10/0 sin/0 cos/0 tan/0
			asin/0 acos/0 atan/0 atan2/2 fmin/2 fmax/2 fmod/2 infinite/0 isinfinite/0 isnan/0 gmtime/0 mktime/0 todate/0
			todateiso8601/0 strptime/1`,
		{cost: "shallow"}: "keys/0 reverse/0 to_entries/0 from_entries/0 any/0 all/0 implode/0 ascii_downcase/0 ascii_upcase/0",
		{cost: "deep"}: `tostring/0 tojson/0 error/0 flatten/0 flatten/1 min/0 max/0 recurse/0 paths/0 tostream/0 add/0
			_tohtml/0 _touri/0 _tourid/0 _tocsv/0 _totsv/0 _tosh/0 _tobase64/0 _tobase64d/0`,
		{cost: "sort"}:     "sort/0 unique/0",
		{cost: "pieces"}:   "explode/0",
		{cost: "parse"}:    "fromjson/0 tonumber/0",
		{cost: "split"}:    "split/1",
		{cost: "join"}:     "join/1",
		{cost: "search"}:   "contains/1 inside/1 indices/1 index/1 rindex/1",
		{cost: "strftime"}: "strftime/1",
		{cost: "getpath"}:  "getpath/1",
		{cost: "assign"}:   "delpaths/1",
		{cost: "regexp"}:   "test/1 test/2 match/1 capture/1",
		{cost: "regexps"}:  "match/2 capture/2 scan/1 scan/2 split/2 splits/1 splits/2",

		{cost: "regexp", body: chargeCall("regexp", "p0", "null") + " | CALL(p0; p1 | " + deep + ")"}:       "sub/2",
		{cost: "regexps", body: chargeCall("regexps", "p0", "null") + " | CALL(p0; p1 | " + deep + ")"}:     "gsub/2",
		{cost: "regexps", body: chargeCall("regexps", "p0", "null") + " | CALL(p0; p1 | " + deep + "; p2)"}: "sub/3 gsub/3",

		{body: shallow + " | CALL(p0)"}: "map/1 with_entries/1 any/1 all/1",
		{body: deep + " | CALL(p0)"}:    "map_values/1 paths/1",
		{body: shallow + " | CALL(p0 | " + chargeCall("sortkey", "null", "null") + ")"}:  "sort_by/1 group_by/1 unique_by/1 min_by/1 max_by/1",
		{body: deep + " | CALL(p0 | " + shallow + ")"}:                                   "walk/1",
		{body: "CALL(p0 | " + deep + ")"}:                                                "add/1 error/1 IN/1",
		{body: chargeCall("assign", pathsOf("p0"), "null") + " | CALL(p0)"}:              "del/1 pick/1",
		{body: "CALL(p0) | " + chargeCall("path", "null", "null")}:                       "path/1",
		{body: "p0 as $p | " + chargeCall("assign", "[$p]", "null") + " | CALL($p; p1)"}: "setpath/2",
		{body: nowVariable}: "now/0",
		// Times of events and runs have fractions of a second, which jq refuses.
		{body: `if type == "string" and .[19:20] == "." and endswith("Z") then .[:19] + "Z" end | CALL`}: "fromdate/0 fromdateiso8601/0",
	} {
		for _, function := range strings.Fields(functions) {
			all[function] = rule
		}
	}
	return all
}()

// definition returns jq that hides the builtin behind a function of the same name.
func (b builtin) definition(name string, arity int) string {
	all, body := parameters("p", arity), b.body
	switch {
	case body != "":
	case arity == 0:
		body = chargeCall(b.cost, "null", "null") + " | CALL"
	default:
		body = "p0 as $p | " + chargeCall(b.cost, "$p", "null") + " | CALL" + strings.Replace(all, "p0", "$p", 1)
	}
	return fmt.Sprintf("def _%s%s: %[1]s%[2]s; def %[1]s%[2]s: %s;", name, all, strings.ReplaceAll(body, "CALL", "_"+name))
}

func nearestBuiltin(function string) string {
	if meant := spelling.Nearest(function, maps.Keys(builtins)); meant != "" {
		return "; did you mean " + meant + "?"
	}
	return ""
}

// patterns are the regular expressions of an expression, by their texts.
type patterns map[string]pattern

// charge is the jq function _charge(meter; cost; a; b). It returns its input.
func (ps patterns) charge(input any, args []any) any {
	m, _ := args[0].(*meter)
	name, _ := args[1].(string)
	c, err := ps.costOf(name, input, args[2], args[3])
	if err == nil {
		err = m.spend(c.steps, c.bytes)
	}
	if err != nil {
		return err
	}
	return input
}

// cost is an estimate from above of the steps of an operation, and of the bytes that it allocates.
type cost struct{ steps, bytes int }

func (c cost) plus(d cost) cost { return cost{c.steps + d.steps, c.bytes + d.bytes} }

// times saturates far beyond every limit.
func (c cost) times(n int) cost {
	n = min(max(n, 0), 1<<30)
	return cost{min(c.steps, 1<<30) * n, min(c.bytes, 1<<30) * n}
}

func copying(bytes int) cost { return cost{1 + bytes/256, bytes} }

// Sizes in memory, in bytes.
const (
	itemBytes   = 16
	memberBytes = 64
)

// shallow is the cost of copying data without its items.
func shallow(data any) cost {
	switch v := data.(type) {
	case string:
		return copying(len(v))
	case []any:
		return copying(itemBytes * len(v))
	case map[string]any:
		return cost{1 + len(v), memberBytes * len(v)}
	case *big.Int: // products of such numbers would double in length
		if v.BitLen() > 3*maxDigits {
			return cost{steps: expressionSteps + 1}
		}
	}
	return cost{}
}

// deep is the cost of reading all of data, and writing it in another form.
func deep(data any) cost {
	e := measure(data, 2*MaxData)
	if e.size() > 2*MaxData {
		return cost{bytes: expressionBytes + 1}
	}
	return cost{1 + e.nodes/2 + e.bytes/128, 3 * e.size()}
}

// comparing allocates nothing, unless a value is too large to be measured: then it exceeds the limit.
func comparing(a, b any) (c cost) {
	if !isContainer(a) || !isContainer(b) {
		return c
	}
	for _, side := range [...]cost{deep(a), deep(b)} {
		if c.steps += 2 * side.steps; side.bytes > expressionBytes {
			return side
		}
	}
	return c
}

func isContainer(data any) bool {
	switch data.(type) {
	case []any, map[string]any:
		return true
	}
	return false
}

// costOf returns the cost of an operator with the operands a and b, or of a function with its input and the argument a.
func (ps patterns) costOf(name string, input, a, b any) (cost, error) {
	text, _ := input.(string)
	items, _ := input.([]any)
	switch name {
	case "shallow":
		return shallow(input), nil
	case "deep":
		return deep(input), nil
	case "sort":
		return deep(input).plus(cost{steps: deep(input).steps}.times(bits.Len(uint(len(items))) / 2)), nil
	case "sortkey":
		return deep(input).plus(cost{steps: deep(input).steps}.times(8)), nil
	case "pieces":
		return copying(2 * itemBytes * len(text)), nil
	case "parse":
		return parsing(text)
	case "split":
		return splitting(input, a), nil
	case "join":
		return deep(input).plus(shallow(a).times(shallow(input).bytes / itemBytes)), nil
	case "search":
		return searching(input, a), nil
	case "strftime": // each field of the format can be padded
		return shallow(a).times(256), nil
	case "regexp", "regexps":
		written, _ := a.(string)
		return ps[written].matching(text, name == "regexps"), nil
	case "path":
		return naming(items), nil
	case "key":
		return cost{}, checkKeys(input)
	case "getpath":
		path, _ := a.([]any)
		return shallow(a), checkKeys(path...)
	case "assign":
		return assigning(input, a)
	}
	return operating(name, a, b), nil
}

func operating(operator string, a, b any) cost {
	switch operator {
	case "+", "%":
		return shallow(a).plus(shallow(b))
	case "-":
		return shallow(a).plus(shallow(b)).plus(searching(a, b))
	case "/":
		return splitting(a, b).plus(shallow(b))
	case "*":
		if isContainer(a) {
			return deep(a).plus(deep(b))
		}
		for _, pair := range [][2]any{{a, b}, {b, a}} {
			text, isText := pair[0].(string)
			if count, isNumber := gojq.ToFloat64(pair[1]); isText && isNumber && count > 0 {
				return copying(len(text) * int(min(count, 1<<30)))
			}
		}
		return shallow(a).plus(shallow(b))
	}
	return comparing(a, b)
}

func parsing(text string) (cost, error) {
	digits := 0
	for i := range len(text) {
		if digits++; text[i] < '0' || text[i] > '9' {
			digits = 0
		} else if digits > maxDigits {
			return cost{}, fmt.Errorf("a number has more than %d digits", maxDigits)
		}
	}
	return cost{len(text) / 4, max(itemBytes*len(text), surveyJSON([]byte(text)).memory)}, nil
}

func splitting(input, separator any) cost {
	text, isText := input.(string)
	by, _ := separator.(string)
	if !isText {
		return shallow(input)
	}
	return copying(3 * itemBytes * (1 + strings.Count(text, by))).plus(cost{steps: len(text) / 256})
}

// searching is the cost of comparing each part of a with each part of b.
func searching(a, b any) cost {
	_, inText := a.(string)
	if !inText && !isContainer(a) {
		return cost{}
	}
	x, y := deep(a), deep(b)
	c := x.plus(y).plus(cost{steps: x.steps}.times(y.steps))
	if inText { // indices makes a list of its characters
		c = c.plus(shallow(a).times(itemBytes))
	}
	return c
}

// matching is the cost of a regular expression. Finding all matches may read the rest of the text for each of them.
func (p pattern) matching(text string, all bool) cost {
	c := cost{steps: (len(text)/8 + 8) * p.size * (1 + p.groups/64), bytes: 2*len(text) + 512*(p.groups/16*16)}
	if all {
		c = c.plus(cost{steps: len(text) / 16 * (len(text) / 64) * (1 + p.size/16), bytes: 256 * len(text) * (1 + p.groups)})
	}
	return c
}

// naming is the cost of a path. No data is as deep as a long one, but path(recurse(.a)) makes ever longer ones of null.
func naming(path []any) cost {
	const ownSteps = 6 // of asking for this cost: an ordinary path is free
	if len(path) <= 2*maxDepth {
		return cost{steps: -ownSteps}
	}
	return shallow(path)
}

func checkKeys(keys ...any) error {
	for _, key := range keys {
		if _, isList := key.([]any); isList {
			return errors.New("cannot index with a list; use indices")
		}
	}
	return nil
}

// assigning is the cost of setting the paths in data. Each container on a path is copied once, and a list grows to any index.
func assigning(data, paths any) (c cost, err error) {
	all, _ := paths.([]any)
	if len(all) > 1 {
		c = deep(data)
	}
	for _, one := range all {
		path, isList := one.([]any)
		if !isList { // delpaths would first compare it with the others, however large it is
			return c, fmt.Errorf("a path is %s, want a list", kindOf(one))
		}
		if c.steps > expressionSteps {
			break
		}
		if err := checkKeys(path...); err != nil {
			return c, err
		}
		c.steps += len(path)
		for at := data; len(path) > 0 && c.steps <= expressionSteps; path = path[1:] {
			items, _ := at.([]any)
			members, _ := at.(map[string]any)
			if len(all) == 1 {
				c = c.plus(shallow(at))
			}
			switch at = nil; key := path[0].(type) {
			case string:
				at, c = members[key], c.plus(cost{len(key) / 256, memberBytes})
			case map[string]any:
				if len(all) > 1 {
					return c, errors.New("cannot assign to several slices at once")
				}
			default:
				if i, _ := gojq.ToInt(key); i >= len(items) {
					c = c.plus(copying(2 * itemBytes).times(i - len(items) + 1))
				} else if i >= -len(items) {
					at = items[(i+len(items))%len(items)]
				}
			}
		}
	}
	return c, nil
}
