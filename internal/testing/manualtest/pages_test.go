package manualtest

import (
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// names maps each name to a place that has it.
type names map[string]string

// matching returns what the pattern's first group matches in each name.
func (n names) matching(pattern string) names {
	found, wanted := names{}, regexp.MustCompile(pattern)
	for name, place := range n {
		if m := wanted.FindStringSubmatch(name); m != nil {
			found[m[1]] = place
		}
	}
	return found
}

// without leaves out the names in a list that is separated by spaces.
func (n names) without(list string) names {
	rest := maps.Clone(n)
	for name := range strings.FieldsSeq(list) {
		delete(rest, name)
	}
	return rest
}

func (n names) lowerCase() names {
	lower := names{}
	for name, place := range n {
		lower[strings.ToLower(name)] = place
	}
	return lower
}

// rows returns the cells of the tables under a heading of a reference page, including its subsections.
func rows(page, heading string) (all [][]string) {
	level := 0
	for line := range strings.Lines(read("docs/reference/" + page)) {
		marks, title, _ := strings.Cut(strings.TrimSpace(line), " ")
		switch isHeading := strings.HasPrefix(marks, "#"); {
		case isHeading && title == heading:
			level = len(marks)
		case isHeading && len(marks) <= level:
			return all
		case level > 0 && strings.HasPrefix(line, "|---"):
			all = all[:len(all)-1] // the row above was the table's head
		case level > 0 && marks == "|":
			all = append(all, strings.Split(line, "|")[1:])
		}
	}
	return all
}

var codeSpan = regexp.MustCompile("`([^`]+)`")

func spans(cell string) (all []string) {
	for _, m := range codeSpan.FindAllStringSubmatch(cell, -1) {
		all = append(all, m[1])
	}
	return all
}

// listed returns the code spans in one column of the tables under the headings.
func listed(page string, column int, headings ...string) names {
	found := names{}
	for _, heading := range headings {
		for _, row := range rows(page, heading) {
			for _, name := range spans(row[column]) {
				found[name] = "docs/reference/" + page + ", under " + heading
			}
		}
	}
	return found
}

func compare(t *testing.T, code, reference names) {
	t.Helper()
	requireIn(t, "the reference", reference, code)
	requireIn(t, "the code", code, reference)
}

func requireIn(t *testing.T, what string, has, wanted names) {
	t.Helper()
	if len(wanted) == 0 {
		t.Errorf("found no names to look for in %s: a heading or a file may have moved", what)
	}
	for _, name := range slices.Sorted(maps.Keys(wanted)) {
		if _, ok := has[name]; !ok {
			t.Errorf("%s lacks %q, which is in %s", what, name, wanted[name])
		}
	}
}
