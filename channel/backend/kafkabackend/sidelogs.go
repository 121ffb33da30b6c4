package kafkabackend

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// A side log has an ordinary catalog entry, which also holds the unique IDs of its main log and its consumer group:
//
//	main log   default/greet-0        has the ID i1
//	group      6ba7b810               has the ID g1, and belongs to i1
//	side log   default/greet-0//...   belongs to i1 and g1
//
// A side log counts as deleted as soon as its main log or its group is gone from the catalog. So even an old release that knows nothing of
// side logs deletes them. Their topics and entries are cleaned up afterwards, by the deleting process or later by another one.

var _ backend.SideFinder = (*Backend)(nil)

// SideLogs implements backend.SideKeeper. It is cheap: it only catches up with the catalog topic.
func (b *Backend) SideLogs(ctx context.Context) ([]string, error) {
	return b.listSideLogs(ctx, b.catalog.sideLogs)
}

// SideLogsOf implements backend.SideFinder.
func (b *Backend) SideLogsOf(ctx context.Context, logs []string) ([]string, error) {
	return b.listSideLogs(ctx, func() (names []string) {
		b.catalog.mu.Lock()
		defer b.catalog.mu.Unlock()
		for _, log := range slices.Compact(slices.Sorted(slices.Values(logs))) {
			if main, ok := b.catalog.lookupLocked(log); ok {
				for _, e := range b.catalog.sidesOf(main.Incarnation, "") {
					names = append(names, string(e.Name))
				}
			}
		}
		return names
	})
}

func (b *Backend) listSideLogs(ctx context.Context, list func() []string) ([]string, error) {
	const what = "list side logs"
	if err := b.check(ctx); err != nil {
		return nil, failure(what, err)
	}
	if err := b.catalog.reader.Sync(ctx); err != nil {
		return nil, failure(what, err)
	}
	return list(), nil
}

// owner identifies the log and group that a side log belongs to.
type owner struct {
	Log   string `json:"log"`             // the main log's incarnation
	Group string `json:"group,omitempty"` // the group's ID, or "" if the group did not exist yet
}

// ownerOf returns the IDs of the main log and the group that the named side log belongs to. It returns nil if the log is not a side log.
func (b *Backend) ownerOf(name string) (*owner, error) {
	log, group, _, ok := backend.ParseSideLog(name)
	if !ok {
		return nil, nil
	}
	of, ok := b.catalog.lookup(log)
	if !ok {
		return nil, fmt.Errorf("log %q, to which it belongs: %w", log, backend.ErrNotFound)
	}
	o := &owner{Log: of.Incarnation}
	if g, ok := b.catalog.lookupGroup(of.Incarnation, group); ok {
		o.Group = g.ID
	}
	return o, nil
}

// ownGroup returns the name of the consumer group that a side log was created for, or "" if the log belongs to no single group.
func (e *logEntry) ownGroup() string {
	if _, group, _, _ := backend.ParseSideLog(string(e.Name)); !backend.IsPartition(string(e.Name)) {
		return group
	}
	return ""
}

// owned reports whether the main log and the consumer group that a side log belongs to still exist. It is always true for a main log. The
// caller must hold k.mu.
func (k *catalog) owned(e *logEntry) bool {
	if e.Owner == nil {
		return true
	}
	log, group, _, _ := backend.ParseSideLog(string(e.Name))
	if of, ok := k.lookupLocked(log); !ok || of.Incarnation != e.Owner.Log {
		return false
	}
	if e.Owner.Group == "" {
		return true
	}
	c := k.groups[e.Owner.Log][group]
	if c == nil {
		return false
	}
	g, ok := c.current()
	return ok && g.ID == e.Owner.Group
}

// lookupSide returns a side log's valid catalog entry. There can be several entries, for example if processes raced to create the log. The
// oldest entry whose main log and group still exist is valid.
func (k *catalog) lookupSide(c *claims[*logEntry]) (holds *logEntry, found bool) {
	for _, e := range c.live {
		if (!found || e.birth < holds.birth) && k.owned(e) {
			holds, found = e, true
		}
	}
	return holds, found
}

// noteSide adds the side log e to the index k.sides, or removes e if the flag is false. The index finds a log's side logs without a scan
// of all logs. The caller must hold k.mu.
func (k *catalog) noteSide(e *logEntry, there bool) {
	if e == nil || e.Owner == nil {
		return
	}
	of := k.sides[e.Owner.Log]
	if !there {
		if delete(of, e.Incarnation); len(of) == 0 {
			delete(k.sides, e.Owner.Log)
		}
		return
	}
	if of == nil {
		of = make(map[string]*logEntry)
		k.sides[e.Owner.Log] = of
	}
	of[e.Incarnation] = e
}

func (k *catalog) sideLogs() []string {
	k.mu.Lock()
	defer k.mu.Unlock()
	names := make([]string, 0, len(k.sides))
	for _, of := range k.sides {
		for _, e := range of {
			if now, ok := k.lookupLocked(string(e.Name)); ok && now.Incarnation == e.Incarnation {
				names = append(names, string(e.Name))
			}
		}
	}
	return names
}

// sidesOf returns the side logs of a group of a log, or of all its groups if group is "".
func (k *catalog) sidesOf(incarnation, group string) (all []*logEntry) {
	for _, e := range k.sides[incarnation] {
		if _, g, _, _ := backend.ParseSideLog(string(e.Name)); group != "" && g != group {
			continue
		}
		if now, ok := k.lookupLocked(string(e.Name)); ok && now.Incarnation == e.Incarnation {
			all = append(all, now)
		}
	}
	return all
}

// allSides returns all side logs of a log. Unlike sidesOf, it acquires k.mu.
func (k *catalog) allSides(incarnation string) []*logEntry {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.sidesOf(incarnation, "")
}

// adopt attaches existing side logs to a new main log. If someone deletes a log's topic directly in Kafka, we recreate the log under a new
// ID. Its side logs still refer to the old ID, and would otherwise be deleted with all their records.
func (b *Backend) adopt(ctx context.Context, by *logEntry, sides []*logEntry) error {
	for _, e := range sides {
		adopted := *e
		adopted.Owner, adopted.Birth, adopted.By = &owner{Log: by.Incarnation}, &e.birth, b.id
		if err := b.catalog.write(ctx, adopted.key(), &adopted); err != nil {
			return err
		}
	}
	return nil
}

// orphans returns the side logs whose log or group was deleted. A non-empty incarnation restricts the result to that main log.
func (k *catalog) orphans(incarnation string) (all []*logEntry) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for i, of := range k.sides {
		if incarnation != "" && i != incarnation {
			continue
		}
		for _, e := range of {
			if !k.owned(e) {
				all = append(all, e)
			}
		}
	}
	return all
}

// removeOrphans deletes the side logs whose main log or consumer group was deleted. Several processes may run it at once. Each catalog
// entry is removed last, so that another process can finish the job if this one dies.
func (b *Backend) removeOrphans(ctx context.Context, incarnation string) error {
	if len(b.catalog.orphans(incarnation)) == 0 {
		return nil
	}
	// Catch up with the catalog first. In a stale copy, a side log can look orphaned although its log and group exist.
	if err := b.catalog.reader.Sync(ctx); err != nil {
		return err
	}
	var errs []error
	for _, e := range b.catalog.orphans(incarnation) {
		errs = append(errs, b.removeOrphan(ctx, e))
	}
	return errors.Join(errs...)
}

// removeLeft runs periodically, and deletes side logs whose main log or group is gone. A dead process or an older release can leave them
// behind. It deletes only side logs that its previous run found too, in case another process is just recreating the main log.
func (b *Backend) removeLeft(ctx context.Context) error {
	before := b.orphansSeen
	b.orphansSeen = make(map[string]bool)
	old := 0
	for _, e := range b.catalog.orphans("") {
		b.orphansSeen[e.Incarnation] = true
		if before[e.Incarnation] {
			old++
		}
	}
	if old == 0 {
		return nil
	}
	if err := b.catalog.reader.Sync(ctx); err != nil {
		return err
	}
	var errs []error
	for _, e := range b.catalog.orphans("") {
		if before[e.Incarnation] {
			errs = append(errs, b.removeOrphan(ctx, e))
		}
	}
	return errors.Join(errs...)
}

func (b *Backend) removeOrphan(ctx context.Context, e *logEntry) error {
	if err := b.deleteTopic(ctx, e.Topic); err != nil {
		return fmt.Errorf("delete side log %q: %w", e.Name, err)
	}
	keys := [][]byte{e.key()}
	var groups []string
	for _, g := range b.catalog.groupsOf(e.Incarnation) {
		groups = append(groups, b.groupOf(g))
		keys = append(keys, g.key(), g.positionKey())
	}
	b.deleteGroups(ctx, groups)
	return b.catalog.forget(ctx, keys)
}

// deleteSidesOf explicitly deletes a group's side logs. Normally they disappear with the group, because their catalog entries refer to the
// group's ID. But a side log that was created before its group has no such reference.
func (b *Backend) deleteSidesOf(ctx context.Context, incarnation, group string) error {
	b.catalog.mu.Lock()
	sides := b.catalog.sidesOf(incarnation, group)
	b.catalog.mu.Unlock()
	for _, e := range sides {
		if err := b.deleteLog(ctx, e); err != nil {
			return err
		}
	}
	return nil
}
