package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"

	"github.com/sidestep-dev/sidestep/internal/admin/terminal"
)

const module = "github.com/sidestep-dev/sidestep"

// The packages that the demo builds.
const (
	dispatcherPackage = "./cmd/dispatcher"
	stepsPackage      = "./config/samples/steps"
)

// moduleRoot returns this module's root directory, from any working directory inside it.
func moduleRoot(ctx context.Context) (string, error) {
	out, err := exec.CommandContext(ctx, "go", "list", "-m", "-f", "{{.Dir}}", module).Output()
	root := strings.TrimSpace(string(out))
	if err != nil || root == "" {
		var exit *exec.ExitError
		if errors.As(err, &exit) {
			err = errors.New(strings.TrimSpace(string(exit.Stderr)))
		}
		return "", fmt.Errorf("find the module %s from here: %w", module, err)
	}
	return root, nil
}

// buildAll builds the programs into bin one after another, so that the second benefits from the build cache.
func buildAll(ctx context.Context, s *terminal.Screen, root, bin string) error {
	for _, pkg := range []string{dispatcherPackage, stepsPackage} {
		t := s.Task("build " + pkg)
		err := build(ctx, root, filepath.Join(bin, filepath.Base(pkg)), pkg, t)
		t.End(err)
		if err != nil {
			return err
		}
	}
	return nil
}

// build compiles pkg, and reports each compiled package or downloaded module to t as progress.
func build(ctx context.Context, root, out, pkg string, t *terminal.Task) error {
	var said bytes.Buffer
	var counting sync.WaitGroup
	defer counting.Wait()
	counted, stop := context.WithCancel(ctx)
	defer stop()
	count := sync.OnceFunc(func() { // finds the total for the progress display; skipped if nothing needs compiling
		counting.Go(func() {
			if n := stale(counted, root, pkg); n > 0 {
				t.More(n)
			}
		})
	})
	cmd := goCommand(ctx, root, "build", "-v", "-ldflags=-w", "-o", out, pkg)
	cmd.Stderr = &lines{emit: func(l string) {
		t.Note(l)
		count()
		// Bare import paths are progress output. Keep the other lines, which may be errors.
		if strings.ContainsAny(l, " \t") {
			fmt.Fprintln(&said, l)
		}
	}}
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("build %s: %w\n%s", pkg, err, bytes.TrimSpace(said.Bytes()))
	}
	return nil
}

// goCommand returns a go command that is tuned for a fast first build. It omits the Kubernetes, Kafka, S3 and gRPC clients, which
// are most of the code. It also lets the compiler run fewer GC cycles.
func goCommand(ctx context.Context, root, verb string, args ...string) *exec.Cmd {
	quick := []string{verb, "-tags=lean"}
	cmd := exec.CommandContext(ctx, "go", append(quick, args...)...)
	cmd.Dir = root
	cmd.Env = append([]string{"GOGC=400", "GOMEMLIMIT=1GiB"}, os.Environ()...) // the user's own values win
	return cmd
}

// stale returns how many packages still need compiling for pkg, or 0 if that is unknown.
func stale(ctx context.Context, root, pkg string) int {
	cmd := goCommand(ctx, root, "list", "-deps", "-f", "{{if .Stale}}{{.ImportPath}}{{end}}", pkg)
	out, err := cmd.Output()
	if err != nil {
		return 0
	}
	return len(bytes.Fields(out))
}
