package sidelog

import (
	"context"
	"errors"
	"fmt"
	"iter"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/records"
)

// Source is a log that holds a consumer group's waiting events or dead letters.
type Source struct {
	Group Group
	Name  string
	// Purpose is the side log's name suffix, such as "dead-letters". It is "" for a partition of the channel's own log.
	Purpose string
}

// Sources returns the partitions and side logs that may hold waiting events or dead letters of the given groups.
func (s *Logs) Sources(ctx context.Context, of []records.Group) (all []Source, _ error) {
	if len(of) == 0 {
		return nil, nil
	}
	groups, wanted := make([]Group, len(of)), make(map[Group]bool, len(of))
	for i, g := range of {
		groups[i] = Group{Log: g.Log, UID: g.Name}
		wanted[groups[i]] = true
		for partition := range max(g.Partitions, 1) {
			all = append(all, Source{Group: groups[i], Name: backend.Partition(g.Log, partition)})
		}
	}
	names, err := s.ListOf(ctx, groups)
	if err != nil && !errors.Is(err, errors.ErrUnsupported) {
		return nil, fmt.Errorf("list the side logs: %w", err)
	}
	for _, name := range names {
		log, uid, purpose, _ := backend.ParseSideLog(name)
		_, waits := Waits(purpose)
		if g := (Group{Log: log, UID: uid}); wanted[g] && (waits || IsJoin(purpose) || purpose == DeadLetters) {
			all = append(all, Source{Group: g, Name: name, Purpose: purpose})
		}
	}
	return all, nil
}

// Unsettled yields the records of a log that its consumer group has not acked, starting after the given position. It yields nothing if the
// backend cannot browse them.
func (s *Logs) Unsettled(ctx context.Context, in Source, after backend.Position) iter.Seq2[*backend.Delivery, error] {
	all := records.All(ctx, s.backend, in.Name, after)
	if in.Purpose == "" {
		all = records.OfGroup(ctx, s.backend, in.Name, in.Group.UID, after)
	}
	return func(yield func(*backend.Delivery, error) bool) {
		for rec, err := range all {
			if errors.Is(err, errors.ErrUnsupported) || !yield(rec, err) {
				return
			}
		}
	}
}
