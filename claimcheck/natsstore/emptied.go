package natsstore

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/nats-io/nats.go/jetstream"
)

const (
	// maxClockSkew is the tolerated difference between the server's clock and the client's.
	maxClockSkew = 10 * time.Second
	// electionTime is how long the bucket must be missing from a cluster before it is recreated. A newly elected leader may not
	// know all streams yet.
	electionTime = 3 * time.Second
)

// recreateIfEmptied recreates a missing bucket, but only if the NATS server has lost all its data. It returns nil if the bucket now exists.
//
// If the server still has streams from before the bucket vanished, it may just have skipped a damaged bucket at startup. An operator could
// still restore that bucket, so we return an error and create nothing.
func (s *store) recreateIfEmptied(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	s.making.Lock()
	defer s.making.Unlock()
	if _, err := s.js.Stream(ctx, s.streamName()); !errors.Is(err, jetstream.ErrStreamNotFound) {
		return err
	}
	if !s.missing.After(time.Unix(0, s.seen.Load())) {
		s.missing = time.Now()
	}
	if s.conn.ConnectedClusterName() != "" && time.Since(s.missing) < electionTime {
		return errors.New("the cluster may be electing a leader")
	}
	names := s.js.StreamNames(ctx)
	for name := range names.Name() {
		other, err := s.js.Stream(ctx, name)
		if err != nil {
			return err
		}
		if other.CachedInfo().Created.Before(time.Unix(0, s.seen.Load()).Add(-maxClockSkew)) {
			return fmt.Errorf("the server has stream %s still, and not that of the bucket: restore it, or delete and make the bucket", name)
		}
	}
	if err := names.Err(); err != nil {
		return err
	}
	return s.makeBucket(ctx)
}

func (s *store) makeBucket(ctx context.Context) error {
	_, err := s.js.CreateObjectStore(ctx, s.config.bucket())
	if errors.Is(err, jetstream.ErrBucketExists) { // another process created it first, which is fine
		return nil
	}
	return err
}

func (c *Config) bucket() jetstream.ObjectStoreConfig {
	return jetstream.ObjectStoreConfig{
		Bucket: c.Bucket, Replicas: c.Replicas, MaxBytes: c.MaxBytes, Description: "payloads of Sidestep's events",
	}
}
