package jq

import (
	"fmt"
	"maps"
	"strings"
	"unsafe"

	"github.com/itchyny/gojq"

	"github.com/sidestep-dev/sidestep/internal/base/notation"
	"github.com/sidestep-dev/sidestep/internal/workflow/internal/values"
)

// builtin describes how a jq function's work is counted against the limits. The zero value counts only its jq instructions.
type builtin struct {
	// cost names the case in costOf that estimates this function's CPU and memory use.
	cost string
	// body, if set, is custom jq code for the wrapper that counts the function's cost. In it, p0, p1, ... are the parameters, and CALL is
	// the original function.
	body string
	// searches is set if the function's first argument is a regular expression.
	searches bool
}

// builtins are the functions that expressions may call, by name and arity.
var builtins = func() map[string]builtin {
	deep, each, item, path := charging("deep"), charging("each"), charging("item"), charging("path")
	sorted := func(keys, function, otherwise string) builtin {
		return builtin{body: `if type == "array" then ` + keys + ` as $k | _sorted($_meter; $k; "` + function + `") else ` + otherwise + " end"}
	}
	keys := "[" + each + " | .[] | [p0 | " + item + "]]"
	index := func(rows, key string) builtin {
		return builtin{body: "[" + rows + " | {(" + key + " | " + deep + " | tostring | " + charging("shallow") + "): .} | " +
			charging("object") + "] | " + charging("add") + " | add // {}"}
	}
	all := map[string]builtin{
		"sort/0": sorted(".", "sort", "CALL"), "unique/0": sorted(".", "unique", "CALL"),
		"sort_by/1": sorted(keys, "sort", "CALL(empty)"), "unique_by/1": sorted(keys, "unique", "CALL(empty)"), "group_by/1": sorted(keys, "group", "CALL(empty)"),

		"INDEX/1":        index(each+" | .[]", "p0"),
		"INDEX/2":        index("p0", "p1"),
		"IN/1":           {body: "CALL(p0 | " + charging("read") + ")"},
		"IN/2":           {body: "[p1 | " + item + "] as $l | any(p0; . as $x | $l | _position($_meter; $x))"},
		"add/1":          {body: "[p0 | " + item + "] | " + charging("add") + " | add"},
		"error/1":        {body: "CALL(p0 | " + deep + ")"},
		"map/1":          {body: "[" + each + " | .[] | p0 | " + item + "]"},
		"map_values/1":   {body: each + " | " + charging("shallow") + " | CALL(p0 | " + item + ")"},
		"now/0":          {body: NowVariable},
		"path/1":         {body: "CALL(p0) | " + path},
		"paths/0":        {body: deep + " | CALL | " + path},
		"paths/1":        {body: deep + " | CALL(p0) | " + path},
		"setpath/2":      {body: "p0 as $p | p1 as $v | " + assignment("[$p]", "1") + "CALL($p; $v | " + placed + ")"},
		"signed_url/0":   {body: "_signed_url($_meter; null)"},
		"signed_url/1":   {body: "_signed_url($_meter; p0)"},
		"tostream/0":     {body: deep + " | CALL | " + charging("leaf")},
		"walk/1":         {body: deep + " | CALL(" + charging("shallow") + " | p0 | " + item + ")"},
		"with_entries/1": {body: charging("entries") + " | [to_entries[] | p0 | " + item + "] | " + charging("members") + " | from_entries"},
		"index/1": {body: `p0 as $p | if type == "array" and ($p | type) != "array" then _position($_meter; $p) else ` +
			chargeCall("indices", "$p", "null") + " | CALL($p) end"},
	}
	for rule, functions := range map[builtin]string{
		{}: `empty/0 not/0 type/0 length/0 utf8bytelength/0 select/1 has/1 in/1 first/0 first/1 last/0 last/1 nth/2 limit/2 skip/2
			isempty/1 any/2 all/2 range/1 range/2 range/3 while/2 until/2 repeat/1 recurse/1 recurse/2 arrays/0 objects/0 iterables/0 booleans/0
			numbers/0 strings/0 nulls/0 values/0 scalars/0 startswith/1 endswith/1 ltrimstr/1 rtrimstr/1 trimstr/1 trim/0 ltrim/0 rtrim/0
			toboolean/0 abs/0 floor/0 ceil/0 round/0 trunc/0 fabs/0 sqrt/0 pow/2 exp/0 exp2/0 exp10/0 log/0 log2/0 log10/0 sin/0 cos/0 tan/0
			asin/0 acos/0 atan/0 atan2/2 fmin/2 fmax/2 fmod/2 infinite/0 isinfinite/0 isnan/0 mktime/0 todate/0 todateiso8601/0`,
		{cost: "shallow"}:   "reverse/0 implode/0 ascii_downcase/0 ascii_upcase/0",
		{cost: "each"}:      "keys/0 any/0 all/0",
		{cost: "read"}:      "min/0 max/0",
		{cost: "deep"}:      "error/0 flatten/0 flatten/1 recurse/0",
		{cost: "add"}:       "add/0",
		{cost: "entries"}:   "to_entries/0",
		{cost: "members"}:   "from_entries/0",
		{cost: "transpose"}: "transpose/0",
		{cost: "pieces"}:    "explode/0",
		{cost: "parse"}:     "fromjson/0 tonumber/0",
		{cost: "split"}:     "split/1",
		{cost: "join"}:      "join/1",
		{cost: "search"}:    "contains/1 inside/1",
		{cost: "indices"}:   "indices/1 rindex/1",
		{cost: "time"}:      "gmtime/0 strptime/1",
		{cost: "strftime"}:  "strftime/1",
		{cost: "getpath"}:   "getpath/1",
		{cost: "assign"}:    "delpaths/1",

		{body: each + " | CALL(p0)"}: "any/1 all/1",
		{body: each + " | CALL(p0 | " + item + " | " + charging("read") + ")"}: "min_by/1 max_by/1",
		{body: chargeCall("assign", pathsOf("p0"), "null") + " | CALL(p0)"}:    "del/1 pick/1",

		{body: deep + " | CALL | " + charging("shallow")}: "tostring/0 tojson/0 _tohtml/0 _touri/0 _tourid/0 _tocsv/0 _totsv/0 _tosh/0 _tobase64/0 _tobase64d/0",
		// Strip fractional seconds, which event and run timestamps have but jq rejects.
		{body: `if type == "string" and .[19:20] == "." and endswith("Z") then .[:19] + "Z" end | CALL`}: "fromdate/0 fromdateiso8601/0",
	} {
		for _, function := range strings.Fields(functions) {
			all[function] = rule
		}
	}
	search := func(function, flags, rest string) builtin {
		return builtin{body: `_search($_meter; "` + function + `"; p0; ` + flags + ") | " + rest, searches: true}
	}
	for function, rest := range map[string]string{"test": "_found", "match": "_matches", "capture": "_named", "scan": "_scanned", "splits": "_pieces"} {
		all[function+"/1"], all[function+"/2"] = search(function, "null", rest), search(function, "p1", rest)
	}
	all["split/2"] = search("splits", "p1", "[_pieces | "+item+"]")
	for _, function := range []string{"sub", "gsub"} {
		const rest = ". as $s | [_named | p1 as $by | $s | _replace($by) | empty] | $s | _substituted"
		all[function+"/2"], all[function+"/3"] = search(function, "null", rest), search(function, "p2", rest)
	}
	return all
}()

// definitions returns the jq code that makes a builtin count against the limits. The first result defines _charged_NAME, which counts the
// cost and calls the builtin. The second redefines NAME to call _charged_NAME.
func (b builtin) definitions(name string, arity int) (charged, hiding string) {
	all, body := parameters("p", arity), b.body
	switch {
	case body != "":
	case arity == 0:
		body = charging(b.cost) + " | CALL"
	default:
		body = "p0 as $p | " + chargeCall(b.cost, "$p", "null") + " | CALL" + strings.Replace(all, "p0", "$p", 1)
	}
	return fmt.Sprintf("def _charged_%s%s: %s;", name, all, strings.ReplaceAll(body, "CALL", name)), fmt.Sprintf("def %s%s: _charged_%[1]s%[2]s;", name, all)
}

func nearestBuiltin(function string) string {
	if meant := notation.Nearest(function, maps.Keys(builtins)); meant != "" {
		return "; did you mean " + meant + "?"
	}
	return ""
}

// natives are the Go functions that our generated jq code calls. User expressions cannot call them.
var natives = []gojq.CompilerOption{
	method("_charge", 3, func(m *Meter, input any, args []any) any {
		c, err := costOf(args[0].(string), input, args[1], args[2])
		if err == nil {
			err = m.Charge(c)
		}
		if err != nil {
			return err
		}
		return input
	}),
	gojq.WithFunction("_copiesAssigned", 0, 0, func(paths any, _ []any) any { return copiesAssigned(values.Items(paths)) }),
	method("_sum", 2, func(m *Meter, _ any, args []any) any { return m.plus(args[0], args[1]) }),
	method("_difference", 2, func(m *Meter, _ any, args []any) any { return m.minus(args[0], args[1]) }),
	method("_sorted", 2, func(m *Meter, input any, args []any) any {
		return m.sorted(values.Items(input), values.Items(args[0]), args[1])
	}),
	method("_position", 1, func(m *Meter, input any, args []any) any { return m.position(values.Items(input), args[0]) }),
	method("_signed_url", 1, func(m *Meter, input any, args []any) any { return m.signedURL(input, args[0]) }),

	method("_leave", 0, func(m *Meter, _ any, _ []any) any { return m.leaveShortcuts() }),
	method("_listed", 2, func(m *Meter, _ any, args []any) any { return m.listed(args[0], args[1]) }),
	method("_list", 2, func(m *Meter, input any, args []any) any { return m.list(args[0], args[1], input) }),
	method("_owner", 0, func(m *Meter, _ any, _ []any) any { return &owner{meter: m, free: map[unsafe.Pointer]int{}} }),
	method("_only", 1, func(o *owner, _ any, args []any) any { return o.only(values.Items(args[0])) }),
	method("_put", 2, func(o *owner, input any, args []any) any { return o.put(input, values.Items(args[0]), args[1]) }),
	method("_merge", 2, func(o *owner, _ any, args []any) any { return o.merge(args[0], args[1]) }),

	gojq.WithFunction("_found", 0, 0, func(s any, _ []any) any { return s.(*search).advance() }),
	gojq.WithFunction("_replace", 1, 1, func(s any, args []any) any { return s.(*search).replace(args[0]) }),
	ofSearch("_matches", (*search).matches), ofSearch("_named", (*search).captures), ofSearch("_scanned", (*search).scanned),
	ofSearch("_pieces", (*search).pieces), ofSearch("_substituted", (*search).substituted),
}

// method defines a jq function whose first argument is a T. arity counts the remaining arguments.
func method[T any](name string, arity int, f func(on T, input any, args []any) any) gojq.CompilerOption {
	return gojq.WithFunction(name, 1+arity, 1+arity, func(input any, args []any) any { return f(args[0].(T), input, args[1:]) })
}

func ofSearch(name string, f func(*search) gojq.Iter) gojq.CompilerOption {
	return gojq.WithIterFunction(name, 0, 0, func(s any, _ []any) gojq.Iter { return f(s.(*search)) })
}
