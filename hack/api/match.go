package main

import (
	"regexp"
	"slices"
	"strings"
)

var ownType = regexp.MustCompile(`@[\w/-]*\.\w+`)

// surface holds the entries that are true of one source tree.
type surface struct {
	promised []string            // the entries that a release of the tree lists
	byShape  map[string][]string // all entries, keyed by shapeOf
	aliases  map[string][]string // all names of a type, keyed by the name that the entries use
}

func shapeOf(entry string) string { return ownType.ReplaceAllString(entry, "@") }

// add notes an entry. An entry that is not promised only serves to match what an earlier release has promised.
func (s *surface) add(promised bool, entry string) {
	shape := shapeOf(entry)
	s.byShape[shape] = append(s.byShape[shape], entry)
	if promised {
		s.promised = append(s.promised, entry)
	}
}

// matches returns the entries that differ from a released entry at most in which names they use for the same types.
func (s *surface) matches(released string) (found []string) {
	names := ownType.FindAllString(released, -1)
	same := func(was, is string) bool { return was == is || slices.Contains(s.aliases[is], was) }
	for _, entry := range s.byShape[shapeOf(released)] {
		if slices.EqualFunc(names, ownType.FindAllString(entry, -1), same) {
			found = append(found, entry)
		}
	}
	return found
}

// addedSince returns the promised entries that no released entry covers.
func (s *surface) addedSince(released []string) []string {
	covered := make(map[string]bool)
	for _, entry := range released {
		covered[entry] = true
		if !strings.Contains(entry, "@.") { // a name without a package promises less than an importable name
			for _, match := range s.matches(entry) {
				covered[match] = true
			}
		}
	}
	return slices.DeleteFunc(slices.Compact(slices.Sorted(slices.Values(s.promised))), func(entry string) bool { return covered[entry] })
}
