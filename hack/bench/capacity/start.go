package main

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/sidestep-dev/sidestep/hack/bench/internal/process"
	"github.com/sidestep-dev/sidestep/hack/bench/internal/store"
	"github.com/sidestep-dev/sidestep/internal/testing/kafkabroker"
)

// The broker types. The embedded broker runs inside the dispatcher, so its cost counts as the dispatcher's.
const (
	embedded = "embedded"
	onNATS   = "nats"
	onKafka  = "kafka"
)

// broker is a running broker that stores the dispatcher's logs.
type broker struct {
	pid    int    // 0 for the embedded broker
	config string // data of the ConfigMap config-sidestep
	stop   func()
}

// childArg makes this program run as a NATS server. A separate process lets us measure the server's CPU time alone.
const childArg = "nats-server"

func serveStore(args []string) error {
	ctx, cancel := process.WithParent(context.Background())
	defer cancel()
	return store.Serve(ctx, args[0], func(url string) error { return process.Announce(process.Ready{URL: url}) })
}

func startBroker(ctx context.Context, on, dir string) (*broker, error) {
	dir = filepath.Join(dir, "broker")
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	switch on {
	case onNATS:
		self, err := os.Executable()
		if err != nil {
			return nil, err
		}
		c, err := process.Start(ctx, process.Command{Name: "the NATS server", Path: self, Args: []string{childArg, dir}})
		if err != nil {
			return nil, err
		}
		return &broker{c.PID(), fmt.Sprintf("{backend: nats, nats: '{url: %q}'}", c.URL), c.Stop}, nil
	case onKafka:
		b, err := kafkabroker.Start(ctx, kafkabroker.Options{Dir: dir})
		if err != nil {
			return nil, err
		}
		return &broker{b.Pid(), fmt.Sprintf("{backend: kafka, kafka: '{brokers: [%q]}'}", b.Address), b.Kill}, nil
	default:
		return &broker{0, "{backend: embedded}", func() {}}, nil
	}
}

// flowName returns the name of the flow with the given mode and number of steps.
func flowName(mode string, steps int) string {
	return fmt.Sprintf("%s-%d", strings.ToLower(mode), steps)
}

// startDispatcher starts a dispatcher with one flow for each mode and number of steps.
func startDispatcher(ctx context.Context, program, dir, config, steps string) (*process.Child, error) {
	var y strings.Builder
	fmt.Fprintf(&y, "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: config-sidestep}\ndata: %s\n", config)
	var last string
	for _, mode := range modes {
		for _, n := range counts {
			last = flowName(mode, n)
			fmt.Fprintf(&y, `---
apiVersion: flows.knative.dev/v1
kind: Sequence
metadata: {name: %s}
spec:
  channelTemplate:
    apiVersion: messaging.sidestep.dev/v1alpha1
    kind: SidestepChannel
    spec: {shortCircuit: %s}
  steps:
`, last, mode)
			for range n - 1 {
				fmt.Fprintf(&y, "  - {uri: %q}\n", steps+answering)
			}
			fmt.Fprintf(&y, "  - {uri: %q}\n", steps+lastStep)
		}
	}
	file := filepath.Join(dir, "flows.yaml")
	if err := os.WriteFile(file, []byte(y.String()), 0o600); err != nil {
		return nil, err
	}
	return process.Start(ctx, process.Command{
		Name: "the dispatcher", Path: program,
		Args: []string{
			"standalone", "-f", file, "--data", filepath.Join(dir, "data"),
			"--listen", "127.0.0.1:0", "--admin", "127.0.0.1:0", "--output", "json", "--log-level", "warn",
		},
		Accept: func(r process.Ready) bool { return strings.Contains(r.URL, "/"+last+"-kn-") },
	})
}

// flowURL derives the URL of k's flow from the URL of any other flow.
func flowURL(url string, k kind) string {
	head, name, _ := cutLast(url, "/")
	_, rest, _ := strings.Cut(name, "-kn-")
	return head + "/" + flowName(k.mode, k.steps) + "-kn-" + rest
}

func cutLast(s, sep string) (before, after string, found bool) {
	if i := strings.LastIndex(s, sep); i >= 0 {
		return s[:i], s[i+len(sep):], true
	}
	return s, "", false
}
