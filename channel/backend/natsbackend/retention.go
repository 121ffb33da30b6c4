package natsbackend

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// With interest retention, a replica drops a record if it knows no consumer that wants it. A node that rejoins the cluster may receive
// records before it learns of their consumer. It drops them, and if it later becomes that consumer's leader, they are never delivered. So
// replicated streams use limits retention, under which NATS keeps acked records and we remove them (trim.go, deletions.go).
//
// Older releases (stored format 5 and before) need interest retention: they never remove acked records, and treat every record in a side
// log as unacked. Streams use interest retention while such a release may be running (olderprocesses.go). This file converts streams in
// both directions.

const (
	// downgradeHold is how long we wait for an older release to start after Downgrade has prepared a rollback. During that time the streams
	// keep interest retention, which the older release needs.
	downgradeHold = time.Hour
	// The pause between two checks of all streams grows with each uneventful round, up to maxCalmRounds.
	maxCalmRounds = 4
	// replicaSilence is how long a replica may be silent and still count as present. Replicas contact their leader every second.
	replicaSilence = 3 * time.Second
)

var (
	errOlderProcess  = errors.New("a process of an older release, or with fewer replicas, runs, has just run, or is expected after a downgrade")
	errReplicaBehind = fmt.Errorf("a replica is away or behind: %w", backend.ErrUnavailable)
)

// trims reports whether we must delete acked records ourselves. If NATS does it (interest retention), a replicated stream can lose unacked
// records too. The servers that Sidestep deploys are protected against this bug by natsserver.Barriers.
func (c *Config) trims() bool { return c.Replicas > 1 && !c.OwnStore }

// setRetention chooses between limits and interest retention for a replicated stream, and sets config.Retention. For a new stream, pass
// nil. An existing stream keeps its current policy, unless convert is true and all its replicas are up to date.
func (s *shard) setRetention(ctx context.Context, config *jetstream.StreamConfig, stream jetstream.Stream, convert bool) (err error) {
	if !s.b.config.trims() {
		return nil
	}
	if stream == nil || convert {
		config.Retention, err = s.b.wantedRetention(ctx)
	}
	if stream == nil || err != nil {
		return err
	}
	is := stream.CachedInfo()
	if !convert || !allCurrent(is) {
		config.Retention = is.Config.Retention
	}
	if config.Retention == jetstream.InterestPolicy {
		// Add no replicas under interest retention. A new replica gets the records before it knows their consumers, and would drop them.
		config.Replicas = min(config.Replicas, is.Config.Replicas)
	}
	return nil
}

// allPresent reports whether the stream's leader is in touch with all other replicas.
func allPresent(i *jetstream.StreamInfo) bool {
	away := func(p *jetstream.PeerInfo) bool { return p.Offline || p.Active > replicaSilence }
	return i.Cluster != nil && len(i.Cluster.Replicas) >= i.Config.Replicas-1 && !slices.ContainsFunc(i.Cluster.Replicas, away)
}

func allCurrent(i *jetstream.StreamInfo) bool {
	return allPresent(i) && !slices.ContainsFunc(i.Cluster.Replicas, func(p *jetstream.PeerInfo) bool { return !p.Current })
}

// watchRetention periodically switches streams to the policy that wantedRetention returns, until the Backend is closed. It logs warnings
// while a stream still has interest retention, which can lose records.
func (b *Backend) watchRetention() {
	var warned time.Time
	calm := 0 // rounds in a row that found no stream with interest retention
	for pause := time.Duration(0); sleep.For(b.ctx, pause); {
		pause = b.olderHold() / 6
		streams, err := b.shardInfos(b.ctx)
		if err != nil {
			continue
		}
		unsafe := 0
		for _, i := range streams {
			if i.Config.Retention == jetstream.InterestPolicy {
				unsafe, calm = unsafe+1, 0
			}
		}
		if err = b.findOlder(b.ctx, streams, unsafe > 0); err == nil {
			err = b.convertAll(b.ctx, streams)
		}
		switch {
		case b.ctx.Err() != nil:
		case unsafe == 0 && err == nil:
			calm = min(calm+1, maxCalmRounds)
			if pause = time.Duration(calm) * b.olderHold(); !warned.IsZero() {
				b.config.Logger.Info("all NATS streams have limits retention now: a node that returns loses no new events")
				warned = time.Time{}
			}
		case unsafe > 0 && time.Since(warned) > 5*time.Minute:
			if warned = time.Now(); err == nil {
				err = errOlderProcess
			}
			b.config.Logger.Warn("NATS streams are not converted to limits retention yet, and can lose events when a node returns: restart no node until they are",
				"streams", unsafe, "because", err)
		}
	}
}

// shardInfos returns the state of each shard's stream that exists.
func (b *Backend) shardInfos(ctx context.Context) (map[*shard]*jetstream.StreamInfo, error) {
	all := make(map[*shard]*jetstream.StreamInfo)
	for n := range b.names.streams {
		i, err := b.shards[n].info(ctx, "")
		if err == nil {
			all[&b.shards[n]] = i
		} else if !errors.Is(err, jetstream.ErrStreamNotFound) {
			return nil, adminError("ask for a stream", err)
		}
	}
	return all, nil
}

// convertAll converts the streams to the wanted retention policy. It returns nil only if all of them now use it.
func (b *Backend) convertAll(ctx context.Context, streams map[*shard]*jetstream.StreamInfo) error {
	wanted, err := b.wantedRetention(ctx)
	if err != nil {
		return err
	}
	var converted []*shard
	for s, i := range streams {
		if i.Config.Retention == wanted {
			continue
		}
		if !allPresent(i) {
			err = fmt.Errorf("stream %s: %w", i.Config.Name, errReplicaBehind)
			continue
		}
		if err := s.change(ctx, &change{convert: true, done: make(chan error, 1)}); err != nil {
			return err
		}
		converted = append(converted, s)
	}
	// The loop below warns if a node went down during the conversion. Wait first, because a dead node looks alive for a few seconds.
	if len(converted) > 0 && !sleep.For(ctx, replicaSilence) {
		return contextError(ctx)
	}
	for _, s := range converted {
		switch i, failed := s.info(ctx, ""); {
		case failed != nil:
			err = adminError("ask for a stream", failed)
		case i.Config.Retention != wanted:
			err = fmt.Errorf("stream %s: %w", i.Config.Name, errReplicaBehind)
		case wanted == jetstream.LimitsPolicy && !allPresent(i):
			b.config.Logger.Warn("a NATS node went away while a stream was converted, and may drop events when it returns: start it with an empty disk",
				"stream", i.Config.Name)
		}
	}
	return err
}

// Downgrade prepares a rollback to a release with storage format 5 or earlier. It switches the replicated streams to interest retention,
// which those releases need. The streams keep it for an hour, or as long as such a release runs. Retry on ErrUnavailable.
func (b *Backend) Downgrade(ctx context.Context) error {
	if !b.config.trims() {
		return nil
	}
	if err := b.expectOlder(ctx, downgradeHold); err != nil {
		return err
	}
	streams, err := b.shardInfos(ctx)
	if err != nil {
		return err
	}
	return b.convertAll(ctx, streams)
}
