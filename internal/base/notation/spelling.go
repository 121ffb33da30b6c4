package notation

import (
	"iter"
	"strings"
)

// Nearest returns the known word closest to word, or "" if none is within two edits.
func Nearest(word string, known iter.Seq[string]) (best string) {
	nearest := 3 // edit distance to beat; words 3 or more edits away are not suggested
	singular, plural := strings.CutSuffix(word, "ies")
	singular += "y"
	for k := range known {
		d := fewEdits(word, k, nearest)
		if plural {
			d = min(d, 1+fewEdits(singular, k, nearest))
		}
		if d < min(nearest, len(word)) || d == nearest && k < best {
			nearest, best = d, k
		}
	}
	return best
}

// fewEdits returns the edit distance between a and b if it is within the limit, and otherwise some number above the limit. Unlike
// EditDistance it takes linear time, which matters because untrusted words may be long.
func fewEdits(a, b string, limit int) int {
	for a != "" && b != "" && a[0] == b[0] {
		a, b = a[1:], b[1:]
	}
	switch {
	case a == "" || b == "":
		return len(a) + len(b)
	case limit == 0 || max(len(a)-len(b), len(b)-len(a)) > limit:
		return limit + 1
	}
	return 1 + min(fewEdits(a[1:], b[1:], limit-1), fewEdits(a[1:], b, limit-1), fewEdits(a, b[1:], limit-1))
}

// EditDistance returns the Levenshtein distance between a and b.
func EditDistance(a, b string) int {
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := range len(a) {
		corner := row[0]
		row[0] = i + 1
		for j := range len(b) {
			exchanged := corner
			if a[i] != b[j] {
				exchanged++
			}
			corner = row[j+1]
			row[j+1] = min(exchanged, corner+1, row[j]+1)
		}
	}
	return row[len(b)]
}
