package store

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"text/tabwriter"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// member summarizes the stream replicas on one server: how many it leads, how many are current, and their total lag.
type member struct {
	leads, current int
	lag            uint64
	offline        bool
}

// PrintMembers writes a table of a store's members. It fails unless each of them has a current copy of every stream.
func PrintMembers(ctx context.Context, nc *nats.Conn, w io.Writer) error {
	js, err := jetstream.New(nc)
	if err != nil {
		return err
	}
	account, err := js.AccountInfo(ctx)
	if err != nil {
		return fmt.Errorf("the store does not answer; most of its pods have to run: %w", err)
	}
	members, err := membersOf(ctx, js)
	if err != nil {
		return err
	}
	if len(members) == 0 {
		return errors.New("no stream of the store has a leader")
	}
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "MEMBER\tSTATE\tSTREAMS\tLEADS\tLAG")
	var behind error
	for _, name := range slices.Sorted(maps.Keys(members)) {
		m, state := members[name], "current"
		if m.current < account.Streams {
			state, behind = "behind", fmt.Errorf("%s lacks a current copy of %d streams", name, account.Streams-m.current)
		}
		if m.offline {
			state = "offline"
		}
		fmt.Fprintf(table, "%s\t%s\t%d/%d\t%d\t%d\n", name, state, m.current, account.Streams, m.leads, m.lag)
	}
	fmt.Fprintf(table, "%d of %d MiB are used, with all copies\n", account.Store>>20, account.Limits.MaxStore>>20)
	if err := table.Flush(); err != nil {
		return err
	}
	return behind
}

func membersOf(ctx context.Context, js jetstream.JetStream) (map[string]*member, error) {
	members := make(map[string]*member)
	named := func(name string) *member {
		if members[name] == nil {
			members[name] = new(member)
		}
		return members[name]
	}
	var streams []*jetstream.StreamInfo
	list := js.ListStreams(ctx)
	for s := range list.Info() {
		if s.Cluster != nil && s.Cluster.Leader != "" { // Skip leaderless streams, as none of their replicas is known to be current.
			streams = append(streams, s)
		}
	}
	if err := list.Err(); err != nil {
		return nil, fmt.Errorf("list the store's streams: %w", err)
	}
	for _, s := range streams {
		named(s.Cluster.Leader).leads++
		for _, peer := range s.Cluster.Replicas {
			m := named(peer.Name)
			m.lag, m.offline = m.lag+peer.Lag, m.offline || peer.Offline
		}
		current, err := completeReplicas(ctx, js, s)
		if err != nil {
			return nil, fmt.Errorf("list the consumers of stream %s: %w", s.Config.Name, err)
		}
		for _, name := range current {
			named(name).current++
		}
	}
	return members, nil
}

// completeReplicas returns the members that have a current replica of the stream and of all its durable consumers.
func completeReplicas(ctx context.Context, js jetstream.JetStream, s *jetstream.StreamInfo) ([]string, error) {
	stream, err := js.Stream(ctx, s.Config.Name)
	if err != nil {
		return nil, err
	}
	names, list, answered := currentIn(s.Cluster), stream.ListConsumers(ctx), 0
	for c := range list.Info() {
		if answered++; c.Config.Durable != "" {
			names = slices.DeleteFunc(names, func(name string) bool { return !slices.Contains(currentIn(c.Cluster), name) })
		}
	}
	if answered < stream.CachedInfo().State.Consumers {
		names = nil
	}
	return names, list.Err()
}

// currentIn returns the up-to-date members of a Raft group. While the group is adding members, only its leader counts.
func currentIn(group *jetstream.ClusterInfo) []string {
	if group == nil || group.Leader == "" {
		return nil
	}
	names := []string{group.Leader}
	for _, peer := range group.Replicas {
		if peer.Current && !peer.Offline && group.Desired == nil {
			names = append(names, peer.Name)
		}
	}
	return names
}
