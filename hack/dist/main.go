// Command dist builds all artifacts of a Sidestep release into one directory.
//
//	go run . -version v0.1.0 [-out ../../dist] [-platforms linux/amd64,...] [-allow-unchecked]
//
//	commit --> programs --+--> archives           for people
//	                      +--> images --> digests --+--> install file
//	config/ ----------------------------------------+--> Helm chart
//	CHANGELOG.md --> release notes; and an SBOM and checksums of it all
//
// It needs Go and git, but no registry or container engine. The same commit, version and Go release give identical bytes.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"time"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	if err := run(ctx, os.Args[1:], os.Stderr); err != nil && !errors.Is(err, flag.ErrHelp) {
		fmt.Fprintln(os.Stderr, "dist:", err)
		os.Exit(1)
	}
}

// release describes the release being built.
type release struct {
	version  string // such as v0.1.0
	registry string // registry to which the images will be pushed
	commit   string
	date     time.Time // the commit's time, used for all timestamps in the artifacts
	root     string    // root directory of the checkout
	out      string
	log      io.Writer
}

// versions matches semantic versions that both Go and Helm accept.
var versions = regexp.MustCompile(`^v(0|[1-9]\d*)\.(0|[1-9]\d*)\.(0|[1-9]\d*)(-[0-9A-Za-z][0-9A-Za-z.-]*)?$`)

func run(ctx context.Context, args []string, log io.Writer) error {
	r := &release{log: log}
	f := flag.NewFlagSet("dist", flag.ContinueOnError)
	f.StringVar(&r.version, "version", "", "`VERSION` of the release, such as v0.1.0")
	f.StringVar(&r.registry, "registry", "ghcr.io/sidestep-dev/sidestep", "`PATH` in a registry that the images will have")
	f.StringVar(&r.root, "root", "../..", "`FOLDER` of the checkout")
	f.StringVar(&r.out, "out", "", "`FOLDER` to make, empty for dist in the checkout")
	only := f.String("platforms", "", "`OS/ARCH,...` to build for, empty for all")
	unchecked := f.Bool("allow-unchecked", false, "go on if the database of vulnerabilities does not answer")
	if err := f.Parse(args); err != nil {
		return err
	}
	if !versions.MatchString(r.version) {
		return fmt.Errorf("-version is %q: want one such as v0.1.0 or v0.1.0-rc.1", r.version)
	}
	chosen, err := choose(*only)
	if err != nil {
		return err
	}
	if err := r.find(ctx); err != nil {
		return err
	}
	if err := r.checkVulnerabilities(ctx, *unchecked); err != nil {
		return err
	}
	return r.make(ctx, chosen)
}

func (r *release) checkVulnerabilities(ctx context.Context, allowUnchecked bool) error {
	cmd := exec.CommandContext(ctx, filepath.Join(r.root, "hack", "check-vulnerabilities"))
	if allowUnchecked {
		cmd.Args = append(cmd.Args, "--allow-unchecked")
	}
	cmd.Stdout, cmd.Stderr = r.log, r.log
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("check for vulnerabilities: %w; if the database does not answer, name a copy in GOVULNDB, "+
			"or -allow-unchecked goes on without it", err)
	}
	return nil
}

// find resolves the directories, and reads the commit and its date from the checkout.
func (r *release) find(ctx context.Context) (err error) {
	if r.root, err = filepath.Abs(r.root); err != nil {
		return err
	}
	if r.out == "" {
		r.out = filepath.Join(r.root, "dist")
	}
	if r.out, err = filepath.Abs(r.out); err != nil {
		return err
	}
	last, err := r.git(ctx, "log", "-1", "--format=%H %ct")
	if err != nil {
		return err
	}
	commit, seconds, _ := strings.Cut(last, " ")
	at, err := strconv.ParseInt(seconds, 10, 64)
	if err != nil {
		return fmt.Errorf("the date of the last commit: %w", err)
	}
	r.commit, r.date = commit, time.Unix(at, 0).UTC()
	changed, err := r.git(ctx, "status", "--porcelain", "--untracked-files=no")
	if changed != "" {
		r.commit += " with changes"
		fmt.Fprintln(r.log, "the checkout has changes that no commit has: the release says so")
	}
	return err
}

func (r *release) git(ctx context.Context, args ...string) (string, error) {
	out, err := r.command(ctx, nil, "git", args...)
	return strings.TrimSpace(out), err
}

// command runs a program in the checkout and returns its output.
func (r *release) command(ctx context.Context, env []string, name string, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Dir, cmd.Env = r.root, append(os.Environ(), env...)
	var said strings.Builder
	cmd.Stderr = &said
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w\n%s", strings.Join(cmd.Args, " "), err, said.String())
	}
	return string(out), nil
}

func (r *release) make(ctx context.Context, chosen []platform) error {
	if err := renew(r.out); err != nil {
		return err
	}
	tmp, err := os.MkdirTemp("", "sidestep-dist")
	if err != nil {
		return err
	}
	defer os.RemoveAll(tmp)
	var built []program
	for _, p := range chosen {
		fmt.Fprintf(r.log, "%s build for %s\n", time.Now().Format(time.TimeOnly), p)
		programs, err := r.build(ctx, p, filepath.Join(tmp, p.os+"-"+p.arch))
		if err != nil {
			return err
		}
		built = append(built, programs...)
	}
	digests, err := r.images(built)
	if err != nil {
		return err
	}
	steps := []func() error{
		func() error { return r.archives(chosen, built) },
		func() error { return r.bom(built) },
		r.notes,
		r.schemas,
	}
	if len(digests) == len(onCluster) {
		steps = append(steps, func() error { return r.install(ctx, digests) }, func() error { return r.chart(digests) })
	} else {
		fmt.Fprintln(r.log, "no install file and no chart: they need all images, which are for Linux")
	}
	for _, step := range append(steps, r.checksums) { // checksums must run last, to cover all other files
		if err := step(); err != nil {
			return err
		}
	}
	return nil
}

// schemas copies the JSON Schemas, which editors can then load by their URLs.
func (r *release) schemas() error {
	for _, kind := range []string{"workflow", "test"} {
		text, err := os.ReadFile(filepath.Join(r.root, "internal", "workflow", "schemas", kind+".json"))
		if err == nil {
			err = r.write(fmt.Sprintf("sidestep-%s-%s.schema.json", r.version, kind), text)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// renew recreates dir as an empty directory. To protect unrelated files, it deletes dir only if dir holds a release and nothing else.
func renew(dir string) error {
	files, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	listed, _ := os.ReadFile(filepath.Join(dir, sums)) // without the checksums, no file counts as part of a release
	for _, f := range files {
		name := f.Name()
		ours := name == sums || name == "release-notes.md" || strings.HasPrefix(name, "sidestep") && strings.Contains(string(listed), " "+name+"\n")
		if !ours || !strings.Contains(string(listed), " sidestep-") {
			return fmt.Errorf("%s has files that no release has left there: remove them, or give another folder", dir)
		}
	}
	if err := os.RemoveAll(dir); err != nil {
		return err
	}
	return os.MkdirAll(dir, 0o755) // release artifacts are world-readable
}

// write writes a file to the output directory.
func (r *release) write(name string, content []byte) error {
	return os.WriteFile(filepath.Join(r.out, name), content, 0o644)
}
