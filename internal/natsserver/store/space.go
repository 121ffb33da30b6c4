package store

import (
	"context"
	"fmt"
	"syscall"
	"time"

	"github.com/nats-io/nats-server/v2/server"

	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

const (
	// keepFree is the percentage of the disk to keep free of records. If the disk fills up, the server can lose existing data too.
	keepFree = 10
	// lastFree is a reserve of disk space, in bytes. With less than this free, the server accepts no messages, even if other files filled
	// the disk. On a small disk, the reserve is only keepFree/2 percent of its size.
	lastFree  = 256 << 20
	spacePoll = 500 * time.Millisecond
)

// diskSpace returns how many bytes the server may use in total on dir's disk, and how many more it can write now.
func diskSpace(dir string) (maxBytes, left int64, _ error) {
	var s syscall.Statfs_t
	if err := syscall.Statfs(dir, &s); err != nil {
		return 0, 0, fmt.Errorf("ask for the size of the disk of %s: %w", dir, err)
	}
	percent := int64(s.Blocks) * int64(s.Bsize) / 100
	return percent * (100 - keepFree), int64(s.Bavail)*int64(s.Bsize) - min(lastFree, percent*keepFree/2), nil
}

// setAccountLimit adjusts the JetStream account's storage limit to the free disk space. A fixed limit would not do: JetStream counts only
// messages, and Raft logs or other files also fill the disk. Clients read the limit to reject events and to compute quotas. Call this again
// after reloading the server's options, which resets the limit.
func setAccountLimit(s *server.Server, members int) error {
	config := s.JetStreamConfig()
	if config == nil {
		return nil // JetStream is disabled, so there is no limit to set. The health probe reports the failure.
	}
	_, left, err := diskSpace(config.StoreDir)
	if err != nil {
		return err
	}
	maxBytes := config.MaxStore
	if is, err := s.Jsz(nil); err == nil {
		maxBytes = max(1, min(maxBytes, int64(is.Store)+left))
	}
	err = s.GlobalAccount().UpdateJetStreamLimits(map[string]server.JetStreamAccountLimits{"": {
		MaxStore:  maxBytes * int64(max(1, members)), // the account's usage counts every replica
		MaxMemory: -1, MaxStreams: -1, MaxConsumers: -1, MaxAckPending: -1, MemoryMaxStreamBytes: -1, StoreMaxStreamBytes: -1,
	}})
	if err != nil {
		return fmt.Errorf("tell clients how much room there is: %w", err)
	}
	return nil
}

// watchSpace calls setAccountLimit whenever the free space changes by more than 1 %, until ctx is done.
func (c *Config) watchSpace(ctx context.Context, s *server.Server) {
	for told := int64(0); sleep.For(ctx, spacePoll); {
		_, left, err := diskSpace(c.Dir)
		if err == nil && max(left-told, told-left) > told/100 {
			told, err = left, setAccountLimit(s, len(c.Peers))
		}
		if err != nil {
			c.Logger.Debug("cannot follow the free space", "error", err)
		}
	}
}
