//go:build linux

package partitiontest

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"strings"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// natsCluster has a stream for the probe named after each server.
type natsCluster struct{ servers []*machine }

func (c natsCluster) urls(port string) string {
	return "nats://" + strings.Join(addresses(c.servers, port), ",nats://")
}

func (c natsCluster) settings() string {
	return fmt.Sprintf(`backend: nats, nats: '{url: "%s", replicas: 3, streams: 4}'`, c.urls("4222"))
}

func (c natsCluster) relaysWrites() bool { return true }

func (c natsCluster) server(m *machine) []string {
	return []string{
		os.Getenv(natsVariable), "-a", m.address, "-m", "8222", "-js", "-sd", m.disk, "-n", m.name,
		"--cluster_name", "test", "--cluster", "nats://" + m.address + ":6222", "--routes", c.urls("6222"),
	}
}

func connectNATS(m *machine) (jetstream.JetStream, error) {
	nc, err := nats.Connect("nats://"+m.name+":4222", nats.NoReconnect())
	if err != nil {
		return nil, err
	}
	return jetstream.New(nc)
}

func (c natsCluster) prepare(ctx context.Context) error {
	for _, m := range c.servers {
		if status, text := request(ctx, http.MethodGet, "http://"+m.name+":8222/healthz", ""); status != http.StatusOK {
			return fmt.Errorf("%s: %s", m.name, text)
		}
	}
	js, err := connectNATS(c.servers[0])
	if err != nil {
		return err
	}
	defer js.Conn().Close()
	for _, m := range c.servers {
		_, err := js.Stream(ctx, m.name)
		if errors.Is(err, jetstream.ErrStreamNotFound) {
			_, err = js.CreateStream(ctx, jetstream.StreamConfig{Name: m.name, Replicas: len(c.servers)})
		}
		if err != nil {
			return err
		}
	}
	streams, turn := js.ListStreams(ctx), 0
	for s := range streams.Info() { // sorted by name, so the probe's streams get different leaders
		for _, replica := range s.Cluster.Replicas {
			if !replica.Current {
				return fmt.Errorf("stream %s is behind on %s", s.Config.Name, replica.Name)
			}
		}
		leader := c.servers[turn%len(c.servers)].name
		if turn++; s.Cluster.Leader != leader {
			_, err := js.Conn().RequestWithContext(ctx, "$JS.API.STREAM.LEADER.STEPDOWN."+s.Config.Name, fmt.Appendf(nil, `{"placement":{"preferred":%q}}`, leader))
			return errors.Join(fmt.Errorf("stream %s is led by %q", s.Config.Name, s.Cluster.Leader), err)
		}
	}
	return streams.Err()
}

// probe also fails when a stream or consumer elects a second leader. Each has its own elections, and two servers that have lost each other
// depose each other until the third wins. So Sidestep's streams can refuse writes while the probe's streams take them.
func (c natsCluster) probe(through *machine, attempt func(func(context.Context) error) bool) {
	js, err := connectNATS(through)
	elections, elected := make(chan *nats.Msg, 256), map[string]bool{}
	if err == nil {
		defer js.Conn().Close()
		_, err = js.Conn().ChanSubscribe("$JS.EVENT.ADVISORY.*.LEADER_ELECTED.>", elections)
	}
	for attempt(func(ctx context.Context) error {
		for len(elections) > 0 {
			group := (<-elections).Subject
			if elected[group] {
				through.t.Logf("%s   a second election: %s", now(), group)
				return errors.New("a new leader was deposed")
			}
			elected[group] = true
		}
		for _, m := range c.servers {
			if err == nil {
				_, err = js.Publish(ctx, m.name, nil)
			}
		}
		return err
	}) {
	}
}
