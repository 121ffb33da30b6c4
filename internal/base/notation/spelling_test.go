package notation

import (
	"slices"
	"testing"
)

func TestNearest(t *testing.T) {
	known := []string{"ordering", "retain", "maxBacklog", "kafka", "id", "retry"}
	for word, want := range map[string]string{
		"orderring": "ordering", "Ordering": "ordering", "retian": "retain", "maxbacklog": "maxBacklog",
		"partition": "", "retries": "retry", "x": "", "": "",
	} {
		if got := Nearest(word, slices.Values(known)); got != want {
			t.Errorf("%q: got %q, want %q", word, got, want)
		}
	}
	if a, b := Nearest("bat", slices.Values([]string{"cat", "bar"})), Nearest("bat", slices.Values([]string{"bar", "cat"})); a != b {
		t.Errorf("the order of the words counts: %q and %q", a, b)
	}
}
