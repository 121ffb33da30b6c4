package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"time"
)

// grace is how long a child may take to exit after it is asked to stop.
const grace = 15 * time.Second

// child is a child process. It is an error for it to exit before it is stopped.
type child struct {
	name    string
	cmd     *exec.Cmd
	said    tail
	claimed atomic.Bool   // set by whoever handles the child's exit first, so that the exit is reported only once
	ended   chan struct{} // closed when err is set
	err     error
}

// startChild runs a program, and calls out() for each line of its stdout and log() for each line of its stderr. If the program
// exits by itself, fail() is called with the reason. startChild takes no context, because the children must be stopped in a fixed
// order.
func startChild(fail func(error), out, log func(string), path string, args ...string) (*child, error) {
	c := &child{name: filepath.Base(path), cmd: exec.Command(path, args...), ended: make(chan struct{})}
	c.cmd.SysProcAttr = childAttr()
	c.cmd.WaitDelay = time.Second // do not wait forever for pipes that a grandchild keeps open
	c.cmd.Stdout = &lines{emit: out}
	c.cmd.Stderr = &lines{emit: func(l string) {
		c.said.add(l)
		log(l)
	}}
	if err := c.cmd.Start(); err != nil {
		return nil, fmt.Errorf("start the %s: %w", c.name, err)
	}
	go func() {
		defer close(c.ended)
		c.err = c.cmd.Wait()
		if c.claimed.CompareAndSwap(false, true) {
			fail(c.explain(errors.New("ended by itself")))
		}
	}()
	return c, nil
}

func (c *child) explain(err error) error {
	return fmt.Errorf("the %s %w (%s); it last said:%s", c.name, err, c.cmd.ProcessState, &c.said)
}

// moment is how long to wait after an error to see whether a child has died. If so, its exit is the better error to report.
const moment = time.Second

// endsSoon waits briefly for ctx to end, and reports whether it did.
func endsSoon(ctx context.Context) bool {
	select {
	case <-ctx.Done():
		return true
	case <-time.After(moment):
		return false
	}
}

// kill ends the child as a crash would.
func (c *child) kill() {
	c.claimed.Store(true)
	_ = c.cmd.Process.Kill() // fails only if the child has already exited
	<-c.ended
}

// stop asks the child to exit, and kills it if it does not. A second call returns nil. So does a call after the child has exited
// by itself, because that exit has already been reported as an error.
func (c *child) stop() error {
	if c == nil {
		return nil
	}
	if !c.claimed.CompareAndSwap(false, true) {
		<-c.ended
		return nil
	}
	if err := c.cmd.Process.Signal(syscall.SIGTERM); err != nil && !errors.Is(err, os.ErrProcessDone) {
		_ = c.cmd.Process.Kill()
	}
	kill := time.AfterFunc(grace, func() { _ = c.cmd.Process.Kill() })
	defer kill.Stop()
	<-c.ended
	if c.err != nil {
		return c.explain(fmt.Errorf("did not end well when it was asked to, within %v", grace))
	}
	return nil
}
