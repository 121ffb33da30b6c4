package notation

import (
	"strings"
	"testing"
)

func TestAPatternMatchesWholeValuesAndItself(t *testing.T) {
	t.Parallel()
	for text, values := range map[string]map[string]bool{
		`order\..*`:   {"order.paid": true, "my.order.paid": false, "orders": false},
		`^a|ab$`:      {"a": true, "ab": true, "abc": false, "ab\n": false},
		`a.*?`:        {"abc": true},
		`events+json`: {"events+json": true, "eventssjson": true, "json": false},
		`.*`:          {"a": true, "": false, strings.Repeat("a", maxValue+1): false},
	} {
		p, err := CompilePattern(text)
		if err != nil {
			t.Fatal(err)
		}
		for value, want := range values {
			if p.Matches(value) != want {
				t.Errorf("%s on %.20q: want %t", text, value, want)
			}
		}
	}
}

func TestOtherTextsAreNoPatterns(t *testing.T) {
	t.Parallel()
	for text, hasReason := range map[string]bool{"com.example.paid": false, "*.paid": true, "(?!a)": true, "(ab){1000}": true, strings.Repeat("a|", 600): true} {
		if p, err := CompilePattern(text); p != nil || (err != nil) != hasReason {
			t.Errorf("%.20s: got %v and %v", text, p, err)
		}
	}
}
