package workflowtest

import (
	"encoding/xml"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/sidestep-dev/sidestep/internal/admin/terminal"
	"github.com/sidestep-dev/sidestep/internal/workflow"
	"github.com/sidestep-dev/sidestep/internal/workflow/testfile"
)

// Report holds the results of a set of test files.
type Report struct {
	Files     []FileResult
	workflows []*coverage
}

// FileResult holds the results of one file's cases. Err is set if the file or its workflow cannot be loaded.
type FileResult struct {
	Path  string
	Cases []CaseResult
	Err   error
}

// CaseResult is the result of one case. Failures is empty if it passed. Took is real time, not simulated time.
type CaseResult struct {
	Name     string
	Line     int
	Failures []string
	Took     time.Duration
	timeline timeline
}

// timeline logs what happened in a case. For a long case, only the first and last lines are kept.
type timeline struct {
	lines   []timelineEntry
	omitted int
}

type timelineEntry struct {
	at         testfile.Duration
	task, text string
}

const timelineHead, timelineTail = 40, 40

func (w *timeline) add(l timelineEntry) {
	for i := len(w.lines) - 1; l.text != "" && i >= 0 && w.lines[i].at == l.at; i-- {
		if w.lines[i].task == l.task && w.lines[i].text == "" { // remove the task's empty "started" line, which l makes redundant
			w.lines = slices.Delete(w.lines, i, i+1)
			break
		}
	}
	if w.lines = append(w.lines, l); len(w.lines) > timelineHead+timelineTail {
		w.lines = slices.Delete(w.lines, timelineHead, timelineHead+1)
		w.omitted++
	}
}

// details returns the timeline and the failures, indented.
func (c *CaseResult) details() string {
	var table, out strings.Builder
	columns := tabwriter.NewWriter(&table, 0, 0, 2, ' ', 0)
	for i, l := range c.timeline.lines {
		if i == timelineHead && c.timeline.omitted > 0 {
			fmt.Fprintf(columns, "...\t\t%d lines more\n", c.timeline.omitted)
		}
		fmt.Fprintf(columns, "%v\t%s\t%s\n", l.at, terminal.Text(l.task), terminal.Text(l.text))
	}
	_ = columns.Flush() // writing to a strings.Builder cannot fail
	for line := range strings.Lines(table.String()) {
		fmt.Fprintf(&out, "        %s\n", strings.TrimSpace(line))
	}
	for _, failure := range c.Failures {
		fmt.Fprintf(&out, "      %s\n", terminal.Text(failure))
	}
	return out.String()
}

// coverage records which tasks of a workflow were reached by any case in any file.
type coverage struct {
	name    string
	outline []workflow.Outlined
	reached map[string]bool
	tested  bool // the workflow is tested directly, not just called by another workflow
}

func (r *Report) coverageOf(name string, outline []workflow.Outlined) *coverage {
	for _, c := range r.workflows {
		if c.name == name && slices.EqualFunc(c.outline, outline, func(a, b workflow.Outlined) bool { return a.Path == b.Path }) {
			return c
		}
	}
	c := &coverage{name: name, outline: outline, reached: map[string]bool{}}
	r.workflows = append(r.workflows, c)
	return c
}

func (c *coverage) paths(wanted func(workflow.Outlined) bool) (paths []string) {
	for _, task := range c.outline {
		if wanted(task) {
			paths = append(paths, task.Path)
		}
	}
	return paths
}

func (c *coverage) calling() []string {
	return c.paths(func(task workflow.Outlined) bool { return task.Kind == "call" || task.Kind == "run" })
}

// Count returns how many cases passed, how many failed, and how many files could not be used.
func (r *Report) Count() (passed, failed, unusable int) {
	for _, f := range r.Files {
		if f.Err != nil {
			unusable++
		}
		for _, c := range f.Cases {
			if c.Failures == nil {
				passed++
			} else {
				failed++
			}
		}
	}
	return passed, failed, unusable
}

// Print writes the report as text. If verbose is set, it includes the timelines of passing cases.
func (r *Report) Print(w io.Writer, verbose bool) {
	for _, f := range r.Files {
		fmt.Fprintln(w, terminal.Text(f.Path))
		for _, c := range f.Cases {
			if c.Failures != nil {
				fmt.Fprintf(w, "FAIL  %s (%s:%d)\n%s", terminal.Text(c.Name), terminal.Text(f.Path), c.Line, c.details())
			} else if fmt.Fprintf(w, "ok    %s\n", terminal.Text(c.Name)); verbose {
				fmt.Fprint(w, c.details())
			}
		}
		if f.Err != nil {
			fmt.Fprintf(w, "ERROR %s\n", strings.ReplaceAll(terminal.Lines(f.Err.Error()), "\n", "\n      "))
		}
	}
	for _, c := range r.workflows {
		if missed := c.paths(func(task workflow.Outlined) bool { return !c.reached[task.Path] }); c.tested && missed != nil {
			fmt.Fprintf(w, "not reached in %s: %s\n", terminal.Text(c.name), terminal.Text(strings.Join(missed, ", ")))
		}
	}
	passed, failed, unusable := r.Count()
	if fmt.Fprintf(w, "%d passed, %d failed", passed, failed); unusable > 0 {
		fmt.Fprintf(w, ", %s cannot be used", terminal.Count(unusable, "file"))
	}
	fmt.Fprintln(w)
}

type (
	junitSuite struct {
		Name     string      `xml:"name,attr"`
		Tests    int         `xml:"tests,attr"`
		Failures int         `xml:"failures,attr"`
		Errors   int         `xml:"errors,attr"`
		Cases    []junitCase `xml:"testcase"`
	}
	junitCase struct {
		Name    string        `xml:"name,attr"`
		Class   string        `xml:"classname,attr"`
		File    string        `xml:"file,attr"`
		Line    int           `xml:"line,attr,omitempty"`
		Time    string        `xml:"time,attr"`
		Failure *junitProblem `xml:"failure"`
		Error   *junitProblem `xml:"error"`
	}
	junitProblem struct {
		Message string `xml:"message,attr"`
		Text    string `xml:",chardata"`
	}
)

// JUnit returns the report as the XML that CI systems read.
func (r *Report) JUnit() []byte {
	var all struct {
		XMLName xml.Name     `xml:"testsuites"`
		Suites  []junitSuite `xml:"testsuite"`
	}
	for _, f := range r.Files {
		suite := junitSuite{Name: f.Path}
		for _, c := range f.Cases {
			one := junitCase{Name: c.Name, Class: f.Path, File: f.Path, Line: c.Line, Time: fmt.Sprintf("%.3f", c.Took.Seconds())}
			if c.Failures != nil {
				one.Failure = &junitProblem{c.Failures[0], c.details()}
				suite.Failures++
			}
			suite.Cases = append(suite.Cases, one)
		}
		if f.Err != nil {
			problem := &junitProblem{"cannot be used", f.Err.Error()}
			suite.Errors, suite.Cases = 1, append(suite.Cases, junitCase{Name: f.Path, Class: f.Path, File: f.Path, Time: "0", Error: problem})
		}
		suite.Tests = len(suite.Cases)
		all.Suites = append(all.Suites, suite)
	}
	text, _ := xml.MarshalIndent(all, "", "  ") // strings and numbers always marshal
	return slices.Concat([]byte(xml.Header), text, []byte("\n"))
}
