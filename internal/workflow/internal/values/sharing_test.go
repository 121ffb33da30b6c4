package values

import (
	"math"
	"testing"
)

// The runs that are folded are the largest ones, so a copy of all their data could take the process beyond its memory.
func TestFoldingCopiesOnlyWhatHoldsARepeat(t *testing.T) {
	t.Parallel()
	shared, plain := []any{"shared"}, map[string]any{"a": []any{1, "text", nil, math.NaN()}, "b": []any{}}
	data := map[string]any{"first": shared, "plain": plain, "second": []any{[]any{2}, shared}}
	before := string(Encode(data))

	f := Folding{Omits: true, First: map[Identity]int{}}
	folded := Object(f.Fold(data))
	if !Identical(folded["first"], shared) || !Identical(folded["plain"], plain) || !Identical(Items(folded["second"])[0], Items(data["second"])[0]) {
		t.Error("a part without repeats was copied")
	}
	if got := string(Encode(folded["second"])); got != "[[2],null]" {
		t.Errorf("the list with the repeat was folded to %s", got)
	}
	if after := string(Encode(data)); after != before {
		t.Errorf("the original was %s, and is %s now", before, after)
	}
	Unfold([]any{folded}, f.Repeats)
	if got := string(Encode(folded)); got != before {
		t.Errorf("%s was unfolded to %s", before, got)
	}
}

func TestACensusCopiesCompactDataOnlyToKeepAPartShared(t *testing.T) {
	t.Parallel()
	shared, plain := []any{"shared"}, map[string]any{"a": []any{1, "text"}}
	compact := map[string]any{"plain": plain, "inner": []any{shared}}
	id, _ := IdentityOf(compact)
	for _, compactFirst := range []bool{true, false} {
		c := Census{Copies: true, IsCompact: func(other Identity) bool { return other == id }}
		if compactFirst && !Identical(c.Add(compact), compact) {
			t.Error("compact data was copied")
		}
		other, result := Items(c.Add([]any{shared})), Object(c.Add(compact))
		if Identical(other[0], shared) != compactFirst || !Identical(other[0], Items(result["inner"])[0]) {
			t.Errorf("compact data first: %t: want the part shared by both, and copied only if it was met outside compact data", compactFirst)
		}
		if !Identical(result["plain"], plain) || !Identical(Items(compact["inner"])[0], shared) {
			t.Errorf("compact data first: %t: another part was copied, or the original was changed", compactFirst)
		}
	}
}
