package values

import (
	"math"
	"reflect"
	"testing"
)

// A run's values can take a large part of the process's memory, so saving them must not copy what stays the same.
func TestEscapeCopiesOnlyThePartsThatItChanges(t *testing.T) {
	t.Parallel()
	plain := []any{map[string]any{"a": []any{1, "text", nil}}, []any{}, 2.0}
	data := map[string]any{"plain": plain, "odd": []any{plain, "\xff", math.Inf(1)}}
	if !Identical(Escape(plain), plain) {
		t.Error("a list with nothing to escape was copied")
	}
	escaped := Object(Escape(data))
	if !Identical(escaped["plain"], plain) || !Identical(Items(escaped["odd"])[0], plain) {
		t.Error("a list beside an escaped text was copied")
	}
	if text := Items(data["odd"])[1]; text != "\xff" {
		t.Errorf("the original has %q now", text)
	}
	if back := Unescape(escaped); reflect.DeepEqual(escaped, data) || !reflect.DeepEqual(back, data) {
		t.Errorf("%q was escaped as %q, and came back as %q", data, escaped, back)
	}
}
