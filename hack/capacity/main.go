// Command capacity generates measured.go from the figures in hack/bench/RESULTS.md, and then updates the example in
// docs/administration/capacity.md. It must run in internal/admin/capacity.
package main

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
)

func main() {
	if err := run(); err != nil {
		fmt.Fprintln(os.Stderr, "capacity:", err)
		os.Exit(1)
	}
}

const (
	resultsPage  = "../../../hack/bench/RESULTS.md"
	capacityPage = "../../../docs/administration/capacity.md"
	measuredFile = "measured.go"
	exampleArg   = "example"
)

// run writes measured.go, and then recompiles and reruns this program, so that the example uses the new figures.
func run() error {
	if len(os.Args) > 1 && os.Args[1] == exampleArg {
		page, err := os.ReadFile(capacityPage)
		if err != nil {
			return err
		}
		next, err := withExample(page)
		if err != nil {
			return fmt.Errorf("%s: %w", capacityPage, err)
		}
		return write(capacityPage, page, next)
	}
	file, err := measured(".")
	if err != nil {
		return err
	}
	was, err := os.ReadFile(measuredFile)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	if err := write(measuredFile, was, file); err != nil {
		return err
	}
	cmd := exec.Command("go", "run", "../../../hack/capacity", exampleArg)
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	return cmd.Run()
}

func write(path string, was, next []byte) error {
	if bytes.Equal(was, next) {
		return nil
	}
	return os.WriteFile(path, next, 0o644)
}

// measured returns the content of measured.go. The path of RESULTS.md is resolved relative to dir.
func measured(dir string) ([]byte, error) {
	results, err := os.ReadFile(filepath.Join(dir, resultsPage))
	if err != nil {
		return nil, err
	}
	return source(string(results))
}
