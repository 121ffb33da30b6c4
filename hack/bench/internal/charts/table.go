package charts

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// table is a parsed Markdown table.
type table struct {
	header []string
	rows   [][]string
}

// tableOf returns the first table in text that has the given column.
func tableOf(text, column string) (*table, error) {
	var t *table
	for line := range strings.Lines(text) {
		row, ok := cells(line)
		switch {
		case !ok && t != nil && slices.Contains(t.header, column):
			return t, nil
		case !ok:
			t = nil
		case t == nil:
			t = &table{header: row}
		case strings.Trim(strings.Join(row, ""), "-:") != "" && len(row) == len(t.header):
			t.rows = append(t.rows, row)
		}
	}
	if t != nil && slices.Contains(t.header, column) {
		return t, nil
	}
	return nil, fmt.Errorf("there is no table with a column %q", column)
}

// cells splits a Markdown table row into its cells.
func cells(line string) ([]string, bool) {
	line = strings.TrimSpace(line)
	if len(line) < 2 || line[0] != '|' || line[len(line)-1] != '|' {
		return nil, false
	}
	all := strings.Split(line[1:len(line)-1], "|")
	for i := range all {
		all[i] = strings.TrimSpace(all[i])
	}
	return all, true
}

// number parses the number at the start of a cell. Sizes are converted to KiB.
func number(cell string) (float64, error) {
	first, rest, _ := strings.Cut(cell, " ")
	n, err := strconv.ParseFloat(strings.ReplaceAll(first, ",", ""), 64)
	if err != nil {
		return 0, fmt.Errorf("the cell %q does not begin with a number", cell)
	}
	if rest == "MiB" {
		n *= 1024
	}
	return n, nil
}
