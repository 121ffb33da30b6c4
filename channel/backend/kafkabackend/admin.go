package kafkabackend

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/segmentio/kafka-go"
	"github.com/segmentio/kafka-go/protocol/deletegroups"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/kafka/transport"
)

// EnsureLog implements backend.Admin.
func (b *Backend) EnsureLog(ctx context.Context, l backend.Log) (backend.Incarnation, error) {
	what := fmt.Sprintf("make log %q", l.Name)
	if err := b.check(ctx); err != nil {
		return "", failure(what, err)
	}
	e, err := b.ensureLog(ctx, l)
	for i, groups := 0, l.Groups.All(); i < len(groups) && err == nil; i++ {
		err = b.ensureGroup(ctx, e, groups[i].Name)
	}
	if err != nil {
		return "", failure(what, err)
	}
	b.catalog.found(e)
	return backend.Incarnation(e.Incarnation), nil
}

// IsOrdered implements backend.OrderTeller.
func (b *Backend) IsOrdered(ctx context.Context, log string) (bool, error) {
	e, err := b.catalog.find(ctx, log)
	if err != nil {
		return false, failure(fmt.Sprintf("look for log %q", log), err)
	}
	return e.Ordered, nil
}

func (b *Backend) ensureLog(ctx context.Context, l backend.Log) (*logEntry, error) {
	e, err := b.catalog.find(ctx, l.Name)
	if err == nil && e.Fence != "" && e.Owner == nil {
		if err = b.lift(ctx, e); err == nil {
			e, err = b.catalog.find(ctx, l.Name)
		}
	}
	if err != nil && !errors.Is(err, backend.ErrNotFound) {
		return nil, err
	}
	if err == nil {
		if err := b.adjust(ctx, e, l); err != nil {
			return nil, err
		}
	}
	var sides []*logEntry // the old side logs to reattach, if the log must be recreated
	if err == nil && e.Made {
		// The catalog lists the log, but someone may have deleted its topic directly in Kafka. We can trust cached metadata here: a
		// publisher or reader that finds the topic missing removes it from the cache.
		if _, err := b.cluster.Leaders(ctx, e.Topic); err == nil || !errors.Is(err, backend.ErrNotFound) {
			return e, err
		}
		if !b.topicGone(ctx, e) {
			if err := b.check(ctx); err != nil {
				return nil, err
			}
			return e, nil
		}
		if _, err := b.catalog.sameLog(e); err != nil {
			return nil, err
		}
		sides = b.catalog.allSides(e.Incarnation)
		if err := b.deleteLog(ctx, e); err != nil {
			return nil, err
		}
		err = backend.ErrNotFound
	}
	if err != nil {
		if err := b.finishDeletion(ctx, l.Name); err != nil {
			return nil, err
		}
		if e, err = b.claimLog(ctx, l); err != nil {
			return nil, err
		}
		if err := b.adjust(ctx, e, l); err != nil {
			return nil, err
		}
		if err := b.adopt(ctx, e, sides); err != nil {
			return nil, err
		}
	}
	if e.Made {
		return e, nil
	}
	for _, g := range l.Groups.All() { // create the groups before the topic, so that they miss no record
		if err := b.claimGroup(ctx, e, g.Name, nil); err != nil {
			return nil, err
		}
	}
	return b.makeLog(ctx, e)
}

// claimLog adds a catalog entry for a new log and returns the entry. If another process was faster, that process's entry is returned.
func (b *Backend) claimLog(ctx context.Context, l backend.Log) (*logEntry, error) {
	of, err := b.ownerOf(l.Name)
	if err != nil {
		return nil, err
	}
	id := newID()
	ours := &logEntry{
		Name: []byte(l.Name), Incarnation: id, Topic: topicOf(b.config.TopicTemplate, l.Name, id),
		Partitions: b.config.Partitions, Ordered: l.Ordered, By: b.id, Owner: of,
		Remove: b.config.Settled != SettledKeep,
	}
	if of != nil {
		ours.Partitions = 1 // side logs get one partition, because they are numerous and small
	}
	written, err := b.catalog.claim(ctx, ours.key(), ours, func() bool {
		_, taken := b.catalog.lookup(l.Name)
		return taken
	})
	if err != nil {
		return nil, err
	}
	e, ok := b.catalog.lookup(l.Name)
	if !ok {
		return nil, b.catalog.deletedMeanwhile(l.Name)
	}
	if written && e.Incarnation != id {
		// Another entry for this log reached the catalog first. Use that entry, and remove ours.
		return e, b.catalog.write(ctx, ours.key(), nil)
	}
	return e, nil
}

// makeLog creates the Kafka topic for the catalog entry e. If another process wrote e, makeLog first gives that process time to
// create the topic.
func (b *Backend) makeLog(ctx context.Context, e *logEntry) (*logEntry, error) {
	e, err := b.awaitMaker(ctx, e)
	if err != nil {
		return nil, err
	}
	if e.Made {
		// The catalog says that another process created the topic, but our broker may not know it yet. Wait for it to appear. If it does
		// not, create it again, which is harmless.
		if !b.topicGone(ctx, e) {
			return e, b.check(ctx)
		}
		if _, err := b.catalog.sameLog(e); err != nil {
			return nil, err
		}
	}
	if err := b.makeTopic(ctx, e.Topic, e.Partitions, b.replicasOf(string(e.Name)), b.logConfig(e)); err != nil {
		return nil, err
	}
	made := *e
	made.Made, made.Birth, made.By = true, &e.birth, b.id
	_, err = b.catalog.claim(ctx, made.key(), &made, func() bool {
		now, err := b.catalog.sameLog(e)
		return err == nil && now.Made
	})
	if err != nil {
		return nil, err
	}
	return b.catalog.sameLog(e)
}

// DeleteLog implements backend.Admin.
func (b *Backend) DeleteLog(ctx context.Context, log string) error {
	what := fmt.Sprintf("delete log %q", log)
	if err := b.check(ctx); err != nil {
		return failure(what, err)
	}
	b.catalog.deleted(log)
	e, err := b.catalog.find(ctx, log)
	incarnation := ""
	if errors.Is(err, backend.ErrNotFound) {
		err = b.finishDeletion(ctx, log)
	} else if err == nil {
		incarnation = e.Incarnation
		err = b.deleteLog(ctx, e)
	}
	if err == nil {
		err = b.removeOrphans(ctx, incarnation) // deletes the log's side logs
	}
	return failure(what, err)
}

// deleteLog marks the log as deleted in the catalog, and then deletes its topic and groups.
func (b *Backend) deleteLog(ctx context.Context, e *logEntry) error {
	if err := b.catalog.write(ctx, key(kindLogDeleted, e.Name), b.markerOf(e)); err != nil {
		return err
	}
	return b.finishDeletion(ctx, string(e.Name))
}

// markerOf returns the catalog record that marks e as deleted.
func (b *Backend) markerOf(e *logEntry) *marker {
	m := &marker{Deleted: time.Now().UTC(), Topics: []string{e.Topic}, Keys: [][]byte{e.key()}}
	if b.catalog.hasOwn(e.Incarnation) {
		m.Keys = append(m.Keys, e.ownKey())
	}
	for _, g := range b.catalog.groupsOf(e.Incarnation) {
		m.Groups = append(m.Groups, b.groupOf(g))
		m.Keys = append(m.Keys, g.key(), g.positionKey())
	}
	return m
}

// finishDeletion deletes the topics and consumer groups of a log whose deletion is already recorded in the catalog. The process that
// recorded it may have died before cleaning up.
//
// It must not write a second deletion record. If the log was recreated meanwhile, that record would delete the new log.
func (b *Backend) finishDeletion(ctx context.Context, name string) error {
	m := b.catalog.deletion(name)
	if m == nil || m.finished.Load() {
		return nil
	}
	for _, t := range m.Topics {
		if err := b.deleteTopic(ctx, t); err != nil {
			return err
		}
	}
	b.deleteGroups(ctx, m.Groups)
	if err := b.catalog.forget(ctx, m.Keys); err != nil {
		return err
	}
	m.finished.Store(true)
	return nil
}

// deleteGroups deletes Kafka consumer groups. Failures are only logged, because brokers expire unused offsets by themselves.
func (b *Backend) deleteGroups(ctx context.Context, groups []string) {
	for _, g := range groups {
		at, err := b.cluster.Coordinator(ctx, g)
		if err == nil {
			err = deleteGroupAt(ctx, at, g)
		}
		if err != nil {
			b.config.Logger.Warn("kafka: positions of a deleted group remain", "group", g, "error", err)
		}
		b.cluster.ForgetCoordinator(g)
	}
}

// deleteGroupAt deletes a consumer group and its offsets on its coordinator.
func deleteGroupAt(ctx context.Context, at *transport.Broker, group string) error {
	answer, err := at.Call(ctx, &deletegroups.Request{GroupIDs: []string{group}})
	if err != nil {
		return err
	}
	d, _ := answer.(*deletegroups.Response)
	for _, r := range d.Responses {
		// Ignore GroupIdNotFound: brokers do not know a group that has never committed.
		if err := transport.ErrorOf(r.ErrorCode); err != nil && !errors.Is(err, kafka.GroupIdNotFound) {
			return err
		}
	}
	return nil
}

// EnsureGroup implements backend.Admin.
func (b *Backend) EnsureGroup(ctx context.Context, log string, g backend.Group) error {
	what := fmt.Sprintf("make group %s of log %q", g.Name, log)
	if err := b.check(ctx); err != nil {
		return failure(what, err)
	}
	l, err := b.catalog.find(ctx, log)
	if err == nil {
		err = b.ensureGroup(ctx, l, g.Name)
	}
	return failure(what, err)
}

func (b *Backend) ensureGroup(ctx context.Context, l *logEntry, name string) (err error) {
	if _, ok := b.catalog.lookupGroup(l.Incarnation, name); ok {
		return nil
	}
	if !l.Made {
		if l, err = b.makeLog(ctx, l); err != nil {
			return err
		}
	}
	// A new group normally starts at the end of the log. But a side log is created for one group, which must get all its records. For that
	// group, leave starts nil, which means the beginning.
	var starts []int64
	if l.ownGroup() != name {
		if starts, err = b.ends(ctx, l); err != nil {
			return err
		}
	}
	return b.claimGroup(ctx, l, name, starts)
}

// findGroup looks up a log and one of its consumer groups in the up-to-date catalog.
//
// It also repairs a side log whose creator died before adding the consumer group. Other processes may have published to that log since, and
// nobody could read those records without the group.
func (b *Backend) findGroup(ctx context.Context, log, name string) (*logEntry, *groupEntry, error) {
	l, g, err := b.catalog.findGroup(ctx, log, name)
	if l != nil && !l.Made && l.ownGroup() == name { // a side log counts as missing until a Publish has created its topic
		return nil, nil, b.catalog.missing(log)
	}
	if l == nil || g != nil || l.ownGroup() != name {
		return l, g, err
	}
	if err := b.claimGroup(ctx, l, name, nil); err != nil {
		return nil, nil, err
	}
	return b.catalog.findGroup(ctx, log, name)
}

// claimGroup adds a group to the catalog unless it exists. The group starts at the given offsets, or at the first record if
// starts is nil.
func (b *Backend) claimGroup(ctx context.Context, l *logEntry, name string, starts []int64) error {
	ours := &groupEntry{Incarnation: l.Incarnation, Group: name, ID: b.newGroupID(string(l.Name), name), Starts: starts, By: b.id}
	// We write only to the catalog. Kafka learns of the group at its first commit; until then, reading begins at ours.Starts.
	written, err := b.catalog.claim(ctx, ours.key(), ours, func() bool {
		_, taken := b.catalog.lookupGroup(l.Incarnation, name)
		return taken
	})
	if err != nil {
		return err
	}
	holds, ok := b.catalog.lookupGroup(l.Incarnation, name)
	if !ok {
		return b.catalog.deletedMeanwhile(string(l.Name))
	}
	if written && holds.ID != ours.ID {
		return b.catalog.write(ctx, ours.key(), nil)
	}
	return nil
}

// ends returns the offsets after the last records of a log's partitions.
func (b *Backend) ends(ctx context.Context, l *logEntry) ([]int64, error) {
	all, err := b.partitionsOf(ctx, l)
	if err != nil {
		return nil, err
	}
	return b.cluster.Offsets(ctx, transport.Latest, all...)
}

// partitionsOf returns a log's partitions. It retries for an unknown topic, because brokers may learn of a new topic late.
func (b *Backend) partitionsOf(ctx context.Context, l *logEntry) ([]transport.Partition, error) {
	leaders, err := b.cluster.Leaders(ctx, l.Topic)
	if errors.Is(err, backend.ErrNotFound) && !b.topicGone(ctx, l) {
		leaders, err = b.cluster.Leaders(ctx, l.Topic)
	}
	if err != nil {
		return nil, err
	}
	all := make([]transport.Partition, len(leaders))
	for i := range all {
		all[i] = transport.Partition{Topic: l.Topic, Index: int32(i)}
	}
	return all, nil
}

// DeleteGroup implements backend.Admin.
func (b *Backend) DeleteGroup(ctx context.Context, log, group string) error {
	what := fmt.Sprintf("delete group %s of log %q", group, log)
	if err := b.check(ctx); err != nil {
		return failure(what, err)
	}
	l, g, err := b.catalog.findGroup(ctx, log, group)
	if errors.Is(err, backend.ErrNotFound) {
		if l, err = b.catalog.find(ctx, log); errors.Is(err, backend.ErrNotFound) {
			return nil
		} else if err == nil {
			err = b.deleteSidesOf(ctx, l.Incarnation, group)
		}
		return failure(what, err)
	}
	if err == nil {
		err = b.catalog.write(ctx, key(kindGroupDeleted, []byte(g.Incarnation), []byte(g.Group)), &marker{Deleted: time.Now().UTC()})
	}
	if err != nil {
		return failure(what, err)
	}
	b.deleteGroups(ctx, []string{b.groupOf(g)})
	if err := b.catalog.forget(ctx, [][]byte{g.positionKey()}); err != nil {
		return failure(what, err)
	}
	if err := b.deleteSidesOf(ctx, l.Incarnation, group); err != nil {
		return failure(what, err)
	}
	return failure(what, b.removeOrphans(ctx, l.Incarnation))
}
