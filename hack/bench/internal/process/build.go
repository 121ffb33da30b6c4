package process

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

var errModule = errors.New("not inside the benchmarks' module")

// Build compiles a program of the benchmark module. It never modifies go.mod.
func Build(ctx context.Context, pkg, to string) error {
	module, err := moduleDir(ctx)
	if err != nil {
		return err
	}
	return build(ctx, module, pkg, to)
}

// BuildDispatcher compiles the main module's dispatcher.
func BuildDispatcher(ctx context.Context, to string) error {
	module, err := moduleDir(ctx)
	if err != nil {
		return err
	}
	return build(ctx, filepath.Join(module, "..", ".."), "./cmd/dispatcher", to)
}

// BuildSidecar compiles the main module's sidecar.
func BuildSidecar(ctx context.Context, to string) error {
	module, err := moduleDir(ctx)
	if err != nil {
		return err
	}
	return build(ctx, filepath.Join(module, "..", ".."), "./cmd/sidecar", to)
}

// BuildS3 compiles the S3 server in hack/s3.
func BuildS3(ctx context.Context, to string) error {
	module, err := moduleDir(ctx)
	if err != nil {
		return err
	}
	return build(ctx, filepath.Join(module, "..", "s3"), ".", to)
}

func build(ctx context.Context, dir, pkg, to string) error {
	cmd := exec.CommandContext(ctx, "go", "build", "-mod=readonly", "-o", to, pkg)
	cmd.Dir = dir
	if said, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("build %s: %w\n%s", pkg, err, said)
	}
	return nil
}

// moduleDir returns the root of the module that contains the working directory.
func moduleDir(ctx context.Context) (string, error) {
	out, err := exec.CommandContext(ctx, "go", "env", "GOMOD").Output()
	if err != nil {
		return "", fmt.Errorf("find the module: %w", err)
	}
	file := strings.TrimSpace(string(out))
	dir := filepath.Dir(file)
	if _, err := os.Stat(filepath.Join(dir, "inmemory", "main.go")); err != nil {
		return "", fmt.Errorf("%w: %s", errModule, file)
	}
	return dir, nil
}
