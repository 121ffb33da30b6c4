package compare

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/sidestep-dev/sidestep/channel/event"
)

// inData lists the differences between the data of two events. It compares JSON by value, and other data byte by byte.
func inData(a, b *event.Event) []difference {
	if sameBytes(a, b) {
		return nil
	}
	whole := difference{at: "data", step: bytesOf(a), shadow: bytesOf(b)}
	if a.Payload != nil || b.Payload != nil || a.ContentEncoding() != "" || b.ContentEncoding() != "" {
		return []difference{whole}
	}
	was, isJSON := decode(a)
	is, areJSON := decode(b)
	if !isJSON || !areJSON {
		return append([]difference{whole}, inText(a.Data, b.Data)...)
	}
	var w walk
	w.compare("data", was, is)
	if len(w.found) == 0 {
		return nil
	}
	return append([]difference{whole}, w.found...)
}

func sameBytes(a, b *event.Event) bool {
	if a.Payload == nil && b.Payload == nil {
		return bytes.Equal(a.Data, b.Data)
	}
	was, known := digestOf(a)
	is, both := digestOf(b)
	return a.Size() == b.Size() && known && both && was == is
}

// decode parses e's data as JSON, if its content type is JSON or absent.
func decode(e *event.Event) (v any, ok bool) {
	if kind := mediaType(e); kind != "" && kind != "text/json" && kind != "application/json" && !strings.HasSuffix(kind, "+json") {
		return nil, false
	}
	d := json.NewDecoder(bytes.NewReader(e.Data))
	d.UseNumber()
	if d.Decode(&v) != nil {
		return nil, false
	}
	_, err := d.Token()
	return v, err == io.EOF
}

// inText returns excerpts of two texts, starting shortly before their first difference.
func inText(a, b []byte) []difference {
	if !utf8.Valid(a) || !utf8.Valid(b) {
		return nil
	}
	from := 0
	for from < min(len(a), len(b)) && a[from] == b[from] {
		from++
	}
	from = max(0, from-maxText/4)
	for from > 0 && a[from]&0xc0 == 0x80 { // back up to the start of a UTF-8 sequence
		from--
	}
	return []difference{{
		at: "text of data", step: cut(string(a[from:min(len(a), from+2*maxText)]), maxText),
		shadow: cut(string(b[from:min(len(b), from+2*maxText)]), maxText), privacy: private,
	}}
}

// walk compares two JSON values recursively. Paths omit array indexes, so the same difference in several elements is counted under one
// path.
type walk struct{ found []difference }

func (w *walk) compare(at string, a, b any) {
	if len(w.found) >= maxDifferences {
		return
	}
	switch x := a.(type) {
	case map[string]any:
		if y, ok := b.(map[string]any); ok {
			w.objects(at, x, y)
			return
		}
	case []any:
		if y, ok := b.([]any); ok {
			w.lists(at, x, y)
			return
		}
	case json.Number:
		if y, ok := b.(json.Number); ok && sameNumber(x, y) {
			return
		}
	default:
		if a == b { // strings, booleans and null
			return
		}
	}
	w.add(at, textOf(a), textOf(b))
}

func (w *walk) add(at, a, b string) {
	if at == "data" {
		at = "value of data" // rename the root, because inData already reports a summary entry under the path "data"
	}
	if !slices.ContainsFunc(w.found, func(d difference) bool { return d.at == at }) {
		w.found = append(w.found, difference{at, a, b, private})
	}
}

func (w *walk) objects(at string, a, b map[string]any) {
	for _, key := range slices.Sorted(maps.Keys(a)) {
		inner := cut(at+"."+key, maxPathLength)
		if is, there := b[key]; there {
			w.compare(inner, a[key], is)
		} else if len(w.found) < maxDifferences {
			w.add(inner, textOf(a[key]), nothing)
		}
	}
	for _, key := range slices.Sorted(maps.Keys(b)) {
		if _, there := a[key]; !there && len(w.found) < maxDifferences {
			w.add(cut(at+"."+key, maxPathLength), nothing, textOf(b[key]))
		}
	}
}

func (w *walk) lists(at string, a, b []any) {
	if len(a) != len(b) {
		w.add(at, textOf(a), textOf(b))
	}
	inner := cut(at+"[]", maxPathLength)
	for i := range min(len(a), len(b)) {
		w.compare(inner, a[i], b[i])
	}
}

// sameNumber reports whether two JSON numbers are equal, such as 1.0 and 1e0. Integers are compared as text, because they may
// exceed the precision of a float64.
func sameNumber(a, b json.Number) bool {
	if a == b {
		return true
	}
	if !strings.ContainsAny(string(a)+string(b), ".eE") {
		return false
	}
	x, errX := a.Float64()
	y, errY := b.Float64()
	return errX == nil && errY == nil && x == y
}

// textOf returns a short, readable form of a JSON value.
func textOf(v any) string {
	switch v := v.(type) {
	case map[string]any:
		return fmt.Sprintf("an object of %d", len(v))
	case []any:
		return fmt.Sprintf("a list of %d", len(v))
	case string:
		return fmt.Sprintf("%q", cut(v, maxText))
	case json.Number:
		return cut(string(v), maxText)
	}
	text, err := json.Marshal(v)
	if err != nil {
		return err.Error()
	}
	return string(text)
}
