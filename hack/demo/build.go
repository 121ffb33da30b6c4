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

// What is built.
const (
	dispatcherPackage = "./cmd/dispatcher"
	stepsPackage      = "./config/samples/steps"
)

// moduleRoot is the folder of this module, wherever in it the demo was started.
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

// buildAll builds the programs into bin, one after another: the second finds
// much of the first one's work in the cache.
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

// build notes each package that is compiled, or module that is fetched.
func build(ctx context.Context, root, out, pkg string, t *terminal.Task) error {
	var said bytes.Buffer
	var counting sync.WaitGroup
	defer counting.Wait()
	counted, stop := context.WithCancel(ctx)
	defer stop()
	count := sync.OnceFunc(func() { // where there is nothing to compile, there is nothing to count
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
		// Bare import paths are progress; what else there is may be an error.
		if strings.ContainsAny(l, " \t") {
			fmt.Fprintln(&said, l)
		}
	}}
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("build %s: %w\n%s", pkg, err, bytes.TrimSpace(said.Bytes()))
	}
	return nil
}

// goCommand runs a verb of go with the settings that make a first build quick. The demo needs no client of Kubernetes, Kafka, S3 or
// gRPC, which are most of the code. SQLite compiles in half the time without inlining, and the compiler is faster if it collects less garbage.
func goCommand(ctx context.Context, root, verb string, args ...string) *exec.Cmd {
	quick := []string{verb, "-tags=lean", "-gcflags=github.com/ncruces/go-sqlite3-wasm/...=-l"}
	cmd := exec.CommandContext(ctx, "go", append(quick, args...)...)
	cmd.Dir = root
	cmd.Env = append([]string{"GOGC=400", "GOMEMLIMIT=1GiB"}, os.Environ()...) // the user's own values win
	return cmd
}

// stale is how many packages are still to be compiled for pkg; 0 if that cannot be told.
func stale(ctx context.Context, root, pkg string) int {
	cmd := goCommand(ctx, root, "list", "-deps", "-f", "{{if .Stale}}{{.ImportPath}}{{end}}", pkg)
	out, err := cmd.Output()
	if err != nil {
		return 0
	}
	return len(bytes.Fields(out))
}
