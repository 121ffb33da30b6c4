package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/sidestep-dev/sidestep/hack/bench/internal/pod"
	"github.com/sidestep-dev/sidestep/hack/bench/internal/process"
)

const (
	kib = 1 << 10
	mib = 1 << 20
)

// sizes returns the payload sizes to measure: 1 KiB, which is small enough to be stored inline, and then 500 KiB to 512 MiB.
func sizes() []int64 {
	all := []int64{kib, 500 * kib}
	for s := int64(mib); s <= 512*mib; s *= 2 {
		all = append(all, s)
	}
	return all
}

func chooseSizes(only string) ([]int64, error) {
	if only == "" {
		return sizes(), nil
	}
	var chosen []int64
	for text := range strings.SplitSeq(only, ",") {
		n, err := strconv.ParseInt(text, 10, 32)
		if err != nil || n < 1 {
			return nil, fmt.Errorf("%q is no size in KiB", text)
		}
		chosen = append(chosen, n*kib)
	}
	return chosen, nil
}

// contender is one of the compared methods of transferring payloads.
type contender struct {
	name string
	// reference passes the payload by reference, and measures the latency from one step to the next.
	reference bool
	// s3 stores payloads on an S3 server instead of in files.
	s3 bool
	// made means that the first step produces the payload, in reply to a small event. Its transfer to the second step is timed.
	made bool
	// pod runs a sidecar next to the steps.
	pod bool
	// direct makes the first step post the payload to the second step itself.
	direct bool
}

const (
	podRelay  = "pod-relay"
	podValue  = "pod-value"
	podRef    = "pod-reference"
	direct    = "direct"
	valueHop  = "value-hop"
	bareRelay = "relay"
	valueFile = "value-file"
	valueS3   = "value-s3"
	refFile   = "reference-file"
	refS3     = "reference-s3"
)

func contenders() []contender {
	return []contender{
		{name: bareRelay},
		{name: valueFile},
		{name: valueS3, s3: true},
		{name: direct, made: true, direct: true},
		{name: valueHop, made: true},
		{name: refFile, reference: true},
		{name: refS3, reference: true, s3: true},
	}
}

// inPod returns the contenders of `make bench-colocate`.
func inPod() []contender {
	return []contender{
		{name: direct, made: true, direct: true},
		{name: podRelay, made: true},
		{name: podValue, made: true, pod: true},
		{name: podRef, reference: true, made: true, pod: true},
	}
}

func choose(all []contender, only string) ([]contender, error) {
	if only == "" {
		return all, nil
	}
	var chosen []contender
	for name := range strings.SplitSeq(only, ",") {
		i := slices.IndexFunc(all, func(c contender) bool { return c.name == name })
		if i < 0 {
			return nil, fmt.Errorf("there is no contender %q", name)
		}
		chosen = append(chosen, all[i])
	}
	return chosen, nil
}

// running holds the processes of a started contender.
type running struct {
	*process.Child                // nil if the steps call each other
	store          *process.Child // the S3 server, or nil
	pod            *pod.Pod       // the sidecar, or nil
	dir            string
	// shared is the pod's in-memory directory, or "" if there is none.
	shared string
}

// explain appends the contender's recent stderr output to err.
func (r *running) explain(err error) error {
	if r.Child == nil {
		return err
	}
	return r.Explain(err)
}

// measured returns the process whose memory use is reported. A sidecar is preferred, because it holds the payloads.
func (r *running) measured() *process.Child {
	if r.pod != nil {
		return r.pod.Child
	}
	return r.Child
}

func (r *running) stop() {
	if r.Child != nil {
		r.Stop()
	}
	if r.store != nil {
		r.store.Stop()
	}
	if r.pod != nil {
		r.pod.Stop()
	}
	os.RemoveAll(r.dir)
	os.RemoveAll(r.shared)
}

// start starts a contender with fresh folders.
func (b *bench) start(ctx context.Context, c contender) (*running, error) {
	dir, err := os.MkdirTemp(b.dir, c.name+"-")
	if err != nil {
		return nil, err
	}
	r := &running{dir: dir}
	if c.direct {
		return r, nil
	}
	if c.made {
		if r.shared, err = os.MkdirTemp(memoryVolume(b.dir), "bench-pod-"); err != nil {
			return nil, err
		}
		dir = r.shared
	}
	if c.name == bareRelay || c.name == podRelay {
		self, err := os.Executable()
		if err != nil {
			return nil, err
		}
		args := []string{childArg, "-to", b.steps.url + "/sink", "-dir", dir}
		if c.made {
			args = append(args, "-from", b.steps.url+"/make")
		}
		r.Child, err = process.Start(ctx, process.Command{Name: c.name, Path: self, Args: args})
		return r, err
	}
	if c.pod {
		return r, r.startPod(ctx, b, c)
	}
	store := ""
	if c.s3 {
		if store, err = r.startS3(ctx, b); err != nil {
			return nil, err
		}
	}
	file := filepath.Join(dir, "flow.yaml")
	if err := os.WriteFile(file, []byte(b.flow(c, store)), 0o600); err != nil {
		return nil, err
	}
	if err := r.dispatch(ctx, b, file); err != nil {
		if r.store != nil {
			r.store.Stop()
		}
		return nil, err
	}
	return r, nil
}

// dispatch starts the dispatcher, with more arguments.
func (r *running) dispatch(ctx context.Context, b *bench, file string, more ...string) (err error) {
	r.Child, err = process.Start(ctx, process.Command{
		Name: "the dispatcher", Path: b.path("dispatcher"),
		Args: append([]string{
			"standalone", "-f", file, "--listen", "127.0.0.1:0", "--admin", "127.0.0.1:0",
			"--data", filepath.Join(r.dir, "data"), "--output", "json",
		}, more...),
		Accept: func(r process.Ready) bool { return r.Kind == "Sequence" },
	})
	return err
}

// startPod starts a sidecar with a directory for payloads, and a dispatcher that is configured to use that sidecar.
func (r *running) startPod(ctx context.Context, b *bench, c contender) (err error) {
	annotations := ""
	if c.reference {
		annotations = ", sidestep.dev/payload: reference"
	}
	r.pod, err = pod.Start(ctx, b.path("sidecar"), r.dir, b.steps.url, annotations,
		"--claims", r.shared, "--claim-bytes", strconv.Itoa(claimBytes))
	if err != nil {
		return err
	}
	file := filepath.Join(r.dir, "flow.yaml")
	if err = os.WriteFile(file, []byte(podConfig+sequence(c, "Colocated")+r.pod.Documents), 0o600); err == nil {
		err = r.dispatch(ctx, b, file, "--slip-key", r.pod.Key)
	}
	if err != nil {
		r.pod.Stop()
	}
	return err
}

// memoryVolume returns /dev/shm, which stands in for a pod's memory volume. If /dev/shm is missing or too small, it returns the
// given fallback.
func memoryVolume(otherwise string) string {
	const shm = "/dev/shm"
	var fs syscall.Statfs_t
	if syscall.Statfs(shm, &fs) != nil || int64(fs.Bavail)*fs.Bsize < claimBytes {
		return otherwise
	}
	return shm
}

// claimBytes is enough space for all concurrent payloads twice: as a step's input and as its output.
const claimBytes = 2 * atOnce * 512 * mib

// podConfig raises checkpointAfter, so that a slow transfer does not make the event leave the pod to be stored.
const podConfig = `apiVersion: v1
kind: ConfigMap
metadata: {name: config-sidestep}
data:
  dispatch: "checkpointAfter: 10m"
---
`

func (r *running) startS3(ctx context.Context, b *bench) (store string, err error) {
	for name, value := range map[string]string{"AWS_ACCESS_KEY_ID": "sidestep", "AWS_SECRET_ACCESS_KEY": "sidestep-bench"} {
		if err := os.Setenv(name, value); err != nil {
			return "", err
		}
	}
	r.store, err = process.Start(ctx, process.Command{
		Name: "the S3 server", Path: b.path("s3"), Args: []string{"-dir", filepath.Join(r.dir, "s3")},
	})
	if err != nil {
		return "", err
	}
	return "s3://claims?region=us-east-1&endpoint=" + r.store.URL, nil
}

// flow returns the YAML manifests for a contender.
func (b *bench) flow(c contender, store string) string {
	var y strings.Builder
	if store != "" {
		fmt.Fprintf(&y, "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: config-sidestep}\ndata:\n  claim-check: |\n    store: %s\n---\n", store)
	}
	payload := "value"
	if c.reference {
		payload = "reference"
	}
	fmt.Fprintf(&y, `apiVersion: v1
kind: Service
metadata: {name: steps, annotations: {sidestep.dev/address: %q, sidestep.dev/payload: %s}}
spec: {ports: [{port: 80}]}
---
`, b.steps.url, payload)
	y.WriteString(sequence(c, "Always"))
	return y.String()
}

// sequence returns the YAML of a contender's Sequence.
func sequence(c contender, shortCircuit string) string {
	names := []string{"sink"}
	switch {
	case c.reference:
		names = nil
		for i := range hopSteps {
			names = append(names, fmt.Sprint(i+1))
		}
	}
	if c.made {
		names = append([]string{"make"}, names...)
	}
	var y strings.Builder
	fmt.Fprintf(&y, `apiVersion: flows.knative.dev/v1
kind: Sequence
metadata: {name: bench}
spec:
  channelTemplate:
    apiVersion: messaging.sidestep.dev/v1alpha1
    kind: SidestepChannel
    spec: {shortCircuit: %s}
  steps:
`, shortCircuit)
	for _, name := range names {
		fmt.Fprintf(&y, "  - {ref: {apiVersion: v1, kind: Service, name: steps}, uri: /%s}\n", name)
	}
	return y.String()
}
