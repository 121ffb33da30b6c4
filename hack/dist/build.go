package main

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
)

// platform is a build target.
type platform struct {
	os, arch string
	tags     string
	programs []string // directory names in cmd/
}

func (p platform) String() string { return p.os + "/" + p.arch }

// cli is the name of the command-line tool, which is built for every platform.
const cli = "sidestep"

// Only Linux builds have cluster support, which doubles the dispatcher's size. The sidecar needs a Unix system.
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

// program is a compiled binary.
type program struct {
	platform
	name string
	path string
}

// build compiles a platform's programs into dir. Linker flags set the version and commit, because Go's own VCS stamping depends
// on the checkout's git tags.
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

// suffix returns the file extension of executables.
func (p platform) suffix() string {
	if p.os == "windows" {
		return ".exe"
	}
	return ""
}
