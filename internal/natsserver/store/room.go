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
	// keepFree is the share of the disk, in percent, that records may not take: a server whose disk is full
	// loses more than the records that do not fit.
	keepFree = 10
	// lastFree bytes stay free whatever else fills the disk; of a small disk, half of keepFree.
	lastFree = 256 << 20
	roomPoll = 500 * time.Millisecond
)

// room returns how many bytes the server may use of the disk that dir is on, and how many more fit on it now.
func room(dir string) (most, left int64, _ error) {
	var s syscall.Statfs_t
	if err := syscall.Statfs(dir, &s); err != nil {
		return 0, 0, fmt.Errorf("ask for the size of the disk of %s: %w", dir, err)
	}
	percent := int64(s.Blocks) * int64(s.Bsize) / 100
	return percent * (100 - keepFree), int64(s.Bavail)*int64(s.Bsize) - min(lastFree, percent*keepFree/2), nil
}

// tellRoom sets the account's limit, by which clients refuse events and give quotas. The server counts only records, so the limit
// shrinks when Raft's logs or other files take their room. The server forgets it when it loads its options again.
func tellRoom(s *server.Server, members int) error {
	config := s.JetStreamConfig()
	if config == nil {
		return nil // it has turned JetStream off, and its probes say so
	}
	_, left, err := room(config.StoreDir)
	if err != nil {
		return err
	}
	most := config.MaxStore
	if is, err := s.Jsz(nil); err == nil {
		most = max(1, min(most, int64(is.Store)+left))
	}
	err = s.GlobalAccount().UpdateJetStreamLimits(map[string]server.JetStreamAccountLimits{"": {
		MaxStore:  most * int64(max(1, members)), // each copy counts
		MaxMemory: -1, MaxStreams: -1, MaxConsumers: -1, MaxAckPending: -1, MemoryMaxStreamBytes: -1, StoreMaxStreamBytes: -1,
	}})
	if err != nil {
		return fmt.Errorf("tell clients how much room there is: %w", err)
	}
	return nil
}

// watchRoom calls tellRoom whenever the free space has changed by a hundredth, until ctx ends.
func (c *Config) watchRoom(ctx context.Context, s *server.Server) {
	for told := int64(0); sleep.For(ctx, roomPoll); {
		_, left, err := room(c.Dir)
		if err == nil && max(left-told, told-left) > told/100 {
			told, err = left, tellRoom(s, len(c.Peers))
		}
		if err != nil {
			c.Logger.Debug("cannot follow the free space", "error", err)
		}
	}
}
