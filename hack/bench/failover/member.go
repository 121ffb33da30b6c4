package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/kafkabackend"
	"github.com/sidestep-dev/sidestep/channel/backend/natsbackend"
	"github.com/sidestep-dev/sidestep/hack/bench/internal/process"
)

const group = "g"

func logName(i int) string { return fmt.Sprintf("failover/log-%d", i) }

// connect opens a backend as a dispatcher does.
func connect(ctx context.Context, kind, target string) (backend.Backend, error) {
	if kind == "kafka" {
		return kafkabackend.Connect(ctx, kafkabackend.Config{Brokers: []string{target}, RequestTimeout: time.Minute})
	}
	return natsbackend.Connect(ctx, natsbackend.Config{URL: target})
}

// each runs do(0) to do(n-1) concurrently, just as a starting dispatcher opens all its channels at once.
func each(n int, do func(i int) error) error {
	var working sync.WaitGroup
	failed := make([]error, n)
	for i := range n {
		working.Go(func() {
			if err := do(i); err != nil {
				failed[i] = fmt.Errorf("log %d: %w", i, err)
			}
		})
	}
	working.Wait()
	return errors.Join(failed...)
}

// member is the main function of a child process. It subscribes to all logs, announces that it is ready, and prints the records
// that it receives until ctx ends.
func member(ctx context.Context, o options, stdout io.Writer) error {
	ctx, end := process.WithParent(ctx)
	defer end()
	b, err := connect(ctx, o.member, o.target)
	if err != nil {
		return err
	}
	defer b.Close(context.Background())
	subs := make([]backend.Subscription, o.logs)
	if err := each(o.logs, func(i int) (err error) {
		subs[i], err = b.Subscribe(ctx, logName(i), group, backend.Options{})
		return err
	}); err != nil {
		return err
	}
	if err := process.Announce(process.Ready{Kind: "Member", URL: o.target}); err != nil {
		return err
	}
	var (
		receiving sync.WaitGroup
		mu        sync.Mutex
	)
	for _, s := range subs {
		receiving.Go(func() {
			for {
				d, err := s.Receive(ctx)
				if err != nil {
					return
				}
				mu.Lock()
				fmt.Fprintf(stdout, "%s\n", d.Data)
				mu.Unlock()
				if s.Ack(d) != nil {
					return
				}
			}
		})
	}
	receiving.Wait()
	return nil
}
