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

// A side log is a log like any other, except for its catalog entry: its subject is grouped with the
// other side logs of the same log, and it names the incarnation of that log. Making a side log
// checks the log before and after, and deleting a log marks it before looking for side logs, so one
// of the two sees the other.

// sideLogs caches the catalog's entries of all side logs, so that listing them again reads only
// newer entries.
type sideLogs struct {
	// doubt forces a full read: the broker may have changed, or lost its latest entries.
	doubt atomic.Bool

	// turn has an element during a read, which serves all callers. It is no mutex, as a read may take seconds.
	turn chan struct{}
	all  map[string]entry
	seen uint64    // the last revision that was read
	read time.Time // when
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
	s := &b.side
	if err := s.lock(ctx); err != nil {
		return nil, fmt.Errorf("list side logs: %w", err)
	}
	defer s.unlock()
	began := time.Now()
	// The entry of a deleted log expires, so an old cache could miss a deletion.
	if s.doubt.Swap(false) || began.Sub(s.read) > forgetAfter/2 {
		s.all, s.seen = make(map[string]entry), 0
	}
	err := b.catalog.since(ctx, b.names.sideEntries(), s.seen, func(e entry) error {
		if e.State == deleted {
			delete(s.all, e.Name)
		} else if there, err := b.belongs(ctx, e); err != nil {
			return err
		} else if there {
			s.all[e.Name] = e
		}
		s.seen = e.revision
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("list side logs: %w", err)
	}
	s.read = began
	return slices.Collect(maps.Keys(s.all)), nil
}

// belongs reports whether a side log's main log exists. If not, it removes the side log: the main log was
// deleted by a release that knows no side logs, or while a process that then died was making this one.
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
		return true, nil // it is being deleted, and this one with it
	}
	b.config.Logger.Info("removing a side log whose log is gone", "log", e.Name)
	return false, b.deleteLog(ctx, e.Name, e.Of)
}

// mainLife returns the incarnation of the log that a side log belongs to, "" for any other log.
// ErrNotFound: that log is not there.
func (b *Backend) mainLife(ctx context.Context, log string) (backend.Incarnation, error) {
	main := backend.MainLog(log)
	if main == log {
		return "", nil
	}
	e, err := b.catalog.fetch(ctx, main)
	return e.Incarnation, err
}

// makeGroups makes the consumers that a log has to have before its first record: the server drops a
// record that no consumer wants. It is called before each record is published.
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
		// The process that made the side log may not have made its group yet, or may have died first.
		_, group, _, _ := backend.ParseSideLog(e.Name)
		if err := b.ensureConsumer(ctx, e, group); err != nil {
			return adminError("make group "+group, err)
		}
	}
	b.catalog.noteGroup(e)
	return nil
}

// stillWanted marks a side log that was just made as being deleted if the log that it
// belongs to was meanwhile.
func (b *Backend) stillWanted(ctx context.Context, e entry) (entry, error) {
	of, err := b.mainLife(ctx, e.Name)
	if err == nil && of == e.Of {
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

// since calls f with the entries on a subject with wildcards that were written after a revision, in
// that order.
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
