package main

import (
	"strings"
	"testing"
	"time"
)

func TestEachQuietStartHasARow(t *testing.T) {
	t.Parallel()
	first, again := start{ready: time.Second, spent: 2 * time.Second, idle: 300 << 20}, start{ready: 4 * time.Second, spent: 5 * time.Second, idle: 600 << 20}
	r := quietResult{starts: [][2]start{{first, {}}, {{}, again}}}
	for _, want := range []string{"| 5000 | first | 1.0 s | 2.0 s | 300 MiB |\n", "| 20000 | again | 4.0 s | 5.0 s | 600 MiB |\n"} {
		if text := r.markdown(); !strings.Contains(text, want) {
			t.Errorf("no %q in\n%s", want, text)
		}
	}
}
