package main

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/sidestep-dev/sidestep/internal/natsserver/store"
	"github.com/sidestep-dev/sidestep/kube/clusterbackends"
)

// members prints the servers of the store's cluster. It runs in the controller's pod, where the store's password is mounted.
func members(ctx context.Context, o options, stdout io.Writer) error {
	servers := &clusterbackends.Servers{Store: clusterbackends.Store{URL: o.storeURL, PasswordFile: o.passwordFile}, Logger: o.logger}
	nc, err := servers.Dial()
	if err != nil {
		return fmt.Errorf("connect to the store: %w", err)
	}
	defer nc.Close()
	ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()
	return store.PrintMembers(ctx, nc, stdout)
}
