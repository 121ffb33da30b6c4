package natsbackend

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go/jetstream"
	"github.com/sidestep-dev/sidestep/channel/backend"
)

// A side log is stored like any log, but its catalog entry refers to its main log's unique ID. Creating a side log can race with deleting
// the main log. The deleter marks the main log first, and then lists its side logs. The creator checks for that mark both before and after
// creating. So at least one of them notices the other.

// sideLogs caches the catalog's entries of all side logs, so that listing them again reads only
// newer entries.
type sideLogs struct {
	// doubt marks the cache as stale, because the broker may have been replaced or lost data. The next listing rebuilds it.
	doubt atomic.Bool

	// turn is the lock held while the catalog is read. It is a channel so that waiting can be canceled, as a read may take seconds.
	turn  chan struct{}
	all   map[string]entry
	byLog map[string][]string // the names of the side logs, keyed by main log
	seen  uint64              // the last revision that was read
	read  time.Time           // when the last successful read began
}

// lock waits until nobody else reads the catalog.
func (s *sideLogs) lock(ctx context.Context) error {
	select {
	case s.turn <- struct{}{}:
		return nil
	case <-ctx.Done():
		return contextError(ctx)
	}
}

func (s *sideLogs) unlock() { <-s.turn }

// SideLogs implements backend.SideKeeper.
func (b *Backend) SideLogs(ctx context.Context) ([]string, error) {
	return b.listSideLogs(ctx, func() []string { return slices.Collect(maps.Keys(b.side.all)) })
}

// SideLogsOf implements backend.SideFinder.
func (b *Backend) SideLogsOf(ctx context.Context, logs []string) ([]string, error) {
	return b.listSideLogs(ctx, func() (names []string) {
		for log := range set(logs) {
			names = append(names, b.side.byLog[log]...)
		}
		return names
	})
}

// listSideLogs updates the cache, and calls list while the cache is locked.
func (b *Backend) listSideLogs(ctx context.Context, list func() []string) ([]string, error) {
	s := &b.side
	if err := s.lock(ctx); err != nil {
		return nil, fmt.Errorf("list side logs: %w", err)
	}
	defer s.unlock()
	began := time.Now()
	// Rebuild the cache if it is flagged as stale, or was last updated long ago. The catalog remembers a deleted log only for a limited
	// time (forgetAfter), so reading just the newer entries could miss a deletion.
	if s.doubt.Swap(false) || began.Sub(s.read) > forgetAfter/2 {
		s.all, s.byLog, s.seen = make(map[string]entry), make(map[string][]string), 0
	}
	err := b.catalog.since(ctx, b.names.sideEntries(), s.seen, func(e entry) error {
		if main := backend.MainLog(e.Name); e.State == deleted {
			delete(s.all, e.Name)
			if s.byLog[main] = slices.DeleteFunc(s.byLog[main], func(name string) bool { return name == e.Name }); len(s.byLog[main]) == 0 {
				delete(s.byLog, main)
			}
		} else if there, err := b.belongs(ctx, e); err != nil {
			return err
		} else if there {
			if _, known := s.all[e.Name]; !known {
				s.byLog[main] = append(s.byLog[main], e.Name)
			}
			s.all[e.Name] = e
		}
		s.seen = e.revision
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("list side logs: %w", err)
	}
	s.read = began
	return list(), nil
}

// belongs reports whether a side log's main log still exists. If not, it deletes the orphaned side log.
//
// Orphans have two causes. An old release that knows nothing of side logs may have deleted the main log. Or a process created the side log
// just as the main log was deleted, and died before it could clean up.
func (b *Backend) belongs(ctx context.Context, e entry) (bool, error) {
	main := backend.MainLog(e.Name)
	if known, err := b.catalog.lookup(ctx, main); err == nil && known.Incarnation == e.Of {
		return true, nil
	}
	now, err := b.catalog.read(ctx, main)
	if err != nil {
		return false, err
	}
	if now.State != deleted && now.Incarnation == e.Of {
		// Keep the side log even if its main log is being deleted, because that deletion will remove the side log too.
		return true, nil
	}
	b.config.Logger.Info("removing a side log whose log is gone", "log", e.Name)
	return false, b.deleteLog(ctx, e.Name, e.Of)
}

// mainEntry returns the entry of a side log's main log, or the zero entry if log is not a side log. It returns ErrNotFound if the
// main log does not exist.
func (b *Backend) mainEntry(ctx context.Context, log string) (entry, error) {
	if main := backend.MainLog(log); main != log {
		return b.catalog.fetch(ctx, main)
	}
	return entry{}, nil
}

// makeGroups creates any consumers that the log is still missing. It runs before every publish, because the server drops a record
// that matches no consumer.
func (b *Backend) makeGroups(ctx context.Context, e entry) error {
	if err := b.checkConsumers(ctx, e.Incarnation); err != nil {
		return err
	}
	if e.Of == "" {
		return b.makeLateGroups(ctx, e)
	}
	if e.grouped {
		return nil
	}
	if !backend.IsPartition(e.Name) {
		// The process that created this side log should also create its consumer. Do not rely on that: it may be slow, or may have died.
		_, group, _, _ := backend.ParseSideLog(e.Name)
		if err := b.ensureConsumer(ctx, e, group); err != nil {
			return adminError("make group "+group, err)
		}
	}
	b.catalog.noteGroup(e)
	return nil
}

// stillWanted runs after a side log is created. If the main log was deleted meanwhile, it marks the side log for deletion too.
func (b *Backend) stillWanted(ctx context.Context, e entry) (entry, error) {
	main, err := b.mainEntry(ctx, e.Name)
	if err == nil && main.Incarnation == e.Of {
		return e, nil
	}
	if err != nil && !errors.Is(err, backend.ErrNotFound) {
		return e, err
	}
	return b.condemn(ctx, e)
}

// deleteSideLogs removes the side logs of a group, or of all the log's groups if group is "".
func (b *Backend) deleteSideLogs(ctx context.Context, of entry, group string) error {
	if backend.MainLog(of.Name) != of.Name {
		return nil
	}
	sides, err := b.sideLogsOf(ctx, of, group)
	for _, e := range sides {
		err = errors.Join(err, b.deleteLog(ctx, e.Name, e.Of))
	}
	return err
}

// sideLogsOf returns the side logs of a group, or of all the log's groups if group is "".
func (b *Backend) sideLogsOf(ctx context.Context, of entry, group string) (sides []entry, _ error) {
	err := b.catalog.since(ctx, b.names.sideEntriesOf(of.Name), 0, func(e entry) error {
		_, g, _, _ := backend.ParseSideLog(e.Name)
		if e.State != deleted && e.Of == of.Incarnation && (group == "" || group == g) {
			sides = append(sides, e)
		}
		return nil
	})
	return sides, err
}

// since calls f, in write order, for each entry that matches the wildcard subject and is newer than the given revision.
func (c *catalog) since(ctx context.Context, subject string, revision uint64, f func(entry) error) error {
	for {
		m, err := ask(ctx, c.requests, c.limit, func(ctx context.Context) (*jetstream.RawStreamMsg, error) {
			return c.stream.GetMsg(ctx, revision+1, jetstream.WithGetMsgSubject(subject))
		})
		if errors.Is(err, jetstream.ErrMsgNotFound) {
			return nil
		}
		if err != nil {
			return adminError("read catalog", err)
		}
		revision = m.Sequence
		e := entry{revision: revision}
		if err := json.Unmarshal(m.Data, &e); err != nil {
			return fmt.Errorf("catalog entry at %s: %w", m.Subject, err)
		}
		if e.Bytes != nil {
			e.Name = string(e.Bytes)
		}
		e.complete(c.names)
		if err := f(e); err != nil {
			return err
		}
	}
}
