package flow

import (
	"strings"
	"testing"
)

func TestAStepIsFoundAfterItsFlowWasEdited(t *testing.T) {
	// Each letter is a step's address. want lists the new number of each old step, or "x" if the step was removed.
	for _, tt := range []struct{ name, was, now, want string }{
		{"nothing", "abc", "abc", "012"},
		{"put in front", "abc", "nabc", "123"},
		{"put between", "abc", "anbc", "023"},
		{"put at the end", "abc", "abcn", "012"},
		{"the first removed", "abc", "bc", "x01"},
		{"one between removed", "abc", "ac", "0x1"},
		{"the last removed", "abc", "ab", "01x"},
		{"replaced", "abc", "anc", "012"},
		{"one replaced by two", "abc", "nmbc", "023"},
		{"all replaced", "abc", "nmo", "012"},
		{"moved to the end", "abc", "bca", "201"},
		{"two exchanged", "abcd", "acbd", "0213"},
		{"the first of two alike removed", "abac", "bac", "x012"},
		{"the second of two alike removed", "abac", "abc", "01x2"},
		{"put in front of two alike", "aba", "naba", "123"},
		{"one more alike", "ab", "aba", "01"},
		{"a second one takes the place of another", "ab", "aa", "01"},
		{"all removed", "ab", "", "xx"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			was, now := StepsAt(strings.Split(tt.was, "")...), StepsAt(strings.Split(tt.now, "")...)
			if tt.now == "" {
				now = ""
			}
			got := ""
			for n := range was.Len() {
				if to, ok := was.Find(n, now); ok {
					got += string(rune('0' + to))
				} else {
					got += "x"
				}
			}
			if got != tt.want {
				t.Errorf("%s became %s: the steps are found at %s, want %s", tt.was, tt.now, got, tt.want)
			}
		})
	}
}
