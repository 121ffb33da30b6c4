package main

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
)

// part returns the text between the markers of the named section.
func part(page, name string) (string, error) {
	_, rest, begins := strings.Cut(page, "<!-- "+name+":begin -->")
	text, _, ends := strings.Cut(rest, "<!-- "+name+":end -->")
	if !begins || !ends {
		return "", fmt.Errorf("there is no section %s", name)
	}
	return text, nil
}

// rows returns the rows of all Markdown tables in text, without the separator lines.
func rows(text string) (all [][]string) {
	for line := range strings.Lines(text) {
		line = strings.TrimSpace(line)
		if !strings.HasPrefix(line, "|") || strings.HasPrefix(line, "|---") || strings.HasPrefix(line, "| ---") {
			continue
		}
		cells := strings.Split(strings.Trim(line, "|"), "|")
		for i := range cells {
			cells[i] = strings.TrimSpace(cells[i])
		}
		all = append(all, cells)
	}
	return all
}

// row returns the row whose first cell is name.
func row(text, name string) ([]string, error) {
	for _, cells := range rows(text) {
		if cells[0] == name {
			return cells[1:], nil
		}
	}
	return nil, fmt.Errorf("there is no row %q", name)
}

var leading = regexp.MustCompile(`^[0-9][0-9,]*(\.[0-9]+)?`)

// number parses the number at the start of a cell. For "median (min–max)", that is the median.
func number(cell string) (float64, error) {
	n := leading.FindString(cell)
	if n == "" {
		return 0, fmt.Errorf("%q begins with no number", cell)
	}
	return strconv.ParseFloat(strings.ReplaceAll(n, ",", ""), 64)
}

// most returns the largest number in the named row, among the cells with the given unit.
func most(text, name, unit string) (most float64, err error) {
	cells, err := row(text, name)
	if err != nil {
		return 0, err
	}
	for _, cell := range cells {
		if strings.HasPrefix(cell, "<") || !strings.HasSuffix(cell, unit) {
			continue // skip cells that hold a target or a verdict, not a measurement
		}
		n, err := number(cell)
		if err != nil {
			return 0, fmt.Errorf("%s: %w", name, err)
		}
		most = max(most, n)
	}
	if most == 0 {
		return 0, fmt.Errorf("row %q has nothing in %s", name, unit)
	}
	return most, nil
}
