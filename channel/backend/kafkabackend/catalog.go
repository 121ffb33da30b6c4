package kafkabackend

import (
	"context"
	"encoding/json"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/kafka/transport"
)

// catalog is the list of all logs and groups. It is stored in a compacted topic with one partition. Every process reads that topic, so all
// see the same changes in the same order. Here, processes A and B both try to create log X:
//
//	offset 10   A claims X   A was first, so all processes use this entry
//	offset 11   B claims X   ignored
//	offset 12   delete X     cancels both claims
//
// To create a log, a process appends an entry, called a claim. If several processes claim the same name, the claim with the lowest offset
// wins, so no compare-and-set is needed. A deletion cancels all claims before it. Groups work the same way.
//
// Two precautions keep the winner from changing. Each claim has its own key, so compaction cannot replace one claim with another. And when
// we append an updated version of a claim, its Birth field preserves the offset of the first version.
type catalog struct {
	c      *transport.Cluster
	life   context.Context // ends with the backend
	reader *transport.TopicReader
	// gone is called with the IDs of deleted groups, without k.mu held.
	gone   func(ids []string)
	writes transport.Batcher[*catalogWrite]

	truncations atomic.Int64 // how often the topic has lost its last records
	restored    int64        // value of truncations at the last successful restoreCatalog

	mu     sync.Mutex
	logs   map[string]*claims[*logEntry]              // by name
	groups map[string]map[string]*claims[*groupEntry] // keyed by the log's Incarnation (unique ID), then by group name
	sides  map[string]map[string]*logEntry            // side logs, keyed by their main log's Incarnation, then by their own
	saved  map[string][]savedPosition                 // backups of committed offsets, keyed by group ID
	own    map[string]ownSettings                     // per-log settings, keyed by incarnation
	lost   map[string]bool                            // names of logs that the broker has lost
	// truncated is set once Kafka has lost the newest records of the catalog topic. Kafka then reuses their offsets, so an update of an
	// entry may get a lower offset than the original had (logEntry.Birth). We accept such an update only while truncated is set.
	truncated bool
	makers    makers
}

// claims holds the catalog entries for one log or group name. There can be several, because processes may race to create the name.
type claims[E entry] struct {
	live    map[string]E
	deleted int64 // offset of the last deletion, or -1
	marker  *marker
}

type entry interface{ born() int64 }

func (c *claims[E]) current() (holds E, found bool) {
	for _, e := range c.live {
		if !found || e.born() < holds.born() {
			holds, found = e, true
		}
	}
	return holds, found
}

func newClaims[E entry]() *claims[E] { return &claims[E]{live: make(map[string]E), deleted: -1} }

// logEntry is a log's entry in the catalog. Entries are immutable: an update replaces them.
type logEntry struct {
	Name        []byte `json:"log"`
	Incarnation string `json:"incarnation"`
	Topic       string `json:"topic"`
	Partitions  int    `json:"partitions"`
	Ordered     bool   `json:"ordered,omitempty"`
	Made        bool   `json:"made,omitempty"` // the topic has been created
	Sealed      bool   `json:"sealed,omitempty"`
	Birth       *int64 `json:"birth,omitempty"`  // offset of the original entry, if this is an update
	By          string `json:"by,omitempty"`     // ID of the writing process
	Owner       *owner `json:"owner,omitempty"`  // set only for side logs
	Remove      bool   `json:"remove,omitempty"` // delete records that all groups have acked

	// DeleteIf blocks writes while it decides whether to delete the log. It does so by setting Sealed, and sets Fence to a random ID that
	// identifies this attempt. StaysSealed says whether Seal was called too, in which case writes must stay blocked afterwards.
	Fence       string `json:"fence,omitempty"`
	StaysSealed bool   `json:"staysSealed,omitempty"`
	// Reopened is when we last allowed writes again, after DeleteIf had blocked them but did not delete the log.
	Reopened time.Time `json:"reopened,omitzero"`

	birth  int64
	offset int64 // offset of this entry in the catalog topic
}

func (e *logEntry) born() int64 { return e.birth }

// groupEntry is a group's entry in the catalog.
type groupEntry struct {
	Incarnation string  `json:"of"`
	Group       string  `json:"group"`
	ID          string  `json:"id"`
	Starts      []int64 `json:"starts"`       // start offset per partition; partitions added later start at 0
	By          string  `json:"by,omitempty"` // ID of the writing process

	birth int64
}

func (e *groupEntry) born() int64 { return e.birth }

func (e *groupEntry) start(partition int32) int64 {
	if int(partition) < len(e.Starts) {
		return e.Starts[partition]
	}
	return 0
}

// marker is the catalog record that deletes a log or group. It lists the topics, consumer groups and catalog keys to clean up, so
// that another process can finish if the writer dies.
type marker struct {
	Deleted time.Time `json:"deleted"`
	Topics  []string  `json:"topics,omitempty"`
	Groups  []string  `json:"groups,omitempty"`
	Keys    [][]byte  `json:"keys,omitempty"` // catalog keys to remove

	finished atomic.Bool // this process knows that nothing is left to delete
}

// key makes the key of a record in the catalog.
func key(kind string, parts ...[]byte) []byte {
	b, _ := json.Marshal(struct {
		Kind  string   `json:"kind"`
		Parts [][]byte `json:"parts"`
	}{kind, parts})
	return b
}

const (
	kindLog          = "log"
	kindLogDeleted   = "log deleted"
	kindGroup        = "group"
	kindGroupDeleted = "group deleted"
)

func (e *logEntry) key() []byte { return key(kindLog, e.Name, []byte(e.Incarnation)) }
func (e *groupEntry) key() []byte {
	return key(kindGroup, []byte(e.Incarnation), []byte(e.Group), []byte(e.ID))
}

func newCatalog(life context.Context, c *transport.Cluster, g *transport.Goroutines) *catalog {
	k := &catalog{
		c: c, life: life, logs: make(map[string]*claims[*logEntry]), groups: make(map[string]map[string]*claims[*groupEntry]),
		sides: make(map[string]map[string]*logEntry), saved: make(map[string][]savedPosition),
		own: make(map[string]ownSettings), lost: make(map[string]bool), gone: func([]string) {},
	}
	k.writes = transport.Batcher[*catalogWrite]{Lanes: 1, Most: maxBatchChanges, Goroutines: g, Run: k.put}
	return k
}

// apply processes one record. The TopicReader calls it, in order.
func (k *catalog) apply(offset int64, w *transport.Record) {
	var id struct {
		Kind  string   `json:"kind"`
		Parts [][]byte `json:"parts"`
	}
	if json.Unmarshal(w.Key, &id) != nil {
		return
	}
	before := k.alive(id.Kind, id.Parts)
	k.mu.Lock()
	switch id.Kind {
	case kindLog:
		if len(id.Parts) == 2 {
			k.applyLog(offset, string(id.Parts[0]), string(id.Parts[1]), w)
			k.makers.note(string(id.Parts[0]))
		}
	case kindLogDeleted:
		if len(id.Parts) == 1 {
			for _, e := range applyDeletion(k.log(string(id.Parts[0])), offset, w) {
				k.noteSide(e, false)
			}
			k.makers.note(string(id.Parts[0]))
		}
	case kindGroup:
		if len(id.Parts) == 3 {
			k.applyGroup(offset, string(id.Parts[0]), string(id.Parts[1]), string(id.Parts[2]), w)
		}
	case kindPosition:
		if len(id.Parts) == 3 {
			k.applyPosition(string(id.Parts[0]), string(id.Parts[1]), string(id.Parts[2]), w)
		}
	case kindOwnSettings:
		if len(id.Parts) == 1 {
			k.applyOwn(string(id.Parts[0]), w)
		}
	case kindGroupDeleted:
		if len(id.Parts) == 2 {
			applyDeletion(k.group(string(id.Parts[0]), string(id.Parts[1])), offset, w)
		}
	}
	k.mu.Unlock()
	var gone []string
	after := k.alive(id.Kind, id.Parts)
	for id := range before {
		if !after[id] {
			gone = append(gone, id)
		}
	}
	if len(gone) > 0 {
		k.mu.Lock()
		for _, id := range gone {
			delete(k.saved, id)
		}
		k.mu.Unlock()
		k.gone(gone)
	}
}

// alive returns the IDs of the existing consumer groups that a catalog record with the given key could delete. It is called before and
// after the record is applied. A group that is missing the second time was deleted.
func (k *catalog) alive(kind string, parts [][]byte) map[string]bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	ids := make(map[string]bool)
	if len(parts) == 0 {
		return ids
	}
	switch kind {
	case kindLog, kindLogDeleted:
		if e, ok := k.lookupLocked(string(parts[0])); ok {
			k.groupIDs(ids, e)
			for _, side := range k.sidesOf(e.Incarnation, "") {
				k.groupIDs(ids, side)
			}
		}
	case kindGroup, kindGroupDeleted:
		if len(parts) > 1 {
			if c := k.groups[string(parts[0])][string(parts[1])]; c != nil {
				if e, ok := c.current(); ok {
					ids[e.ID] = true
				}
			}
			for _, side := range k.sidesOf(string(parts[0]), string(parts[1])) {
				k.groupIDs(ids, side)
			}
		}
	}
	return ids
}

// groupIDs adds the IDs of a log's groups to ids.
func (k *catalog) groupIDs(ids map[string]bool, of *logEntry) {
	for _, g := range k.groups[of.Incarnation] {
		if e, ok := g.current(); ok {
			ids[e.ID] = true
		}
	}
}

func (k *catalog) log(name string) *claims[*logEntry] {
	c := k.logs[name]
	if c == nil {
		c = newClaims[*logEntry]()
		k.logs[name] = c
	}
	return c
}

func (k *catalog) group(incarnation, name string) *claims[*groupEntry] {
	of := k.groups[incarnation]
	if of == nil {
		of = make(map[string]*claims[*groupEntry])
		k.groups[incarnation] = of
	}
	c := of[name]
	if c == nil {
		c = newClaims[*groupEntry]()
		of[name] = c
	}
	return c
}

func (k *catalog) applyLog(offset int64, name, incarnation string, w *transport.Record) {
	c := k.log(name)
	var e logEntry
	if w.Null || json.Unmarshal(w.Value, &e) != nil {
		k.noteSide(c.live[incarnation], false)
		delete(c.live, incarnation)
		delete(k.groups, incarnation)
		k.tidy(name)
		return
	}
	if e.birth, e.offset = offset, offset; e.Birth != nil {
		e.birth = *e.Birth
	}
	if e.birth > offset {
		if !k.truncated {
			return // ignore the record: it updates an entry of an earlier catalog topic, which was lost
		}
		e.birth = offset
	}
	k.makers.markAlive(e.By)
	if e.birth > c.deleted {
		k.noteSide(c.live[incarnation], false)
		c.live[incarnation] = &e
		k.noteSide(&e, true)
	}
}

func (k *catalog) applyGroup(offset int64, incarnation, name, id string, w *transport.Record) {
	c := k.group(incarnation, name)
	var e groupEntry
	if w.Null || json.Unmarshal(w.Value, &e) != nil {
		delete(c.live, id)
		if len(c.live) == 0 && c.deleted < 0 {
			delete(k.groups[incarnation], name)
		}
		return
	}
	k.makers.markAlive(e.By)
	if e.birth = offset; e.birth > c.deleted {
		c.live[id] = &e
	}
}

// applyDeletion applies the deletion of a log or group. It removes from c all entries that are older than the deletion, and returns them.
func applyDeletion[E entry](c *claims[E], offset int64, w *transport.Record) (ended []E) {
	if w.Null {
		c.marker = nil
		return nil
	}
	m := &marker{}
	_ = json.Unmarshal(w.Value, m)
	c.deleted, c.marker = offset, m
	for id, e := range c.live {
		if e.born() < offset {
			delete(c.live, id)
			ended = append(ended, e)
		}
	}
	return ended
}

// tidy removes a log's name from k.logs if the catalog holds neither an entry nor a deletion record for that name.
func (k *catalog) tidy(name string) {
	if c := k.logs[name]; c != nil && len(c.live) == 0 && c.deleted < 0 {
		delete(k.logs, name)
	}
}

// lookup finds a log in the local copy of the catalog, which may be stale.
func (k *catalog) lookup(name string) (*logEntry, bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.lookupLocked(name)
}

// sameLog returns the latest catalog entry of the log that e describes. It fails if that log was deleted, even if it was then recreated.
func (k *catalog) sameLog(e *logEntry) (*logEntry, error) {
	now, ok := k.lookup(string(e.Name))
	if !ok || now.Incarnation != e.Incarnation {
		return nil, k.deletedMeanwhile(string(e.Name))
	}
	return now, nil
}

// lookupLocked is like lookup, but the caller must hold k.mu.
func (k *catalog) lookupLocked(name string) (*logEntry, bool) {
	c := k.logs[name]
	if c == nil {
		return nil, false
	}
	if e, ok := c.current(); !ok || k.owned(e) {
		return e, ok
	}
	return k.lookupSide(c)
}

// open returns a log and whether it accepts records, according to the local copy of the catalog.
func (k *catalog) open(name string) (*logEntry, bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	e, ok := k.lookupLocked(name)
	return e, ok && e.Made && !e.Sealed && !k.isFenced(e) && !k.lost[name]
}

// find catches up with the catalog topic, and then looks up a log.
func (k *catalog) find(ctx context.Context, name string) (*logEntry, error) {
	if err := k.reader.Sync(ctx); err != nil {
		return nil, err
	}
	if e, ok := k.lookup(name); ok {
		return e, nil
	}
	return nil, k.missing(name)
}

// findGroup is like find, and also looks up a group. If only the group is missing, it returns the log along with the error.
func (k *catalog) findGroup(ctx context.Context, log, name string) (*logEntry, *groupEntry, error) {
	e, err := k.find(ctx, log)
	if err != nil {
		return nil, nil, err
	}
	if g, ok := k.lookupGroup(e.Incarnation, name); ok {
		return e, g, nil
	}
	return e, nil, fmt.Errorf("group %q of log %q: %w", name, log, backend.ErrNotFound)
}

func (k *catalog) lookupGroup(incarnation, name string) (*groupEntry, bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if c := k.groups[incarnation][name]; c != nil {
		return c.current()
	}
	return nil, false
}

// groupsOf returns all the groups of a log.
func (k *catalog) groupsOf(incarnation string) (all []*groupEntry) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, c := range k.groups[incarnation] {
		if e, ok := c.current(); ok {
			all = append(all, e)
		}
	}
	return all
}

// made returns the logs whose topic exists.
func (k *catalog) made() (all []*logEntry) {
	k.mu.Lock()
	defer k.mu.Unlock()
	for name := range k.logs {
		if e, ok := k.lookupLocked(name); ok && e.Made {
			all = append(all, e)
		}
	}
	return all
}

// deletion returns the catalog record that last deleted the named log, or nil.
func (k *catalog) deletion(name string) *marker {
	k.mu.Lock()
	defer k.mu.Unlock()
	if c := k.logs[name]; c != nil {
		return c.marker
	}
	return nil
}
