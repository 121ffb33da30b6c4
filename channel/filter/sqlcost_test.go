package filter

import (
	"fmt"
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/channel/event"
)

func TestDearExpressionsAreRefused(t *testing.T) {
	t.Parallel()
	doubled := func(start string) string {
		return strings.Repeat("CONCAT_WS(", 40) + start + strings.Repeat(",'','','')", 40) + " = 'a'"
	}
	for _, c := range [][2]string{
		{strings.Repeat("(", 100_000), "more than 256 deep"},
		{strings.Repeat("NOT F(", 200) + "a" + strings.Repeat(")", 200), "more than 256 deep"},
		{strings.Repeat("a OR ", 3000) + ")", `syntax error at character 15001, near ")"`},
		{strings.Repeat("#", 100_000), "syntax error"},
		{doubled("type"), "more than 64 MiB"},
		{doubled("'a'"), "more than 64 MiB"},
		{"'" + strings.Repeat("a", 60_000) + "' LIKE '%" + strings.Repeat("a", 30_000) + "b'", "more than 64 MiB"},
	} {
		if _, err := New(Spec{CESQL: c[0]}); !strings.Contains(fmt.Sprint(err), c[1]) || len(err.Error()) > 1000 {
			t.Errorf("%.40s: got %.1000v, want %s", c[0], err, c[1])
		}
	}
}

func TestAnExpressionIsFalseForAnEventThatMakesItTooDear(t *testing.T) {
	t.Parallel()
	pattern := strings.Repeat("a", 2000)
	for _, c := range []struct {
		expression string
		length     int
		want       bool
	}{
		{"type LIKE '%" + pattern + "'", 2000, true},
		{"type LIKE '%" + pattern + "'", 100_000, false},
		{"type LIKE '" + pattern + "%'", 100_000, true},
		{strings.Repeat("type NOT LIKE '%b%' AND ", 300) + "CONCAT_WS('-', type, id, source) LIKE 'a%'", 10_000, true},
	} {
		f, err := New(Spec{CESQL: c.expression})
		if err != nil {
			t.Fatal(err)
		}
		if got := f.Match(&event.Event{ID: "1", Source: "s", Type: strings.Repeat("a", c.length)}); got != c.want {
			t.Errorf("%.40s: got %v for a type of %d bytes", c.expression, got, c.length)
		}
	}
}
