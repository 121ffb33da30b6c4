package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

func TestAReleaseNeedsTheDatabaseOfVulnerabilities(t *testing.T) {
	t.Setenv("GOVULNDB", "file://"+filepath.Join(t.TempDir(), "missing"))
	// Put a stray file into the output directory, so that the release stops after the vulnerability check and builds nothing.
	out := t.TempDir()
	if err := os.WriteFile(filepath.Join(out, "mine.txt"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for want, flags := range map[string][]string{"-allow-unchecked goes on": nil, "no release has left there": {"-allow-unchecked"}} {
		var log strings.Builder
		err := run(t.Context(), append(flags, "-version", "v0.1.0", "-out", out), &log)
		if err == nil || !strings.Contains(err.Error(), want) || !strings.Contains(log.String(), "NOT checked") {
			t.Errorf("%q: got %v, want %q and a warning; the log:\n%s", flags, err, want, log.String())
		}
	}
}

func TestAnEmptyDatabaseOfVulnerabilitiesChecksNothing(t *testing.T) {
	t.Setenv("GOVULNDB", "file://"+t.TempDir())
	said, err := exec.CommandContext(t.Context(), "../check-vulnerabilities").CombinedOutput()
	if err == nil || !strings.Contains(string(said), "NOT checked") {
		t.Errorf("got %v, want a failure; it said:\n%s", err, said)
	}
}
