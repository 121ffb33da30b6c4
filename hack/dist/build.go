package main

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
)

// platform is what programs are built for.
type platform struct {
	os, arch string
	tags     string
	programs []string // in cmd/
}

func (p platform) String() string { return p.os + "/" + p.arch }

// cli shows and runs flows, from any machine.
const cli = "sidestep"

// Linux has what runs on a cluster as well. Elsewhere the dispatcher is without it, and half as
// large; the sidecar needs a Unix.
var (
	onCluster = []string{"controller", "dispatcher", "sidecar"}
	platforms = []platform{
		{os: "linux", arch: "amd64", programs: append(slices.Clip(onCluster), cli)},
		{os: "linux", arch: "arm64", programs: append(slices.Clip(onCluster), cli)},
		{os: "darwin", arch: "amd64", tags: "nocluster", programs: []string{"dispatcher", "sidecar", cli}},
		{os: "darwin", arch: "arm64", tags: "nocluster", programs: []string{"dispatcher", "sidecar", cli}},
		{os: "windows", arch: "amd64", tags: "nocluster", programs: []string{"dispatcher", cli}},
	}
)

// choose finds platforms by their names, such as linux/amd64.
func choose(names string) ([]platform, error) {
	if names == "" {
		return platforms, nil
	}
	var chosen []platform
	for _, name := range strings.Split(names, ",") {
		i := slices.IndexFunc(platforms, func(p platform) bool { return p.String() == name })
		if i < 0 {
			return nil, fmt.Errorf("-platforms has %q: want some of %v", name, platforms)
		}
		chosen = append(chosen, platforms[i])
	}
	return chosen, nil
}

// program is one that was built.
type program struct {
	platform
	name string
	path string
}

// build compiles the programs of a platform into dir. What the linker is told stands in for
// what Go would find out about the checkout, which depends on tags.
func (r *release) build(ctx context.Context, p platform, dir string) ([]program, error) {
	const where = "github.com/sidestep-dev/sidestep/internal/base/version"
	link := fmt.Sprintf("-s -w -X %s.release=%s -X '%s.commit=%s'", where, r.version, where, r.commit)
	args := []string{"build", "-trimpath", "-buildvcs=false", "-tags=" + p.tags, "-ldflags=" + link, "-o", dir + "/"}
	for _, name := range p.programs {
		args = append(args, "./cmd/"+name)
	}
	if _, err := r.command(ctx, []string{"CGO_ENABLED=0", "GOOS=" + p.os, "GOARCH=" + p.arch, "GOAMD64=v1", "GOARM64=v8.0"}, "go", args...); err != nil {
		return nil, err
	}
	var built []program
	for _, name := range p.programs {
		built = append(built, program{platform: p, name: name, path: filepath.Join(dir, name+p.suffix())})
	}
	return built, nil
}

// suffix of the names of programs.
func (p platform) suffix() string {
	if p.os == "windows" {
		return ".exe"
	}
	return ""
}
