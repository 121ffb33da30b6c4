package kafkabroker

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/internal/testing/freeport"
)

// Options configure a broker. By default it has no authentication.
type Options struct {
	// Dir holds the broker's data. It must exist and be empty, or hold the data of an earlier broker
	// with the same addresses.
	Dir string
	// Host is the IP address in Broker.Address, for clients that cannot reach the default, 127.0.0.1.
	Host string
	// Secure adds a listener with TLS and SASL (PLAIN, SCRAM-SHA-256,
	// SCRAM-SHA-512, OAUTHBEARER) on SecureAddress; see Secure.
	Secure *Secure
	// Detached brokers outlive the process that started them.
	Detached bool
	// ShortLived turns off Java's optimizing compiler, which costs more than it saves in a test.
	ShortLived bool
	// Properties are added to the broker's configuration.
	Properties map[string]string

	first *Broker // if set, the new broker is the second of this one's cluster
}

// Broker is a Kafka broker that runs in a child process.
type Broker struct {
	// Address is the listener without authentication. SecureAddress uses TLS and SASL. Both survive a restart.
	Address, SecureAddress string

	controller string
	dir        string
	classpath  string
	properties string
	detached   bool
	shortLived bool
	secure     *Secure

	mu   sync.Mutex
	cmd  *exec.Cmd
	done chan struct{}
	err  error
}

// Start starts a broker and waits until it responds. ctx limits only the startup.
func Start(ctx context.Context, o Options) (*Broker, error) {
	if err := Available(); err != nil {
		return nil, err
	}
	folder, err := Jars(ctx)
	if err != nil {
		return nil, err
	}
	b := &Broker{dir: o.Dir, classpath: filepath.Join(folder, "*"), detached: o.Detached, shortLived: o.ShortLived, secure: o.Secure}
	var addresses [3]string
	for i := range addresses {
		if addresses[i], err = freeport.Address(); err != nil {
			return nil, err
		}
	}
	b.Address, b.controller = addresses[0], addresses[1]
	if o.Host != "" {
		_, port, _ := net.SplitHostPort(b.Address)
		b.Address = net.JoinHostPort(o.Host, port)
	}
	if o.Secure != nil {
		b.SecureAddress = addresses[2]
	}
	b.properties = filepath.Join(o.Dir, "server.properties")
	text := properties(b, o)
	if err := os.WriteFile(b.properties, []byte(text), 0o600); err != nil {
		return nil, err
	}
	if err := b.format(ctx); err != nil {
		return nil, err
	}
	return b, b.start(ctx)
}

// clusterID is arbitrary. All clusters can share it, since they never connect to each other.
const clusterID = "c2lkZXN0ZXAta2Fma2EtMA"

func (b *Broker) format(ctx context.Context) error {
	args := []string{"format", "-t", clusterID, "-c", b.properties, "--ignore-formatted"}
	if b.secure != nil {
		args = append(args, b.secure.scram()...)
	}
	cmd := exec.CommandContext(ctx, "java", b.java("-Xmx128m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "kafka.tools.StorageTool")...)
	cmd.Args = append(cmd.Args, args...)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("format the broker's folder: %w\n%s", err, out)
	}
	return nil
}

func (b *Broker) java(args ...string) []string {
	return append([]string{"-cp", b.classpath, "-Dlog4j2.level=WARN", "-Dlog4j2.disable.jmx=true"}, args...)
}

// Log returns the path of the broker's log file.
func (b *Broker) Log() string { return filepath.Join(b.dir, "broker.log") }

// Pid returns the id of the broker's process.
func (b *Broker) Pid() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.cmd.Process.Pid
}

func (b *Broker) start(ctx context.Context) error {
	log, err := os.OpenFile(b.Log(), os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	defer log.Close()
	args := []string{"-Xms128m", "-Xmx768m", "-XX:+UseSerialGC"}
	if b.shortLived {
		args = append(args, "-XX:TieredStopAtLevel=1")
	}
	cmd := exec.Command("java", b.java(append(args, "kafka.Kafka", b.properties)...)...)
	cmd.Stdout, cmd.Stderr = log, log
	cmd.SysProcAttr = childAttr(b.detached)
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("start the broker: %w", err)
	}
	done := make(chan struct{})
	b.mu.Lock()
	b.cmd, b.done = cmd, done
	b.mu.Unlock()
	go func() {
		defer close(done)
		b.err = cmd.Wait()
	}()
	return b.awaitUp(ctx)
}

// awaitUp waits until the broker has registered with its cluster.
func (b *Broker) awaitUp(ctx context.Context) error {
	for {
		err := ready(ctx, b.Address)
		if err == nil {
			return nil
		}
		select {
		case <-b.done:
			text, _ := os.ReadFile(b.Log())
			return fmt.Errorf("the broker ended: %w\n%s", errors.Join(b.err, err), tail(text))
		case <-ctx.Done():
			return fmt.Errorf("the broker on %s does not come up: %w", b.Address, errors.Join(ctx.Err(), err))
		case <-time.After(20 * time.Millisecond):
		}
	}
}

func tail(text []byte) []byte { return text[max(0, len(text)-4000):] }

// Kill ends the broker with SIGKILL.
func (b *Broker) Kill() {
	b.mu.Lock()
	cmd, done := b.cmd, b.done
	b.mu.Unlock()
	_ = cmd.Process.Kill()
	<-done
}

// Again restarts a killed broker with its stored data.
func (b *Broker) Again(ctx context.Context) error { return b.start(ctx) }

// Empty deletes a killed broker's data and restarts the broker.
func (b *Broker) Empty(ctx context.Context) error {
	if err := os.RemoveAll(dataOf(b.dir)); err != nil {
		return err
	}
	if err := b.format(ctx); err != nil {
		return err
	}
	return b.start(ctx)
}

// dataOf returns the folder in which a broker keeps its topics.
func dataOf(dir string) string { return filepath.Join(dir, "data") }
