package notation

import (
	"iter"
	"strings"
)

// This file finds the word that was most likely meant by a misspelt one.

// Nearest returns the known word that differs from word in two letters at most, and in the fewest;
// "" if there is none.
func Nearest(word string, known iter.Seq[string]) (best string) {
	nearest := 3 // edits, of which one more would be another word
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

// fewEdits is Edits if that is most or less, and else more than most. Its time is linear: words may be long, and from outside.
func fewEdits(a, b string, most int) int {
	for a != "" && b != "" && a[0] == b[0] {
		a, b = a[1:], b[1:]
	}
	switch {
	case a == "" || b == "":
		return len(a) + len(b)
	case most == 0 || max(len(a)-len(b), len(b)-len(a)) > most:
		return most + 1
	}
	return 1 + min(fewEdits(a[1:], b[1:], most-1), fewEdits(a[1:], b, most-1), fewEdits(a, b[1:], most-1))
}

// EditDistance returns how many letters have to be added, left out or exchanged to make b of a.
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
