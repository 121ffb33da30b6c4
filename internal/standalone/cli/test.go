package cli

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"

	"github.com/sidestep-dev/sidestep/internal/workflow/workflowtest"
)

// Test is the command "test".
var Test = Command{
	Name:  "test",
	About: "run the tests of workflows, without servers or waiting",
	Run:   runTest,
}

func runTest(ctx context.Context, p Program, args []string) error {
	flags := p.flagSet("test", "[PATH ...] [FLAGS]",
		"Runs the files *.test.yaml in and beneath each PATH, or this folder. The exit\n"+
			"status is 1 if a case fails, and 2 if a file cannot be used.")
	names := regexp.MustCompile("")
	flags.Func("run", "only the cases whose names match this `REGEXP`", func(s string) (err error) {
		names, err = regexp.Compile(s)
		return err
	})
	verbose := flags.Bool("v", false, "show the way of each run, also if its case passes")
	junit := flags.String("junit", "", "`FILE` to write the results to, as JUnit XML")
	paths, err := p.parseArguments(flags, args)
	if err != nil {
		return err
	}
	files, err := testFiles(paths)
	if err != nil {
		return usageError{err}
	}
	report, err := workflowtest.Run(ctx, files, names)
	if err != nil {
		return errors.New("stopped")
	}
	if report.Print(p.Stdout, *verbose); *junit != "" {
		if err := errors.Join(os.MkdirAll(filepath.Dir(*junit), 0o755), os.WriteFile(*junit, report.JUnit(), 0o644)); err != nil {
			return fmt.Errorf("--junit: %w", err)
		}
	}
	switch passed, failed, unusable := report.Count(); {
	case unusable > 0:
		return reportedError{errors.New("a file cannot be used"), ExitUsage}
	case failed > 0:
		return reportedError{errors.New("a case has failed"), ExitError}
	case passed == 0:
		return Usagef("--run %q matches the name of no case", names)
	}
	return nil
}

func testFiles(paths []string) (files []string, _ error) {
	if len(paths) == 0 {
		paths = []string{"."}
	}
	for _, path := range paths {
		found, err := workflowtest.Find(path)
		if err != nil {
			return nil, err
		}
		files = append(files, found...)
	}
	slices.Sort(files)
	return slices.Compact(files), nil
}
