// Package spelling finds the word that was most likely meant by a misspelt one.
package spelling

import (
	"iter"
	"strings"
)

// Nearest returns the known word that differs from word in two letters at most, and in the fewest;
// "" if there is none.
func Nearest(word string, known iter.Seq[string]) (best string) {
	nearest := 3 // edits, of which one more would be another word
	for k := range known {
		d := Edits(word, k)
		if stem, plural := strings.CutSuffix(word, "ies"); plural {
			d = min(d, 1+Edits(stem+"y", k))
		}
		if d < min(nearest, len(word)) || d == nearest && k < best {
			nearest, best = d, k
		}
	}
	return best
}

// Edits returns how many letters have to be added, left out or exchanged to make b of a.
func Edits(a, b string) int {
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
