package version

import (
	"runtime"
	"strings"
	"testing"
)

func TestAReleaseSaysItsVersionAndCommit(t *testing.T) {
	platform := runtime.Version() + " " + runtime.GOOS + "/" + runtime.GOARCH
	if s := String(); !strings.HasPrefix(s, "sidestep ") || !strings.HasSuffix(s, ", "+platform) {
		t.Errorf("a build that is no release says %q", s)
	}
	defer func() { release, commit = "", "" }()
	release, commit = "v0.1.0", "0123abc"
	if got, want := String(), "sidestep v0.1.0, commit 0123abc, "+platform; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
