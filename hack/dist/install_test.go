package main

import (
	"bufio"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

const path = "github.com/sidestep-dev/sidestep"

// fetched returns environment variables that make git fetch this module from the local checkout (see docs/start/installing.md).
func fetched(t *testing.T) (env []string, commit string) {
	t.Helper()
	root, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}
	out, err := exec.CommandContext(t.Context(), "git", "-C", root, "rev-parse", "HEAD").Output()
	if err != nil {
		t.Fatal(err)
	}
	return append(os.Environ(), "GOPRIVATE="+path, "GOBIN="+t.TempDir(), "GOWORK=off",
		"GIT_CONFIG_COUNT=1", "GIT_CONFIG_KEY_0=url.file://"+root+".insteadOf", "GIT_CONFIG_VALUE_0=https://"+path,
	), strings.TrimSpace(string(out))
}

func command(t *testing.T, dir string, env []string, name string, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), name, args...)
	cmd.Dir, cmd.Env = dir, env
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s %s: %v\n%s", name, strings.Join(args, " "), err, out)
	}
	return string(out)
}

// The binary from "go install" must run a flow in an otherwise empty directory.
func TestGoInstallGivesAProgramThatRuns(t *testing.T) {
	if testing.Short() {
		t.Skip("compiles the module anew")
	}
	t.Parallel()
	env, commit := fetched(t)
	empty := t.TempDir()
	command(t, empty, env, "go", "install", "-tags=nocluster", path+"/cmd/dispatcher@"+commit)
	var program string
	for _, v := range env {
		if bin, ok := strings.CutPrefix(v, "GOBIN="); ok {
			program = filepath.Join(bin, "dispatcher")
		}
	}
	if said := command(t, empty, env, program, "--version"); !strings.Contains(said, commit[:12]) {
		t.Errorf("it says %q, and not its commit, %s", said, commit)
	}
	const flow = `apiVersion: flows.knative.dev/v1
kind: Sequence
metadata: {name: greet}
spec:
  channelTemplate: {apiVersion: messaging.sidestep.dev/v1alpha1, kind: SidestepChannel}
  steps: [{uri: "http://127.0.0.1:9102/"}]
`
	if err := os.WriteFile(filepath.Join(empty, "greet.yaml"), []byte(flow), 0o600); err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), program, "standalone", "-f", "greet.yaml", "--listen", "127.0.0.1:0", "--admin", "127.0.0.1:0")
	cmd.Dir, cmd.Env = empty, append(env, "HOME="+t.TempDir(), "XDG_STATE_HOME=")
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	stuck := time.AfterFunc(2*time.Minute, func() { _ = cmd.Process.Kill() })
	defer stuck.Stop()
	line, err := bufio.NewReader(stdout).ReadString('\n')
	if err != nil || !strings.HasPrefix(line, "sequence default/greet") {
		t.Errorf("%v: it prints %q", err, line)
	}
	if err := cmd.Process.Signal(os.Interrupt); err != nil {
		t.Error(err)
	}
	if err := cmd.Wait(); err != nil {
		t.Error(err)
	}
}

// The example of package channel must build and run in a third-party module.
func TestPackagesCanBeImported(t *testing.T) {
	if testing.Short() {
		t.Skip("compiles the module anew")
	}
	t.Parallel()
	env, commit := fetched(t)
	mine := t.TempDir()
	example, err := os.ReadFile("../../channel/example_test.go")
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(mine, "mine_test.go"), example, 0o600); err != nil {
		t.Fatal(err)
	}
	command(t, mine, env, "go", "mod", "init", "example.com/mine")
	command(t, mine, env, "go", "get", path+"@"+commit)
	for _, other := range []string{"claimcheck", "claimcheck/blobstore", "channel/backend/kafkabackend", "sequence", "sequence/manifest"} {
		command(t, mine, env, "go", "get", path+"/"+other+"@"+commit)
	}
	command(t, mine, env, "go", "mod", "tidy")
	command(t, mine, env, "go", "test", ".")
}
