// Package charts draws a document's charts from its tables, so that the two always agree.
//
//	hack/bench/RESULTS.md -- section, table --> lines -- lines.go --> perf-NAME.svg beside it
package charts

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/sidestep-dev/sidestep/hack/bench/internal/section"
)

// chart describes one SVG file, and the document section that it is drawn from.
type chart struct {
	section, file string
	draw          func(text string) (*lines, error)
}

var all = []chart{
	{"bench-payload", "perf-payload.svg", payloads},
	{"bench-talk", "perf-talk-hop.svg", ways("Time from one step to the next, by size of the payload", "hop")},
	{"bench-talk", "perf-talk-way.svg", ways("Time from the POST to the last of five steps, by size of the payload", "whole way")},
}

// Draw draws the charts for the given sections of a Markdown file, or for all its sections if none is given.
func Draw(document string, sections ...string) error {
	text, err := os.ReadFile(document)
	if err != nil {
		return err
	}
	for _, c := range all {
		if len(sections) > 0 && !slices.Contains(sections, c.section) {
			continue
		}
		if len(sections) == 0 && !section.Has(text, c.section) {
			continue
		}
		part, err := section.Text(text, c.section)
		if err != nil {
			return fmt.Errorf("%s: %w", document, err)
		}
		l, err := c.draw(part)
		if err != nil {
			return fmt.Errorf("%s, %s: %w", document, c.section, err)
		}
		if err := os.WriteFile(filepath.Join(filepath.Dir(document), c.file), l.svg(), 0o644); err != nil {
			return err
		}
	}
	return nil
}

// payloads charts latency against payload size, both for payloads sent by value and for payloads passed by reference.
func payloads(text string) (*lines, error) {
	value, err := tableOf(text, "relay")
	if err != nil {
		return nil, err
	}
	reference, err := tableOf(text, "files")
	if err != nil {
		return nil, err
	}
	l := &lines{
		title: "Time by size: a payload by value, and a hop by reference",
		x:     axis{log: true, text: size, ticks: []float64{1, 32, 1 << 10, 32 << 10, 512 << 10}},
		y:     axis{log: true, text: duration},
	}
	for _, name := range []string{"Sidestep, files", "Sidestep, S3", "relay"} {
		err := l.add(name, value, name, func(kib, rate float64) float64 { return 1000 * kib / 1024 / rate })
		if err != nil {
			return nil, err
		}
	}
	for _, name := range []string{"files", "S3"} {
		if err := l.add("by reference, "+name, reference, name, func(_, micros float64) float64 { return micros / 1000 }); err != nil {
			return nil, err
		}
	}
	return l, nil
}

// ways charts a latency against the payload size, with one line per kind of step and delivery method.
func ways(title, what string) func(string) (*lines, error) {
	return func(text string) (*lines, error) {
		l := &lines{
			title: title,
			x:     axis{log: true, text: size, ticks: []float64{1, 32, 1 << 10, 32 << 10, 512 << 10}},
			y:     axis{log: true, text: duration},
		}
		for _, steps := range []string{"Services", "Knative Services"} {
			t, err := tableOf(text, steps+": "+what)
			if err != nil {
				return nil, err
			}
			for _, by := range t.header[1 : len(t.header)-2] { // skip the last two columns, which hold ratios
				if err := l.add(steps+", "+by, t, by, func(_, ms float64) float64 { return ms }); err != nil {
					return nil, err
				}
			}
		}
		return l, nil
	}
}

// add plots a table column as a line. Each point's y is of(x, value of the cell). An empty column is skipped.
func (l *lines) add(name string, t *table, column string, of func(x, value float64) float64) error {
	i := slices.Index(t.header, column)
	if i < 0 {
		return fmt.Errorf("the table has no column %q, but %q", column, t.header)
	}
	added := line{name: name}
	for _, row := range t.rows {
		x, err := number(row[0])
		if err != nil {
			return err
		}
		if row[i] == "–" {
			continue
		}
		value, err := number(row[i])
		if err != nil {
			return err
		}
		added.points = append(added.points, point{x, of(x, value)})
	}
	if len(added.points) > 0 {
		l.lines = append(l.lines, added)
	}
	return nil
}

// duration formats milliseconds as an axis label.
func duration(ms float64) string {
	switch {
	case ms < 1:
		return fmt.Sprintf("%.3g µs", ms*1000)
	case ms < 1000:
		return fmt.Sprintf("%.3g ms", ms)
	}
	return fmt.Sprintf("%.3g s", ms/1000)
}

// size formats a number of KiB as an axis label.
func size(kib float64) string {
	if kib < 1024 {
		return fmt.Sprintf("%.3g KiB", kib)
	}
	return fmt.Sprintf("%.3g MiB", kib/1024)
}
