package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/sidestep-dev/sidestep/hack/bench/internal/process"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
	"github.com/sidestep-dev/sidestep/internal/testing/freeport"
)

// The contenders whose backend runs in other processes. Those on Kafka need -kafka, and the peer needs -peer.
const (
	backendPrefix = "on-"
	onStore       = "on-store"
	onThreeStores = "on-3-stores"
	onNATS        = "on-nats"
	onThreeNATS   = "on-3-nats"
	onKafka       = "on-kafka"
	onKafkaNever  = "on-kafka-never"
	onPeer        = "on-peer"
)

func backendContenders() []contender {
	all := []contender{
		{name: onStore, title: "a store of one", class: "store", start: startOnServers(1, false)},
		{name: onThreeStores, title: "a store of three", class: "store", start: startOnServers(3, false)},
		{name: onNATS, title: "one NATS server, synced", class: "nats", also: binaryNATS, start: startOnServers(1, true)},
		{name: onThreeNATS, title: "three NATS servers, synced", class: "nats", also: binaryNATS, start: startOnServers(3, true)},
		{name: onKafka, title: "Always, on Kafka", class: "kafka", start: startOnKafka("Always")},
		{name: onKafkaNever, title: "Never, on Kafka", class: "kafka", start: startOnKafka("Never")},
		{name: onPeer, title: "the peer", class: "kafka", start: startPeer},
	}
	for i := range all {
		all[i].apart, all[i].binary = true, binaryDispatcher
	}
	return all
}

func backendComparisons() []comparison {
	return []comparison{
		{"throughput: a store of three / of one", perSecond, onThreeStores, onStore},
		{"throughput: three NATS servers / one", perSecond, onThreeNATS, onNATS},
		{"throughput: Always on Kafka / the peer", perSecond, onKafka, onPeer},
		{"throughput: Never on Kafka / the peer", perSecond, onKafkaNever, onPeer},
		{"hop: Always on Kafka / the peer", hopP50, onKafka, onPeer},
	}
}

func startOnKafka(shortCircuit string) func(context.Context, *bench, string, string) (*instance, error) {
	return func(ctx context.Context, b *bench, base, dir string) (*instance, error) {
		if b.kafka == "" {
			return nil, fmt.Errorf("%w: name a broker with -kafka; hack/kafka starts one", errUsage)
		}
		// All contenders share the broker, so each needs a namespace of its own.
		yaml := strings.Replace(sequenceYAML(shortCircuit, allSteps(base)), "namespace: default", "namespace: n"+strings.ToLower(rand.Text()), 1)
		return startFlow(ctx, b, binaryDispatcher, dir, yaml+configYAML(fmt.Sprintf(`backend: kafka, kafka: "brokers: ['%s']"`, b.kafka)))
	}
}

func startPeer(ctx context.Context, b *bench, base, _ string) (*instance, error) {
	if b.peer == "" {
		return nil, fmt.Errorf("%w: name a program with -peer", errUsage)
	}
	child, err := process.Start(ctx, process.Command{Name: "the peer", Path: b.peer, Args: allSteps(base)})
	if err != nil {
		return nil, err
	}
	return &instance{url: child.URL, child: child}, nil
}

func startOnServers(n int, stock bool) func(context.Context, *bench, string, string) (*instance, error) {
	return func(ctx context.Context, b *bench, base, dir string) (*instance, error) {
		servers, setting, err := startServers(ctx, b, dir, n, stock)
		var i *instance
		if err == nil {
			i, err = startConfigured("Always", allSteps, setting)(ctx, b, base, dir)
		}
		if err != nil {
			stopAll(servers)
			return nil, err
		}
		i.beside = servers
		return i, nil
	}
}

// startServers starts n members of sidestep-store, or n stock NATS servers that sync each write. It returns the settings that
// connect a dispatcher to them. The caller must stop the servers, even after an error.
func startServers(ctx context.Context, b *bench, dir string, n int, stock bool) (servers []*process.Child, setting string, err error) {
	password := filepath.Join(dir, "password")
	if err := os.WriteFile(password, []byte(rand.Text()), 0o600); err != nil {
		return nil, "", fmt.Errorf("write the store's password: %w", err)
	}
	addresses := make([]string, 3*n)
	for i := range addresses {
		if addresses[i], err = freeport.Address(); err != nil {
			return nil, "", err
		}
	}
	clients, peers, monitors := addresses[:n], addresses[n:2*n], addresses[2*n:]
	for i := range n {
		name := fmt.Sprint("server", i)
		data := filepath.Join(dir, name)
		command := []string{
			b.path(binaryDispatcher), "store", "--data", data, "--name", name, "--listen", clients[i], "--cluster", peers[i],
			"--peers", strings.Join(peers, ","), "--monitor", monitors[i], "--certificates", "", "--password-file", password,
		}
		if stock {
			config := fmt.Sprintf("server_name: %s\nlisten: %q\nhttp: %q\njetstream {store_dir: %q, sync_interval: always}\n", name, clients[i], monitors[i], data)
			if n > 1 {
				config += fmt.Sprintf("cluster {name: bench, listen: %q, routes: [\"nats://%s\"]}\n", peers[i], strings.Join(peers, `", "nats://`))
			}
			if err := os.WriteFile(data+".conf", []byte(config), 0o600); err != nil {
				return servers, "", fmt.Errorf("configure NATS: %w", err)
			}
			command = []string{b.path(binaryNATS), "-c", data + ".conf"}
		}
		// process.Start waits for a URL on stdout. The server prints none, so the shell prints a dummy.
		child, err := process.Start(ctx, process.Command{Name: name, Path: "sh", Args: append([]string{"-c", `echo http://server; exec "$@"`, "sh"}, command...)})
		if err != nil {
			return servers, "", err
		}
		child.URL = "nats://" + clients[i]
		servers = append(servers, child)
	}
	for i, end := 0, time.Now().Add(process.StartTimeout); i < n; {
		if _, err := fetch(ctx, "http://"+monitors[i]+"/healthz"); err == nil {
			i++
		} else if time.Now().After(end) || !sleep.For(ctx, 100*time.Millisecond) {
			return servers, "", servers[i].Explain(err)
		}
	}
	return servers, fmt.Sprintf(`backend: nats, nats: "{url: 'nats://%s', replicas: %d, user: sidestep, passwordFile: '%s'}"`,
		strings.Join(clients, ",nats://"), n, password), nil
}

// countWrites returns how many messages a server from startServers has ever stored, in all its streams.
func countWrites(ctx context.Context, server *process.Child, dir string) (n uint64, err error) {
	password, err := os.ReadFile(filepath.Join(dir, "password"))
	if err != nil {
		return 0, fmt.Errorf("count writes: %w", err)
	}
	nc, err := nats.Connect(server.URL, nats.UserInfo("sidestep", string(password)))
	if err != nil {
		return 0, fmt.Errorf("count writes: %w", err)
	}
	defer nc.Close()
	js, err := jetstream.New(nc)
	if err != nil {
		return 0, fmt.Errorf("count writes: %w", err)
	}
	streams := js.ListStreams(ctx)
	for s := range streams.Info() {
		n += s.State.LastSeq
	}
	return n, streams.Err()
}
