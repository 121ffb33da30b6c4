package workflowtest

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/workflow"
	"github.com/sidestep-dev/sidestep/internal/workflow/testfile"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

var testName = regexp.MustCompile(`(?i)\.test\.ya?ml$`)

// Find returns the test files under a directory, or the file at path. For a workflow file, it returns the test file next to it.
func Find(path string) (files []string, _ error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, errors.Unwrap(err))
	}
	if !info.IsDir() {
		beside := strings.TrimSuffix(path, filepath.Ext(path)) + ".test.yaml"
		if _, err := os.Stat(beside); err == nil {
			path = beside
		}
		return []string{filepath.Clean(path)}, nil
	}
	err = fs.WalkDir(os.DirFS(path), ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || name == "." {
			return err
		}
		switch passed := entry.Name()[0] == '.' || entry.Name() == "node_modules"; {
		case passed && entry.IsDir():
			return fs.SkipDir
		case !passed && !entry.IsDir() && testName.MatchString(name):
			files = append(files, filepath.Join(path, name))
		}
		return nil
	})
	if err == nil && len(files) == 0 {
		err = fmt.Errorf(`%s: has no file *.test.yaml; "sidestep init" writes an example`, path)
	}
	return files, err
}

// Run runs the test cases in files, skipping those whose name does not match names. It returns an error only if ctx is done.
func Run(ctx context.Context, files []string, names *regexp.Regexp) (*Report, error) {
	report := new(Report)
	for _, path := range files {
		result := FileResult{Path: path}
		all, err := read(path)
		for _, f := range all {
			err = errors.Join(err, (&suite{File: f, path: path, report: report}).run(ctx, names, &result))
		}
		result.Err = err
		report.Files = append(report.Files, result)
	}
	return report, ctx.Err()
}

func read(path string) (all []*testfile.File, _ error) {
	documents, err := manifest.ReadDocuments(path)
	if err == nil && len(documents) == 0 {
		return nil, fmt.Errorf("%s: is empty: want workflow and cases", path)
	}
	for _, document := range documents {
		f, err := testfile.Read(document)
		if found := (workflow.Problems{}); errors.As(err, &found) {
			var problems manifest.Problems
			for _, p := range found {
				problems = append(problems, &manifest.Problem{File: path, Line: p.Line, Field: p.Field, Message: p.Message})
			}
			return nil, problems
		}
		all = append(all, f)
	}
	return all, err
}

// suite is one document of a test file.
type suite struct {
	*testfile.File
	path   string
	report *Report

	env       map[string]string      // $env overrides that the workflows were loaded with
	workflows map[string]*definition // keyed by "namespace/name"
	tested    *definition
}

// definition is a workflow, loaded the way a dispatcher loads it.
type definition struct {
	*flow.Workflow
	channel *channel.Channel
	program *workflow.Program
	tasks   *coverage
}

func (s *suite) run(ctx context.Context, names *regexp.Regexp, result *FileResult) error {
	for _, c := range s.Cases {
		if !names.MatchString(c.Name) || ctx.Err() != nil {
			continue
		}
		c.Given = testfile.Given{Env: merged(s.Env, c.Env), Secrets: merged(s.Secrets, c.Secrets), Calls: merged(s.Calls, c.Calls)}
		if s.tested == nil || !maps.Equal(s.env, c.Env) {
			if err := s.load(&c); err != nil {
				return err
			}
		}
		began, w := time.Now(), newWorld(s, &c)
		w.play(ctx)
		result.Cases = append(result.Cases, CaseResult{Name: c.Name, Line: c.Line, Failures: w.failures, Took: time.Since(began), timeline: w.timeline})
	}
	return nil
}

func merged[V any](usual, own map[string]V) map[string]V {
	all := map[string]V{}
	maps.Copy(all, usual)
	maps.Copy(all, own)
	return all
}

// beside resolves path relative to the test file's directory. It accepts Windows separators too.
func (s *suite) beside(path string) string {
	if filepath.IsAbs(path) {
		return path
	}
	return filepath.Join(filepath.Dir(s.path), strings.ReplaceAll(path, `\`, "/"))
}

func (s *suite) load(c *testfile.Case) error {
	paths := []string{s.beside(s.Workflow)}
	set, channels, err := workflowsIn(paths, c.Env)
	if err != nil {
		return err
	}
	tested, err := s.choose(channels)
	if err != nil {
		return err
	}
	for _, path := range s.With {
		paths = append(paths, s.beside(path))
	}
	if len(paths) > 1 {
		if set, channels, err = workflowsIn(paths, c.Env); err != nil {
			return err
		}
	}
	s.env, s.workflows = c.Env, map[string]*definition{}
	for _, ch := range channels {
		d := &definition{Workflow: ch.Subscriptions[0].Workflow, channel: ch}
		if d.program, err = workflow.Compile(d.Definition); err != nil {
			return err
		}
		d.tasks, s.workflows[ch.LogName()] = s.report.coverageOf(ch.LogName(), d.program.Outline()), d
	}
	s.tested = s.workflows[tested]
	s.tested.tasks.tested = true
	return set.CheckEnv(fmt.Sprintf("%s:%d: env", s.path, c.Line), c.Env)
}

func workflowsIn(paths []string, env map[string]string) (*manifest.Set, []*channel.Channel, error) {
	set, err := manifest.Loader{Env: env, Partial: true}.Load(paths)
	if err != nil {
		return nil, nil, err
	}
	table, _, err := set.Table(manifest.TableOptions{UID: func(kind, namespace, name string) string { return kind + "-" + namespace + "-" + name }})
	if err != nil {
		return nil, nil, err
	}
	return set, slices.DeleteFunc(table.Channels, func(c *channel.Channel) bool { return !c.IsWorkflow() }), nil
}

// choose returns "namespace/name" of the workflow that is tested.
func (s *suite) choose(channels []*channel.Channel) (string, error) {
	var all, meant []string
	for _, c := range channels {
		if all = append(all, c.LogName()); slices.Contains([]string{"", c.Name, c.LogName()}, strings.ToLower(s.Name)) {
			meant = append(meant, c.LogName())
		}
	}
	switch {
	case len(all) == 0:
		return "", fmt.Errorf("%s: workflow: %s has no workflow", s.path, s.Workflow)
	case len(all) == 1: // use the only workflow even if s.Name differs, as it may if the test was captured on a cluster
		return all[0], nil
	case len(meant) != 1:
		return "", fmt.Errorf("%s: name: want one of the workflows in %s: %s", s.path, s.Workflow, strings.Join(all, ", "))
	}
	return meant[0], nil
}

// calls reports whether the task at path in workflow d makes calls. The path may continue into a nested workflow: "a/b" can be
// task b of the workflow that task a runs.
func (s *suite) calls(d *definition, path string) bool {
	return slices.ContainsFunc(d.tasks.calling(), func(task string) bool {
		rest, within := strings.CutPrefix(path, task+"/")
		if !within {
			return task == path
		}
		return slices.ContainsFunc(d.program.TargetsOf(task), func(target string) bool {
			inner := s.workflows[d.Targets[target].Channel]
			return inner != nil && s.calls(inner, rest)
		})
	})
}
