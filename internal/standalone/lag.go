package standalone

import (
	"context"
	"errors"
	"slices"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
)

func groupsOf(log string, subs []*channel.Subscription) []channel.Group {
	groups := make([]channel.Group, 0, len(subs))
	for _, s := range subs {
		groups = append(groups, channel.Group{Log: log, UID: s.UID})
	}
	return groups
}

// eachLag calls report with the lag of each consumer group: once for its main log, and once for each of its side logs in sides. Groups
// that do not exist are skipped.
func eachLag(ctx context.Context, b backend.Backend, groups []channel.Group, sides []string, report func(channel.Group, backend.Lag)) error {
	of := make(map[channel.Group]bool, len(groups))
	for _, g := range groups {
		of[g] = true
	}
	all := groups
	for _, name := range sides {
		if log, uid, _, _ := backend.ParseSideLog(name); of[channel.Group{Log: log, UID: uid}] {
			all = append(all, channel.Group{Log: name, UID: uid})
		}
	}
	for _, g := range all {
		lag, err := b.Lag(ctx, g.Log, g.UID)
		if errors.Is(err, backend.ErrNotFound) {
			continue
		}
		if err != nil {
			return err
		}
		report(g, lag)
	}
	return nil
}

// withoutRetained filters out the logs that keep delivered events for replay, because those events do not count as backlog.
func withoutRetained(sides []string) []string {
	return slices.DeleteFunc(slices.Clone(sides), backend.IsRetained)
}

// sideLogs lists all side logs. It returns nil if the backend does not support them.
func sideLogs(ctx context.Context, b backend.Backend) ([]string, error) {
	keeper, ok := b.(backend.SideKeeper)
	if !ok {
		return nil, nil
	}
	names, err := keeper.SideLogs(ctx)
	if errors.Is(err, errors.ErrUnsupported) {
		return nil, nil
	}
	return names, err
}
