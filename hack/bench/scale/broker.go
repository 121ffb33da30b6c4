package main

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/sidestep-dev/sidestep/hack/bench/internal/process"
	"github.com/sidestep-dev/sidestep/internal/testing/freeport"
	"github.com/sidestep-dev/sidestep/internal/testing/kafkabroker"
)

// broker is a running broker that stores the dispatchers' logs.
type broker struct {
	address string // empty if each dispatcher embeds its own broker
	config  string // data of the ConfigMap config-sidestep
	stop    func()
}

// brokerPatience is the timeout for starting an empty broker.
const brokerPatience = time.Minute

// startBroker starts an empty broker with its data under dir.
func startBroker(ctx context.Context, kind, dir string) (*broker, error) {
	dir = filepath.Join(dir, "broker")
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	switch kind {
	case onKafka:
		b, err := kafkabroker.Start(ctx, kafkabroker.Options{Dir: dir})
		if err != nil {
			return nil, err
		}
		return &broker{
			address: b.Address, stop: b.Kill,
			config: fmt.Sprintf("  backend: kafka\n  kafka: |\n    brokers: [%q]\n", b.Address),
		}, nil
	case onNATS:
		return startNATS(ctx, dir)
	default:
		return &broker{config: "  backend: embedded\n", stop: func() {}}, nil
	}
}

// startNATS runs nats-server as a process. Within ours, the race detector would fail our tests for the server's own races.
func startNATS(ctx context.Context, dir string) (*broker, error) {
	program := filepath.Join(dir, "nats-server")
	if err := process.Build(ctx, "github.com/nats-io/nats-server/v2", program); err != nil {
		return nil, err
	}
	address, err := freeport.Address()
	if err != nil {
		return nil, err
	}
	host, port, _ := net.SplitHostPort(address)
	var said bytes.Buffer
	cmd := exec.CommandContext(ctx, program, "--addr", host, "--port", port, "--jetstream", "--store_dir", dir)
	cmd.SysProcAttr, cmd.Stderr = childAttr(), &said
	if err := cmd.Start(); err != nil {
		return nil, fmt.Errorf("start the NATS server: %w", err)
	}
	stop := func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait() // the exit status of a killed process is meaningless
	}
	for deadline := time.Now().Add(brokerPatience); ; {
		conn, err := net.Dial("tcp", address)
		if err == nil {
			conn.Close()
			return &broker{address: address, stop: stop, config: "  backend: nats\n  nats: |\n    url: nats://" + address + "\n"}, nil
		}
		if time.Now().After(deadline) || pause(ctx, readyPoll) != nil {
			stop()
			return nil, fmt.Errorf("the NATS server does not listen: %w; it said: %s", err, &said)
		}
	}
}

// topicsAtOnce is the number of topics per request in makeTopics.
const topicsAtOnce = 500

// makeTopics measures a baseline: how long a third-party client takes to create n topics on a fresh broker. It waits until all
// topics serve requests, which is long after the broker confirms their creation.
func makeTopics(ctx context.Context, dir string, n int) (time.Duration, error) {
	b, err := startBroker(ctx, onKafka, dir)
	if err != nil {
		return 0, err
	}
	defer b.stop()
	c, err := kgo.NewClient(kgo.SeedBrokers(b.address))
	if err != nil {
		return 0, err
	}
	defer c.Close()
	admin := kadm.NewClient(c)
	admin.SetTimeoutMillis(int32(brokerPatience.Milliseconds()))
	began := time.Now()
	for made := 0; made < n; made += topicsAtOnce {
		names := make([]string, min(topicsAtOnce, n-made))
		for i := range names {
			names[i] = fmt.Sprintf("topic-%d", made+i)
		}
		answers, err := admin.CreateTopics(ctx, 1, 1, nil, names...)
		if err == nil {
			err = answers.Error()
		}
		if err != nil {
			return 0, err
		}
	}
	for {
		ends, err := admin.ListEndOffsets(ctx)
		if err != nil {
			return 0, err
		}
		if usable := 0; ends.Error() == nil {
			ends.Each(func(kadm.ListedOffset) { usable++ })
			if usable >= n {
				return time.Since(began), nil
			}
		}
		if err := pause(ctx, time.Second/4); err != nil {
			return 0, err
		}
	}
}
