package freeport

import (
	"context"
	"net"
	"os/exec"
	"sync"
	"testing"
)

// A child process has a copy of each socket of its parent until it runs its program.
func TestAnAddressIsFreeWhileProcessesStart(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	var starting sync.WaitGroup
	defer starting.Wait()
	defer cancel()
	for range 4 {
		starting.Go(func() {
			for ctx.Err() == nil {
				if err := exec.Command("true").Run(); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	for range 1000 {
		a, err := Address()
		if err != nil {
			t.Fatal(err)
		}
		l, err := net.Listen("tcp", a)
		if err != nil {
			t.Fatalf("what was given is not free: %v", err)
		}
		l.Close()
	}
}
