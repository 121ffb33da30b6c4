package process

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"sync"
	"syscall"
	"time"
)

// Ready is the message that a child process prints once it is ready.
type Ready struct {
	// URL is where the child accepts events. A child that has no URL reports its address here.
	URL string `json:"url"`
	// Kind and Name identify the object that the URL belongs to, if any.
	Kind string `json:"kind,omitempty"`
	Name string `json:"name,omitempty"`
}

// Command describes a child process to start.
type Command struct {
	// Name identifies the child in error messages.
	Name string
	Path string
	Args []string
	// Accept selects the Ready message that Start waits for. If it is nil, Start takes the first one.
	Accept func(Ready) bool
}

// StartTimeout bounds the time from Start until the child is ready.
const StartTimeout = 60 * time.Second

// Child is a running child process. Its methods are safe for concurrent use, but only one goroutine may read Stdout.
type Child struct {
	Ready
	// Stdout is the child's output after the Ready message.
	Stdout *bufio.Reader

	name   string
	cmd    *exec.Cmd
	stdin  io.Closer
	stderr *tail
	stop   sync.Once
}

// Start runs a command and waits until it says that it is ready. The child is
// killed when ctx ends, when Stop is called, and when this process dies.
func Start(ctx context.Context, c Command) (*Child, error) {
	cmd := exec.CommandContext(ctx, c.Path, c.Args...)
	cmd.WaitDelay = 5 * time.Second
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	child := &Child{name: c.Name, cmd: cmd, stderr: new(tail)}
	cmd.Stderr = child.stderr
	stdin, err := cmd.StdinPipe()
	if err != nil {
		return nil, fmt.Errorf("start %s: %w", c.Name, err)
	}
	child.stdin = stdin
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		return nil, fmt.Errorf("start %s: %w", c.Name, err)
	}
	child.Stdout = bufio.NewReader(stdout)
	if err := cmd.Start(); err != nil {
		return nil, fmt.Errorf("start %s: %w", c.Name, err)
	}
	if err := child.awaitReady(c.Accept); err != nil {
		child.Stop()
		return nil, fmt.Errorf("start %s: %w%s", c.Name, err, child.stderr)
	}
	return child, nil
}

func (c *Child) awaitReady(accept func(Ready) bool) error {
	guard := time.AfterFunc(StartTimeout, func() { _ = c.cmd.Process.Kill() })
	defer guard.Stop()
	for {
		line, err := c.Stdout.ReadBytes('\n')
		if err != nil {
			return fmt.Errorf("it ended before it was ready: %w", err)
		}
		if r := readyOf(line); r.URL != "" && (accept == nil || accept(r)) {
			c.Ready = r
			return nil
		}
	}
}

// readyOf parses a line that holds either JSON or a bare URL.
func readyOf(line []byte) (r Ready) {
	if line = bytes.TrimSpace(line); bytes.HasPrefix(line, []byte("http://")) {
		return Ready{URL: string(line)}
	}
	if json.Unmarshal(line, &r) != nil {
		return Ready{}
	}
	return r
}

// Stop kills the process and waits for it to exit. Benchmark data needs no graceful shutdown. A second Stop does nothing.
func (c *Child) Stop() {
	c.stop.Do(func() {
		_ = c.cmd.Process.Kill()
		_ = c.stdin.Close()
		_ = c.cmd.Wait() // the exit status of a killed process is meaningless
	})
}

// Explain appends the child's recent stderr output to err.
func (c *Child) Explain(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%w\n%s said:%s", err, c.name, c.stderr)
}

// Said returns the child's recent stderr output.
func (c *Child) Said() string { return c.stderr.String() }

// Wait waits until the process ends by itself and returns all it printed
// after it became ready.
func (c *Child) Wait() ([]byte, error) {
	out, err := io.ReadAll(c.Stdout)
	c.stop.Do(func() {
		defer c.stdin.Close()
		err = errors.Join(err, c.cmd.Wait())
	})
	if err != nil {
		return out, c.Explain(fmt.Errorf("wait for %s: %w", c.name, err))
	}
	return out, nil
}

// tail is a writer that keeps only the last maxTail bytes.
type tail struct {
	mu  sync.Mutex
	buf []byte
}

const maxTail = 4096

func (t *tail) Write(p []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.buf = append(t.buf, p...)
	if extra := len(t.buf) - maxTail; extra > 0 {
		t.buf = append(t.buf[:0], t.buf[extra:]...)
	}
	return len(p), nil
}

func (t *tail) String() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	said := bytes.TrimSpace(t.buf)
	if len(said) == 0 {
		return " nothing"
	}
	return "\n" + string(said)
}
