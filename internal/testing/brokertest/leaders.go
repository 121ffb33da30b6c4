package brokertest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// AwaitReplicas waits until every stream and consumer has been seen with a leader and two up-to-date followers. Call it before
// killing another node.
func (c Cluster) AwaitReplicas(t testing.TB) {
	t.Helper()
	c.awaitGroups(t, "all replicas to be current", func(_ *nats.Conn, _ string, group *jetstream.ClusterInfo) bool {
		behind := func(p *jetstream.PeerInfo) bool { return p.Offline || !p.Current }
		return group.Leader != "" && len(group.Replicas) == len(c)-1 && !slices.ContainsFunc(group.Replicas, behind)
	})
}

// Elect forces elections until the given node has led every stream and consumer. This exposes any data that the node is missing.
func (c Cluster) Elect(t testing.TB, node *Broker) {
	t.Helper()
	c.awaitGroups(t, node.name()+" to lead", func(nc *nats.Conn, stepDown string, group *jetstream.ClusterInfo) bool {
		if group.Leader != "" && group.Leader != node.name() {
			_, _ = nc.Request(stepDown, fmt.Appendf(nil, `{"placement":{"preferred":%q}}`, node.name()), time.Second)
		}
		return group.Leader == node.name()
	})
}

// awaitGroups polls the Raft group of every stream and consumer until ready() has returned true once for each.
func (c Cluster) awaitGroups(t testing.TB, what string, ready func(nc *nats.Conn, stepDown string, group *jetstream.ClusterInfo) bool) {
	t.Helper()
	js := c.Connect(t)
	defer js.Conn().Close()
	done := make(map[string]bool)
	await.For(t, what, func() (err error) {
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second) // listing stalls if a leader does not respond
		defer cancel()
		check := func(stepDown string, group *jetstream.ClusterInfo) {
			if done[stepDown] = done[stepDown] || group != nil && ready(js.Conn(), stepDown, group); !done[stepDown] {
				err = fmt.Errorf("%s: %+v", stepDown, group)
			}
		}
		streams := js.StreamNames(ctx)
		for name := range streams.Name() {
			stream, failed := js.Stream(ctx, name)
			if failed != nil {
				err = failed
				continue
			}
			consumers := stream.ListConsumers(ctx)
			for i := range consumers.Info() {
				check("$JS.API.CONSUMER.LEADER.STEPDOWN."+name+"."+i.Name, i.Cluster)
			}
			check("$JS.API.STREAM.LEADER.STEPDOWN."+name, stream.CachedInfo().Cluster)
			err = errors.Join(err, consumers.Err())
		}
		if err = errors.Join(err, streams.Err()); err != nil {
			time.Sleep(100 * time.Millisecond) // polling faster would disturb the elections
		}
		return err
	})
}

// Connect returns a plain JetStream client for the cluster. The client is closed when the test ends.
func (c Cluster) Connect(t testing.TB) jetstream.JetStream {
	t.Helper()
	nc, err := nats.Connect(c.URL(), nats.MaxReconnects(-1))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(nc.Close)
	js, err := jetstream.New(nc)
	if err != nil {
		t.Fatal(err)
	}
	return js
}
