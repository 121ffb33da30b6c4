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

// member counts a server's streams. Each stream has a leader of its own.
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
		if s.Cluster != nil && s.Cluster.Leader != "" { // else no copy is known to be current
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
		current, err := wholeCopies(ctx, js, s)
		if err != nil {
			return nil, fmt.Errorf("list the consumers of stream %s: %w", s.Config.Name, err)
		}
		for _, name := range current {
			named(name).current++
		}
	}
	return members, nil
}

// wholeCopies returns the members that have a stream and the positions of all its consumers.
func wholeCopies(ctx context.Context, js jetstream.JetStream, s *jetstream.StreamInfo) ([]string, error) {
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

// currentIn returns the current members of a Raft group. While it takes in new ones, it cannot do without its leader.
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
