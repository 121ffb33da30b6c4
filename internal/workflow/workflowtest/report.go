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

// Report has the results of some files.
type Report struct {
	Files     []FileResult
	workflows []*coverage
}

// FileResult has the cases that were run. Err says why the file, or its workflow, cannot be used.
type FileResult struct {
	Path  string
	Cases []CaseResult
	Err   error
}

// CaseResult has no Failures if the case has passed. Took is real time.
type CaseResult struct {
	Name     string
	Line     int
	Failures []string
	Took     time.Duration
	way      way
}

// way is what a case has done. Of a long one it has the beginning and the end.
type way struct {
	lines   []wayLine
	omitted int
}

type wayLine struct {
	at         testfile.Duration
	task, text string
}

const wayHead, wayTail = 40, 40

func (w *way) add(l wayLine) {
	for i := len(w.lines) - 1; l.text != "" && i >= 0 && w.lines[i].at == l.at; i-- {
		if w.lines[i].task == l.task && w.lines[i].text == "" { // it only says that the task has begun
			w.lines = slices.Delete(w.lines, i, i+1)
			break
		}
	}
	if w.lines = append(w.lines, l); len(w.lines) > wayHead+wayTail {
		w.lines = slices.Delete(w.lines, wayHead, wayHead+1)
		w.omitted++
	}
}

// details returns the way and the failures, indented.
func (c *CaseResult) details() string {
	var table, out strings.Builder
	columns := tabwriter.NewWriter(&table, 0, 0, 2, ' ', 0)
	for i, l := range c.way.lines {
		if i == wayHead && c.way.omitted > 0 {
			fmt.Fprintf(columns, "...\t\t%d lines more\n", c.way.omitted)
		}
		fmt.Fprintf(columns, "%v\t%s\t%s\n", l.at, terminal.Text(l.task), terminal.Text(l.text))
	}
	_ = columns.Flush() // into memory
	for line := range strings.Lines(table.String()) {
		fmt.Fprintf(&out, "        %s\n", strings.TrimSpace(line))
	}
	for _, failure := range c.Failures {
		fmt.Fprintf(&out, "      %s\n", terminal.Text(failure))
	}
	return out.String()
}

// coverage has the tasks of a workflow that cases have reached, from whichever file.
type coverage struct {
	name    string
	outline []workflow.Outlined
	reached map[string]bool
	tested  bool // it is not only an inner workflow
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

// Count returns the numbers of cases that have passed and failed, and of the files that cannot be used.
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

// Print writes the report for people. With allWays it has the ways of the cases that have passed, too.
func (r *Report) Print(w io.Writer, allWays bool) {
	for _, f := range r.Files {
		fmt.Fprintln(w, terminal.Text(f.Path))
		for _, c := range f.Cases {
			if c.Failures != nil {
				fmt.Fprintf(w, "FAIL  %s (%s:%d)\n%s", terminal.Text(c.Name), terminal.Text(f.Path), c.Line, c.details())
			} else if fmt.Fprintf(w, "ok    %s\n", terminal.Text(c.Name)); allWays {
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
	text, _ := xml.MarshalIndent(all, "", "  ") // of texts and numbers: it cannot fail
	return slices.Concat([]byte(xml.Header), text, []byte("\n"))
}
