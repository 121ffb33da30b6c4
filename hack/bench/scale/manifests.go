package main

import (
	"bufio"
	"fmt"
	"io"
	"os"
)

// The namespaces of the measured channels, and of the few channels of the baseline run.
const (
	namespace    = "scale"
	fewNamespace = "few"
)

// steps is the number of steps, and therefore of channels, in each Sequence.
const steps = 5

// writeManifests writes config-sidestep, and Sequences with n channels in total. All steps call the same URL.
func writeManifests(path, namespace string, n int, step, config string) error {
	f, err := os.Create(path)
	if err != nil {
		return err
	}
	w := bufio.NewWriter(f)
	fmt.Fprintf(w, "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: config-sidestep}\ndata:\n%s", config)
	manifests(w, namespace, n, step)
	if err := w.Flush(); err != nil { // also reports any earlier write error
		f.Close()
		return fmt.Errorf("write manifests: %w", err)
	}
	return f.Close()
}

func manifests(w io.Writer, namespace string, n int, step string) {
	for i := range n / steps {
		fmt.Fprintf(w, `---
apiVersion: flows.knative.dev/v1
kind: Sequence
metadata: {name: s%d, namespace: %s}
spec:
  channelTemplate: {apiVersion: messaging.sidestep.dev/v1alpha1, kind: SidestepChannel}
  steps:
`, i, namespace)
		for range steps {
			fmt.Fprintf(w, "  - {uri: %q}\n", step)
		}
	}
}

// channelURLs returns the URLs of all channels, spread round-robin over the dispatchers at bases.
func channelURLs(namespace string, n int, bases ...string) []string {
	urls := make([]string, n)
	for i := range urls {
		urls[i] = fmt.Sprintf("%s/%s/s%d-kn-sequence-%d", bases[i%len(bases)], namespace, i/steps, i%steps)
	}
	return urls
}
