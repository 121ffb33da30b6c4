package main

import (
	"crypto/sha256"
	"encoding/hex"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/google/go-containerregistry/pkg/v1/tarball"
)

// made builds a release for one platform, with only the smallest program.
func made(t *testing.T) *release {
	t.Helper()
	if testing.Short() {
		t.Skip("builds with the flags of a release")
	}
	r := &release{version: "v0.0.1", registry: "registry.example/sidestep", root: "../..", out: filepath.Join(t.TempDir(), "dist"), log: io.Discard}
	if err := r.find(t.Context()); err != nil {
		t.Fatal(err)
	}
	p := platform{os: "linux", arch: runtime.GOARCH, programs: []string{"sidecar"}}
	if err := r.make(t.Context(), []platform{p}); err != nil {
		t.Fatal(err)
	}
	return r
}

func TestTheSameCommitGivesTheSameBytes(t *testing.T) {
	t.Parallel()
	sums := func() string {
		r := made(t)
		text, err := os.ReadFile(filepath.Join(r.out, sums))
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
	first, second := sums(), sums()
	if first != second {
		t.Errorf("the first time\n%s\nthe second time\n%s", first, second)
	}
	for _, name := range []string{"-sidecar-image.tar", "-linux-" + runtime.GOARCH + ".tar.gz", "-sbom.cdx.json", "release-notes.md"} {
		if !strings.Contains(first, name+"\n") {
			t.Errorf("there is no %s in\n%s", name, first)
		}
	}
}

func TestImagesAreReadByOthers(t *testing.T) {
	t.Parallel()
	r := made(t)
	archive := filepath.Join(r.out, "sidestep-v0.0.1-sidecar-image.tar")
	// Read the archive as older versions of Docker do.
	image, err := tarball.ImageFromPath(archive, nil)
	if err != nil {
		t.Fatal(err)
	}
	config, err := image.ConfigFile()
	if err != nil {
		t.Fatal(err)
	}
	if c := config.Config; c.User != "65532:65532" || len(c.Entrypoint) != 1 || c.Entrypoint[0] != "/app" || config.Architecture != runtime.GOARCH {
		t.Errorf("the image has %+v", config)
	}
	if _, err := exec.LookPath("skopeo"); err != nil {
		t.Skip("skopeo is not installed: it would read the archive, too")
	}
	out, err := exec.CommandContext(t.Context(), "skopeo", "inspect", "oci-archive:"+archive+":v0.0.1").CombinedOutput()
	if err != nil || !strings.Contains(string(out), `"org.opencontainers.image.version": "v0.0.1"`) {
		t.Errorf("skopeo says %v: %s", err, out)
	}
}

// The unpacked program must run, and report the release's version.
func TestArchivesHaveTheProgramsOfTheRelease(t *testing.T) {
	t.Parallel()
	r, dir := made(t), t.TempDir()
	name := "sidestep-v0.0.1-linux-" + runtime.GOARCH
	if out, err := exec.CommandContext(t.Context(), "tar", "-xzf", filepath.Join(r.out, name+".tar.gz"), "-C", dir).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	if runtime.GOOS == "linux" {
		out, err := exec.CommandContext(t.Context(), filepath.Join(dir, name, "sidecar"), "--version").CombinedOutput()
		if err != nil || !strings.HasPrefix(string(out), "sidestep v0.0.1, commit "+r.commit) {
			t.Errorf("%v: it says %s", err, out)
		}
	}
	terms, err := os.ReadFile(filepath.Join(dir, name, "LICENSES-OF-OTHERS"))
	if err != nil || !strings.Contains(string(terms), "=== Go, LICENSE") {
		t.Errorf("%v: the licenses are %.200q", err, terms)
	}
}

func TestAFolderOfSomethingElseIsLeftAlone(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	mine := filepath.Join(dir, "mine.txt")
	if err := os.WriteFile(mine, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, sums), []byte("0  mine.txt\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := renew(dir); err == nil || !strings.Contains(err.Error(), "no release has left there") {
		t.Errorf("got %v", err)
	}
	if _, err := os.Stat(mine); err != nil {
		t.Error(err)
	}
}

func TestNotesAreThoseOfTheVersion(t *testing.T) {
	t.Parallel()
	const changes = "# Changelog\n\n## [Unreleased]\n\n- new\n\n## [0.1.0] - 2026-01-02\n\n- first\n\n## Commit 1\n\n- old\n"
	for version, want := range map[string]string{"0.1.0": "- first", "0.2.0": "- new"} {
		if got, err := section(changes, version); got != want || err != nil {
			t.Errorf("%s: got %q, %v; want %q", version, got, err, want)
		}
	}
	if _, err := section("# Changelog\n", "0.1.0"); err == nil {
		t.Error("a changelog that says nothing is taken")
	}
}

func TestVersionsAndPlatformsAreChecked(t *testing.T) {
	t.Parallel()
	for want, args := range map[string][]string{
		"want one such as v0.1.0":    {"-version", "0.1"},
		"-platforms has \"plan9/x\"": {"-version", "v0.1.0", "-platforms", "plan9/x"},
	} {
		if err := run(t.Context(), args, io.Discard); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %q", args, err, want)
		}
	}
}

// digests returns fake image digests.
func digests() map[string]string {
	d := make(map[string]string)
	for _, name := range onCluster {
		sum := sha256.Sum256([]byte(name))
		d[name] = "sha256:" + hex.EncodeToString(sum[:])
	}
	return d
}
