package workflowtest

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"math/big"
	"slices"
	"strings"

	"github.com/sidestep-dev/sidestep/internal/workflow/testfile"
)

// verdict collects the reasons why a test case fails.
type verdict struct{ failures []string }

// fail records a failure, which also stops the case if it is still running.
func (v *verdict) fail(format string, args ...any) {
	if text := fmt.Sprintf(format, args...); len(v.failures) < 20 && !slices.Contains(v.failures, text) {
		v.failures = append(v.failures, text)
	}
}

func (v *verdict) compareRequests(at string, got, want testfile.Request) {
	want.Method, want.Headers = strings.ToUpper(want.Method), lowerKeys(want.Headers)
	v.compare(at, plain(got), plain(want), named)
}

func fits(got, want testfile.Request) bool {
	var v verdict
	v.compareRequests("", got, want)
	return v.failures == nil
}

// plain converts v to generic maps and slices by a round trip through JSON.
func plain(v any) (data any) {
	d := json.NewDecoder(bytes.NewReader(testfile.JSON(v)))
	d.UseNumber()
	_ = d.Decode(&data) // cannot fail, because the JSON was just encoded
	return data
}

// fields says which fields of objects are compared.
type fields bool

const (
	whole fields = true
	named fields = false // compare only the expected fields; an expected null also matches a missing field
)

// compare records a failure for each difference between got and want.
func (v *verdict) compare(at string, got, want any, which fields) {
	switch want := want.(type) {
	case map[string]any:
		if got, is := got.(map[string]any); is {
			v.compareObjects(at, got, want, which)
			return
		}
	case []any:
		if got, is := got.([]any); is && len(got) == len(want) {
			for i := range want {
				v.compare(fmt.Sprintf("%s[%d]", at, i), got[i], want[i], which)
			}
			return
		}
	case json.Number:
		if got, is := got.(json.Number); is && sameNumber(got, want) {
			return
		}
	default:
		if got == want {
			return
		}
	}
	a, b := testfile.JSON(got), testfile.JSON(want)
	same := 0
	for same < min(len(a), len(b)) && a[same] == b[same] {
		same++
	}
	if same > maxShown/2 { // skip the common prefix, so that truncation does not hide the difference
		a, b = append([]byte("..."), a[same-20:]...), append([]byte("..."), b[same-20:]...)
	}
	v.fail("%s: got %s, want %s", at, brief(a), brief(b))
}

func (v *verdict) compareObjects(at string, got, want map[string]any, which fields) {
	for _, key := range slices.Sorted(maps.Keys(merged(got, want))) {
		_, has := got[key]
		switch _, wanted := want[key]; {
		case has && wanted:
			v.compare(at+"."+key, got[key], want[key], which)
		case wanted && (which == whole || want[key] != nil):
			v.fail("%s.%s: is missing, want %s", at, key, brief(testfile.JSON(want[key])))
		case has && which == whole:
			v.fail("%s.%s: got %s, want no such field", at, key, brief(testfile.JSON(got[key])))
		}
	}
}

func sameNumber(a, b json.Number) bool {
	const precision = 512 // bits; enough for the 128 digits that a number in a run may have
	x, okX := new(big.Float).SetPrec(precision).SetString(string(a))
	y, okY := new(big.Float).SetPrec(precision).SetString(string(b))
	return a == b || okX && okY && x.Cmp(y) == 0
}

const maxShown = 200

func brief(text []byte) string {
	if len(text) > maxShown {
		text = append(text[:maxShown:maxShown], "..."...)
	}
	return strings.ToValidUTF8(string(text), "")
}
