package event

import (
	"strings"
	"testing"
)

func TestAMistakeInABatchNamesNoEventThatIsNotThere(t *testing.T) {
	t.Parallel()
	for batch, want := range map[string]string{
		`[{}`:        "after event 1: ",
		`[{}x]`:      "after event 1: ",
		`[{}, {} {}`: "after event 2: ",
		`[{} , {x}]`: "event 2: ",
		`[{x}]`:      "event 1: ",
		`[{}, {},]`:  "after event 2: ",
		`[{}, {}, `:  "after event 2: ",
		`[{},, {}]`:  "after event 1: ",
		`[{}}, {}]`:  "after event 1: ",
		`[{}] {}`:    "after event 1: ",
		`[{}, {`:     "event 2: ",
		`[`:          "unexpected end",
		`[,{}]`:      "invalid character ','",
	} {
		if got := mistakeIn([]byte(batch)); !strings.HasPrefix(got, want) {
			t.Errorf("%s: got %q, want it to begin with %q", batch, got, want)
		}
	}
}
