package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// This file grows a store from one server to a cluster, by replicating its streams to the new peers. NATS copies a stream before its
// consumers. With interest retention, the new replica would see no consumers and drop the records. So we switch each stream to limits
// retention during the copy:
//
//	at first:                        one replica, interest retention
//	during the copy:                 three replicas, limits retention, growingKey in the stream's metadata
//	once all replicas have the data: three replicas, interest retention
//
// Limits retention keeps acked records, and clients would mistake those for unacked ones. So clients cannot log in until the copy ends.
// Progress is saved in the streams' configurations, so the copy resumes after a restart.
const (
	growingKey = "sidestep.growing"
	// catalogStream is replicated last, so its state shows whether all streams are done.
	catalogStream = "sidestep-catalog"
	// grownFile is created in Config.Dir once all streams are replicated, so that later starts admit clients immediately.
	grownFile = "grown"

	growPoll    = 250 * time.Millisecond
	growTimeout = time.Minute // timeout of one pass over the streams
	// askTimeout limits a JetStream API request. It is short, because a cluster without a leader never answers.
	askTimeout = 2 * time.Second
	// admitWithin is how long a login waits for replication to finish. It is so long that the client times out first and retries.
	// That is better than rejecting the login, which would look like a wrong password.
	admitWithin = 30 * time.Second
)

// growth blocks client logins until every stream has a replica on every member.
type growth struct {
	members  int
	file     string
	log      *slog.Logger
	done     chan struct{}
	stopping <-chan struct{}
}

func (c *Config) growth(ctx context.Context) *growth {
	g := &growth{members: len(c.Peers), file: filepath.Join(c.Dir, grownFile), log: c.Logger, done: make(chan struct{}), stopping: ctx.Done()}
	if _, err := os.Stat(g.file); err == nil || g.members <= 1 {
		close(g.done)
	}
	return g
}

func (g *growth) isDone() bool {
	select {
	case <-g.done:
		return true
	default:
		return false
	}
}

// admits reports whether all streams are fully replicated, waiting up to admitWithin for that.
func (g *growth) admits() bool {
	select {
	case <-g.done:
	case <-g.stopping:
	case <-time.After(admitWithin):
	}
	return g.isDone()
}

// run polls until all streams are replicated or ctx is done. The cluster's leader updates the streams; other members only watch.
func (g *growth) run(ctx context.Context, s *server.Server, nc *nats.Conn) {
	for said := time.Now(); !g.isDone() && sleep.For(ctx, growPoll); {
		err := g.pass(ctx, s, nc)
		if err == nil {
			_ = os.WriteFile(g.file, nil, 0o600) // on failure, the next start just checks the streams again
			g.log.Info("every member has a copy of every stream")
			close(g.done)
		} else if time.Since(said) > progressInterval {
			said = time.Now()
			g.log.Info("clients wait until all members run and have their copies", "progress", err)
		}
	}
}

// pass advances the replication of each stream by one step. It returns nil when done, or an error that describes what remains.
func (g *growth) pass(ctx context.Context, s *server.Server, nc *nats.Conn) error {
	js, err := jetstream.New(nc, jetstream.WithDefaultTimeout(askTimeout))
	if err != nil {
		return err
	}
	catalog, err := js.Stream(ctx, catalogStream)
	switch {
	case errors.Is(err, jetstream.ErrStreamNotFound): // Carry on without a catalog: the store is new, or keeps only payloads.
	case err != nil:
		return fmt.Errorf("ask for the catalog: %w", err)
	case g.hasGrown(catalog):
		return nil
	case !s.JetStreamIsLeader():
		return errors.New("another member copies the streams")
	}
	ctx, cancel := context.WithTimeout(ctx, growTimeout)
	defer cancel()
	// acts reports whether this server may add replicas to streams. Normally only the cluster's leader does. But without a catalog stream,
	// the leader may have finished before a client created a payload bucket. Any server may then replicate that bucket.
	acts := func() bool { return catalog == nil || s.JetStreamIsLeader() }
	var left []error
	names := js.StreamNames(ctx)
	for name := range names.Name() {
		if name == catalogStream {
			continue
		}
		if err := g.step(ctx, js, name, acts); err != nil {
			left = append(left, fmt.Errorf("%s: %w", name, err))
		}
	}
	if len(left) > 0 {
		return fmt.Errorf("%d streams are left, such as %w", len(left), left[0])
	}
	if err := names.Err(); err != nil || catalog == nil {
		return err
	}
	return g.step(ctx, js, catalogStream, acts)
}

func (g *growth) hasGrown(s jetstream.Stream) bool {
	i := s.CachedInfo()
	return i.Config.Replicas >= g.members && i.Config.Metadata[growingKey] == "" && i.Cluster != nil && i.Cluster.Desired == nil
}

var errCopying = errors.New("it is being copied")

// step advances the replication of one stream. It returns nil once the stream is fully replicated.
func (g *growth) step(ctx context.Context, js jetstream.JetStream, name string, acts func() bool) error {
	ctx, cancel := context.WithTimeout(ctx, 5*askTimeout)
	defer cancel()
	stream, err := js.Stream(ctx, name)
	if err != nil || g.hasGrown(stream) {
		return err
	}
	config := stream.CachedInfo().Config
	switch former := config.Metadata[growingKey]; {
	case config.Replicas < g.members:
		if config.Metadata == nil {
			config.Metadata = make(map[string]string)
		}
		config.Metadata[growingKey] = config.Retention.String()
		config.Replicas, config.Retention = g.members, jetstream.LimitsPolicy
	case former == "":
		return errCopying
	default:
		if copies, err := completeReplicas(ctx, js, stream.CachedInfo()); err != nil || len(copies) < g.members {
			return cmp.Or(err, errCopying)
		}
		if delete(config.Metadata, growingKey); former == jetstream.InterestPolicy.String() {
			config.Retention = jetstream.InterestPolicy
		}
	}
	if acts() {
		_, err = js.UpdateStream(ctx, config)
	}
	return cmp.Or(err, errCopying)
}
