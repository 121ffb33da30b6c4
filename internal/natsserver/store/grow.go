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

// A store of one that starts with peers copies its streams to them. The server copies a stream before its consumers, and a
// replica without consumers drops the records. So a stream keeps all its records for that time:
//
//	interest, one copy --> limits, three copies, growingKey --> (all are current) --> interest, three copies
//
// Clients wait until the end, as they take a record that is still there for unsettled. The streams say how far the growth has come,
// so it goes on after any restart.
const (
	growingKey = "sidestep.growing"
	// catalogStream grows last, and so tells that all have grown.
	catalogStream = "sidestep-catalog"
	// grownFile, in Config.Dir, lets a member admit clients without asking the cluster.
	grownFile = "grown"

	growPoll    = 250 * time.Millisecond
	growTimeout = time.Minute // of one pass over the streams
	// askTimeout is short, since a cluster without a leader gives no answer.
	askTimeout = 2 * time.Second
	// admitWithin is longer than a client waits, which then tries again. A refusal would tell it that its password is wrong.
	admitWithin = 30 * time.Second
)

// growth keeps clients from a member until the store's streams have a copy on every member.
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

// admits waits for the end of the growth, and reports whether it has come.
func (g *growth) admits() bool {
	select {
	case <-g.done:
	case <-g.stopping:
	case <-time.After(admitWithin):
	}
	return g.isDone()
}

// run returns when the store has grown, or ctx ends. The cluster's leader changes the streams, and the others watch.
func (g *growth) run(ctx context.Context, s *server.Server, nc *nats.Conn) {
	for said := time.Now(); !g.isDone() && sleep.For(ctx, growPoll); {
		err := g.pass(ctx, s, nc)
		if err == nil {
			_ = os.WriteFile(g.file, nil, 0o600) // without it the next start asks again
			g.log.Info("every member has a copy of every stream")
			close(g.done)
		} else if time.Since(said) > sayEvery {
			said = time.Now()
			g.log.Info("clients wait until all members run and have their copies", "progress", err)
		}
	}
}

// pass takes each stream one step further. Its error says what is left.
func (g *growth) pass(ctx context.Context, s *server.Server, nc *nats.Conn) error {
	js, err := jetstream.New(nc, jetstream.WithDefaultTimeout(askTimeout))
	if err != nil {
		return err
	}
	catalog, err := js.Stream(ctx, catalogStream)
	switch {
	case errors.Is(err, jetstream.ErrStreamNotFound): // the store is new, or keeps only payloads
	case err != nil:
		return fmt.Errorf("ask for the catalog: %w", err)
	case g.hasGrown(catalog):
		return nil
	case !s.JetStreamIsLeader():
		return errors.New("another member copies the streams")
	}
	ctx, cancel := context.WithTimeout(ctx, growTimeout)
	defer cancel()
	// Any member may copy a store of payloads alone. Its leader may have finished before a bucket with one copy was made.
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

// step returns nil if a stream has grown.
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
		if copies, err := wholeCopies(ctx, js, stream.CachedInfo()); err != nil || len(copies) < g.members {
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
