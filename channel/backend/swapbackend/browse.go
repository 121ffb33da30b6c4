package swapbackend

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// Browse implements backend.Browser. During a move, records on the old backends are shown first. A record that is copied to the
// new backend after being shown appears twice.
func (b *Backend) Browse(ctx context.Context, log string, after backend.Position, show func(*backend.Delivery) bool) error {
	return b.BrowseGroup(ctx, log, "", after, show)
}

// BrowseGroup implements backend.GroupBrowser. With an empty group it is equivalent to Browse.
func (b *Backend) BrowseGroup(ctx context.Context, log, group string, after backend.Position, show func(*backend.Delivery) bool) error {
	browsed, err := b.membersBefore(ctx, log, group, after)
	if err != nil {
		return err
	}
	found := false
	for member := b.nextToBrowse(log, browsed); member != ""; member = b.nextToBrowse(log, browsed) {
		more := true
		err := b.browseOn(ctx, member, log, group, after, func(d *backend.Delivery) bool {
			more = show(d)
			return more
		})
		if !errors.Is(err, backend.ErrNotFound) && (err != nil || !more) {
			return err
		}
		found, browsed = found || err == nil, append(browsed, member)
	}
	if !found {
		return fmt.Errorf("browse log %s: %w", log, backend.ErrNotFound)
	}
	return nil
}

// nextToBrowse returns the next backend to browse, or "" when done. A move may start meanwhile, and copy records to a new backend. So each
// call looks up the log's backends again, and the newest backend is always browsed last.
func (b *Backend) nextToBrowse(log string, browsed []string) string {
	all := b.Place(log).All()
	for _, member := range all {
		if !slices.Contains(browsed, member) {
			return member
		}
	}
	if newest := all[len(all)-1]; browsed[len(browsed)-1] != newest {
		return newest
	}
	return ""
}

// membersBefore lets Browse resume from a position while a log is on several backends. It finds the position's backend, and returns the
// older ones, which were already browsed. It fails if any of the log's backends cannot browse.
func (b *Backend) membersBefore(ctx context.Context, log, group string, after backend.Position) (before []string, err error) {
	all := b.Place(log).All()
	for i, member := range all {
		if _, err := b.browser(member, log); err != nil {
			return nil, err
		}
		if i == 0 || after.Incarnation == "" {
			continue
		}
		err := b.browseOn(ctx, member, log, group, backend.Position{}, func(d *backend.Delivery) bool {
			if d.Incarnation == after.Incarnation {
				before = slices.Clone(all[:i])
			}
			return false
		})
		if err != nil && !errors.Is(err, backend.ErrNotFound) {
			return nil, err
		}
	}
	return before, nil
}

func (b *Backend) browseOn(ctx context.Context, member, log, group string, after backend.Position, show func(*backend.Delivery) bool) error {
	browser, err := b.browser(member, log)
	if err != nil {
		return err
	}
	if group == "" {
		return browser.Browse(ctx, log, after, show)
	}
	if groups, ok := browser.(backend.GroupBrowser); ok {
		return groups.BrowseGroup(ctx, log, group, after, show)
	}
	return fmt.Errorf("browse a group of log %s on backend %s: %w", log, member, errors.ErrUnsupported)
}

func (b *Backend) browser(member, log string) (backend.Browser, error) {
	m, err := b.open(member)
	if err != nil {
		return nil, err
	}
	browser, ok := m.(backend.Browser)
	if !ok {
		return nil, fmt.Errorf("browse log %s on backend %s: %w", log, member, errors.ErrUnsupported)
	}
	return browser, nil
}
