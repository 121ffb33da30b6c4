package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/hack/bench/internal/generate"
	"github.com/sidestep-dev/sidestep/hack/bench/internal/process"
	"github.com/sidestep-dev/sidestep/hack/bench/internal/steps"
	"github.com/sidestep-dev/sidestep/hack/bench/internal/workload"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// instance is a running contender.
type instance struct {
	url string // where events are posted
	// child is the contender's process, or nil if the steps call each other directly.
	child *process.Child
	// beside lists the contender's other processes, such as a sidecar or the backend's servers.
	beside []*process.Child
	// check, if set, verifies afterwards that the contender really worked in the intended mode.
	check func(ctx context.Context) error
	// admin is the address that serves /debug/pprof, if any.
	admin string
	// trace is the strace output file that records the contender's syncs, if any.
	trace string
	// writes, if set, counts the messages that the backend has stored.
	writes func(ctx context.Context) (uint64, error)
	// alone adds a measurement of how long a POST takes to get its 202 when no other event is in flight.
	alone   bool
	variety generate.Variety
}

func (i *instance) stop() {
	if i.child != nil {
		i.child.Stop()
	}
	stopAll(i.beside)
}

func stopAll(children []*process.Child) {
	for _, c := range children {
		c.Stop()
	}
}

// startRole runs this program as a child.
func startRole(ctx context.Context, name string, args ...string) (*process.Child, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, fmt.Errorf("find this program: %w", err)
	}
	return process.Start(ctx, process.Command{
		Name: name, Path: self, Args: append([]string{childArg, name}, args...),
	})
}

// roleBefore returns a start function that runs this program as the contender, in the named role.
func roleBefore(name string) func(context.Context, *bench, string, string) (*instance, error) {
	return func(ctx context.Context, _ *bench, steps, dir string) (*instance, error) {
		child, err := startRole(ctx, name, "-steps", steps, "-dir", dir, "-transport", string(storeTransport))
		if err != nil {
			return nil, err
		}
		return &instance{url: child.URL, child: child}, nil
	}
}

func startDirect(_ context.Context, _ *bench, base, _ string) (*instance, error) {
	return &instance{url: steps.DirectURL(base, 1)}, nil
}

func startInMemory(ctx context.Context, b *bench, steps, _ string) (*instance, error) {
	child, err := process.Start(ctx, process.Command{Name: inMemory, Path: b.path(binaryInMemory), Args: []string{steps}})
	if err != nil {
		return nil, err
	}
	return &instance{url: child.URL, child: child}, nil
}

// startSequence starts a build of Sidestep with a Sequence of all the steps.
func startSequence(build binary, shortCircuit string) func(context.Context, *bench, string, string) (*instance, error) {
	return func(ctx context.Context, b *bench, base, dir string) (*instance, error) {
		return startSidestep(ctx, b, build, dir, shortCircuit, allSteps(base))
	}
}

// syncedStore is the setting that syncs each write to disk before it is confirmed.
const syncedStore = `nats: "sync: always"`

// startConfigured starts a Sequence of Sidestep with one setting in config-sidestep.
func startConfigured(shortCircuit string, uris func(base string) []string, setting string) func(context.Context, *bench, string, string) (*instance, error) {
	return func(ctx context.Context, b *bench, base, dir string) (*instance, error) {
		return startFlow(ctx, b, binaryDispatcher, dir, sequenceYAML(shortCircuit, uris(base))+configYAML(setting))
	}
}

func configYAML(setting string) string {
	return fmt.Sprintf("---\napiVersion: v1\nkind: ConfigMap\nmetadata: {name: config-sidestep}\ndata: {%s}\n", setting)
}

// startHanging starts Sidestep with a Sequence whose only step never responds. Accepted events stay in the log, so delivery adds
// almost no load.
func startHanging(build binary) func(context.Context, *bench, string, string) (*instance, error) {
	return func(ctx context.Context, b *bench, base, dir string) (*instance, error) {
		return startSidestep(ctx, b, build, dir, "Always", noAnswer(base))
	}
}

// allSteps returns the URLs of all measured steps.
func allSteps(base string) (uris []string) {
	for step := 1; step <= workload.Steps; step++ {
		uris = append(uris, workload.StepURL(base, step))
	}
	return uris
}

func noAnswer(base string) []string { return []string{base + "/hang"} }

const sequenceName = "bench"

// sequenceYAML returns the manifest of a Sequence with the given steps.
func sequenceYAML(shortCircuit string, uris []string) string {
	var y strings.Builder
	fmt.Fprintf(&y, `apiVersion: flows.knative.dev/v1
kind: Sequence
metadata: {name: %s, namespace: default}
spec:
  channelTemplate:
    apiVersion: messaging.sidestep.dev/v1alpha1
    kind: SidestepChannel
    spec: {shortCircuit: %s}
  steps:
`, sequenceName, shortCircuit)
	for _, uri := range uris {
		fmt.Fprintf(&y, "  - uri: %q\n", uri)
	}
	return y.String()
}

// startSidestep runs the real binary with default settings, except for its addresses and data directory.
func startSidestep(ctx context.Context, b *bench, build binary, dir, shortCircuit string, uris []string) (*instance, error) {
	return startFlow(ctx, b, build, dir, sequenceYAML(shortCircuit, uris))
}

// startFlow runs the real binary with the given YAML and extra arguments.
func startFlow(ctx context.Context, b *bench, build binary, dir, yaml string, more ...string) (*instance, error) {
	return startCommand(ctx, []string{b.path(build)}, dir, yaml, more...)
}

// startCommand is like startFlow, but takes a command line, which may put a wrapper such as strace before the binary.
func startCommand(ctx context.Context, command []string, dir, yaml string, more ...string) (*instance, error) {
	file := filepath.Join(dir, "sequence.yaml")
	if err := os.WriteFile(file, []byte(yaml), 0o600); err != nil {
		return nil, fmt.Errorf("write the sequence: %w", err)
	}
	child, err := process.Start(ctx, process.Command{
		Name: "the dispatcher",
		Path: command[0],
		Args: slices.Concat(command[1:], []string{
			"standalone", "-f", file,
			"--listen", "127.0.0.1:0", "--admin", "127.0.0.1:0",
			"--data", filepath.Join(dir, "data"), "--output", "json",
		}, more),
		Accept: func(r process.Ready) bool { return r.Kind != "" && r.Name == sequenceName },
	})
	if err != nil {
		return nil, err
	}
	var admin string
	if err := awaitLog(ctx, child, errNoAdmin, func(log string) bool { admin = adminOf(log); return admin != "" }); err != nil {
		child.Stop()
		return nil, err
	}
	return &instance{url: child.URL, child: child, admin: admin}, nil
}

var errNoAdmin = errors.New("the dispatcher did not log its admin address")

// awaitLog polls the child's log until has(log) is true. On timeout it returns the given error.
func awaitLog(ctx context.Context, child *process.Child, missing error, has func(log string) bool) error {
	ctx, cancel := context.WithTimeoutCause(ctx, 10*time.Second, missing)
	defer cancel()
	for !has(child.Said()) {
		if !sleep.For(ctx, 10*time.Millisecond) {
			return child.Explain(context.Cause(ctx))
		}
	}
	return nil
}

var adminAttr = regexp.MustCompile(`(?m)^.*\bmsg=serving\b.*\sadmin=(\S+)`)

// adminOf returns the admin address printed in the log, or "" if it has not been printed yet.
func adminOf(log string) string {
	if m := adminAttr.FindStringSubmatch(log); m != nil {
		return m[1]
	}
	return ""
}
