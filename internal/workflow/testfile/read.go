package testfile

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/sidestep-dev/sidestep/internal/base/notation"
	"github.com/sidestep-dev/sidestep/internal/workflow"
)

// maxBytes limits the size of a file with its YAML aliases expanded.
const maxBytes = 32 << 20

// Read parses one document of a test file, by the same YAML rules as a workflow. The error is of type workflow.Problems.
func Read(document *yaml.Node) (*File, error) {
	keepZeros(document)
	data, lines, err := workflow.DataOf(document, maxBytes)
	if err != nil {
		return nil, err
	}
	r, f := reader{lines: lines}, new(File)
	if r.read("", data, reflect.ValueOf(f).Elem()); len(r.problems) > 0 {
		slices.SortStableFunc(r.problems, func(a, b workflow.Problem) int { return a.Line - b.Line })
		return nil, r.problems
	}
	return f, nil
}

// keepZeros turns numbers with a leading zero into strings. Otherwise a case that expects the postal code 01234 would pass for 1234.
func keepZeros(n *yaml.Node) {
	if n.Kind == yaml.ScalarNode && n.Style == 0 && len(n.Value) > 1 && n.Value[0] == '0' && strings.Trim(n.Value, "0123456789") == "" {
		n.Tag = "!!str"
	}
	for _, inner := range n.Content {
		keepZeros(inner)
	}
}

// reader fills in a File according to its JSON tags. Unlike encoding/json, it reports the line of each mistake.
type reader struct {
	lines    map[string]int
	problems workflow.Problems
}

func (r *reader) problem(at, format string, args ...any) {
	if len(r.problems) < 100 {
		r.problems = append(r.problems, workflow.Problem{Line: r.lines[at], Field: at, Message: fmt.Sprintf(format, args...)})
	}
}

// JSON encodes data without HTML escaping or a trailing newline.
func JSON(data any) json.RawMessage {
	var text bytes.Buffer
	e := json.NewEncoder(&text)
	e.SetEscapeHTML(false)
	_ = e.Encode(data) // decoded JSON and this package's types always encode
	return bytes.TrimSpace(text.Bytes())
}

// Hint returns a suffix for an error about an unknown word: the closest match, or the list of known words.
func Hint(word string, known []string) string {
	if meant := notation.Nearest(word, slices.Values(known)); meant != "" {
		return "; did you mean " + meant + "?"
	}
	if len(known) == 0 {
		return ""
	}
	return "; known are " + strings.Join(known, ", ")
}

func (r *reader) read(at string, data any, into reflect.Value) {
	if want := r.fill(at, data, into); want != "" {
		r.problem(at, "want %s, got %.60s", want, JSON(data))
	}
}

// fill stores data in the given Go value, and returns "". If data is invalid, fill returns the expected type, such as "a list".
func (r *reader) fill(at string, data any, into reflect.Value) (want string) {
	members, isObject := data.(map[string]any)
	items, isList := data.([]any)
	switch to := into.Addr().Interface().(type) {
	case *json.RawMessage:
		*to = JSON(data)
		return ""
	case *string, *int, *Duration, *time.Time, *[]byte:
		return fillScalar(to, data)
	case *Answers:
		if to.Always = !isList; isList {
			return r.fill(at, data, reflect.ValueOf(&to.List).Elem())
		}
		to.List = make([]Answer, 1)
		return r.fill(at, data, reflect.ValueOf(to.List).Index(0))
	case *Span:
		if !isObject {
			to.Min = new(Duration)
			to.Max = to.Min
			return fillScalar(to.Min, data)
		}
	}
	switch kind := into.Kind(); {
	case kind == reflect.Pointer:
		into.Set(reflect.New(into.Type().Elem()))
		return r.fill(at, data, into.Elem())
	case kind == reflect.Slice && !isList:
		return "a list"
	case kind == reflect.Slice:
		into.Set(reflect.MakeSlice(into.Type(), len(items), len(items)))
		for i, item := range items {
			r.read(fmt.Sprintf("%s[%d]", at, i), item, into.Index(i))
		}
	case kind == reflect.Map && data == nil:
	case !isObject:
		return "an object"
	case kind == reflect.Map:
		into.Set(reflect.MakeMap(into.Type()))
		for _, key := range slices.Sorted(maps.Keys(members)) {
			member := reflect.New(into.Type().Elem()).Elem()
			if members[key] != nil || member.Kind() != reflect.Pointer {
				r.read(at+"."+key, members[key], member)
			}
			into.SetMapIndex(reflect.ValueOf(key), member)
		}
	default:
		r.fillStruct(at, members, into)
	}
	return ""
}

func fillScalar(to, data any) (want string) {
	var text string
	var valid bool
	switch data.(type) {
	case string, json.Number, bool:
		text, valid = fmt.Sprint(data), true
	}
	var err error
	switch to := to.(type) {
	case *string:
		*to, want = text, "a text"
	case *int:
		*to, err = strconv.Atoi(text)
		want, valid = "a whole number", *to >= 0
	case *Duration:
		*to, valid = parseDuration(text)
		want = "a duration such as 500ms, 2h or 3d"
	case *time.Time:
		*to, err = time.Parse(time.RFC3339, text)
		want, valid = "a time after 1970, such as 2030-01-31T12:00:00Z", to.Unix() > 0
	case *[]byte:
		*to, err = base64.StdEncoding.DecodeString(text)
		want = "base64"
	}
	if valid && err == nil {
		return ""
	}
	return want
}

func (r *reader) fillStruct(at string, members map[string]any, into reflect.Value) {
	var known []string
	before := len(r.problems)
	for _, field := range reflect.VisibleFields(into.Type()) {
		name, _, optional := strings.Cut(field.Tag.Get("json"), ",")
		if name == "" || name == "-" {
			continue
		}
		known = append(known, name)
		if member, given := members[name]; given {
			r.read(strings.TrimPrefix(at+"."+name, "."), member, into.FieldByIndex(field.Index))
		} else if !optional {
			r.problem(at, "needs the field %s", name)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(members)) {
		if !slices.Contains(known, name) {
			r.problem(strings.TrimPrefix(at+"."+name, "."), "unknown field%s", Hint(name, known))
		}
	}
	if len(r.problems) == before {
		r.check(at, members, into.Addr().Interface())
	}
}

// check enforces the rules that the Go types cannot express.
func (r *reader) check(at string, members map[string]any, filled any) {
	oneOf := func(names ...string) {
		if names = slices.DeleteFunc(names, func(name string) bool { _, given := members[name]; return !given }); len(names) > 1 {
			r.problem(at, "has %s and %s, and can have only one of them", names[0], names[1])
		}
	}
	switch v := filled.(type) {
	case *File:
		if len(v.Cases) == 0 {
			r.problem("cases", "is empty")
		}
	case *Case:
		if v.Line = r.lines[at]; v.Expect.Waiting != nil && v.StopAfter == nil {
			r.problem(at+".expect.waiting", "needs the time at which to look, such as stopAfter: 1h beside expect")
		}
	case *Answer:
		oneOf("body", "base64", "noAnswer", "error", "later")
		oneOf("status", "noAnswer", "error")
		switch {
		case members["status"] != nil && (v.Status < 200 || v.Status > 599):
			r.problem(at+".status", "want 200 to 599, or noAnswer in its place")
		case v.Later != nil && v.Status != 0 && v.Status != 202:
			r.problem(at+".status", "only a 202 is followed by a later answer")
		case !slices.Contains([]string{"", Refused, Closed, Timeout}, v.NoAnswer):
			r.problem(at+".noAnswer", "want %s, %s or %s", Refused, Closed, Timeout)
		}
	case *Later:
		oneOf("choice", "body", "failed")
	case *Expect:
		oneOf("output", "outputHas", "error", "waiting")
	case *Calls:
		oneOf("request", "requests")
		oneOf("times", "requests")
	}
}
