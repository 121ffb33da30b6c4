// Package cluster wraps kubectl for benchmarks that run on a cluster. Each benchmark has its own namespace, with pods that run
// the benchmark's own binary.
package cluster

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
)

// Namespace is the name of a Kubernetes namespace.
type Namespace string

// Kubectl runs kubectl in the namespace. Its output goes to out, which may be nil.
func (n Namespace) Kubectl(ctx context.Context, out io.Writer, args ...string) error {
	return Run(ctx, nil, out, "kubectl", append([]string{"--namespace", string(n)}, args...)...)
}

// Apply applies YAML objects, and then runs "kubectl wait" once with each argument list in waitFor.
func (n Namespace) Apply(ctx context.Context, objects string, waitFor ...string) error {
	if err := Run(ctx, strings.NewReader(objects), nil, "kubectl", "apply", "-f", "-"); err != nil {
		return err
	}
	for _, what := range waitFor {
		if err := n.Kubectl(ctx, nil, append([]string{"wait", "--timeout=180s"}, strings.Fields(what)...)...); err != nil {
			return err
		}
	}
	return nil
}

// Delete deletes the namespace if it exists. If wait is true, it blocks until the namespace is gone.
func (n Namespace) Delete(ctx context.Context, wait bool) error {
	return Run(ctx, nil, nil, "kubectl", "delete", "namespace", string(n), "--ignore-not-found", fmt.Sprintf("--wait=%t", wait))
}

// Address returns the URL of an addressable object, such as a Broker.
func (n Namespace) Address(ctx context.Context, kind, name string) (string, error) {
	var out bytes.Buffer
	err := n.Kubectl(ctx, &out, "get", kind, name, "-o", "jsonpath={.status.address.url}")
	return out.String(), err
}

// Ask gets JSON from a Service, through the API server.
func (n Namespace) Ask(ctx context.Context, service, path string, into any) error {
	var out bytes.Buffer
	raw := fmt.Sprintf("/api/v1/namespaces/%s/services/%s:80/proxy/%s", n, service, path)
	if err := n.Kubectl(ctx, &out, "get", "--raw", raw); err != nil {
		return err
	}
	if err := json.Unmarshal(out.Bytes(), into); err != nil {
		return fmt.Errorf("read the answer of %s, %.200q: %w", service, out.String(), err)
	}
	return nil
}

// Load makes the running binary available in the cluster as an image, by running the given command with IMAGE=BINARY appended.
func Load(ctx context.Context, load, image string) error {
	program, err := os.Executable()
	if err != nil {
		return err
	}
	command := strings.Fields(load)
	return Run(ctx, nil, nil, command[0], append(command[1:], image+"="+program)...)
}

// Run runs a command. On failure, the error includes the command's stderr.
func Run(ctx context.Context, in io.Reader, out io.Writer, name string, args ...string) error {
	c := exec.CommandContext(ctx, name, args...)
	var said bytes.Buffer
	c.Stdin, c.Stdout, c.Stderr = in, out, &said
	if err := c.Run(); err != nil {
		return fmt.Errorf("%s %.100s: %w: %s", name, strings.Join(args, " "), err, bytes.TrimSpace(said.Bytes()))
	}
	return nil
}
