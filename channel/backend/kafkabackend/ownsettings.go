package kafkabackend

import (
	"cmp"
	"context"
	"encoding/json"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/kafka/transport"
)

// A log can override the replicas and retention for itself, its partitions and its side logs. The overrides are stored in the
// catalog, so that every process creates and checks topics accordingly. They are separate from the log's entry, because older
// releases would drop unknown fields when they rewrite that entry.

const kindOwnSettings = "own settings"

// ownSettings are one log's overrides of Config. 0 means the value in Config.
type ownSettings struct {
	Replicas  int           `json:"replicas,omitempty"`
	Retention time.Duration `json:"retention,omitempty"`
}

func (e *logEntry) ownKey() []byte { return key(kindOwnSettings, []byte(e.Incarnation)) }

// applyOwn updates k.own from a catalog record that holds a log's replicas and retention. The caller must hold k.mu.
func (k *catalog) applyOwn(incarnation string, w *transport.Record) {
	var s ownSettings
	if w.Null || json.Unmarshal(w.Value, &s) != nil {
		delete(k.own, incarnation)
		return
	}
	k.own[incarnation] = s
}

// ownOf returns the settings of a log, or for a side log the settings of its main log.
func (k *catalog) ownOf(log string) ownSettings {
	k.mu.Lock()
	defer k.mu.Unlock()
	if len(k.own) == 0 {
		return ownSettings{}
	}
	e, ok := k.lookupLocked(backend.MainLog(log))
	if !ok {
		return ownSettings{}
	}
	return k.own[e.Incarnation]
}

// hasOwn reports whether a log overrides the configured replicas or retention.
func (k *catalog) hasOwn(incarnation string) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	_, has := k.own[incarnation]
	return has
}

// Adjusted reports whether the log already has the replicas and retention that l asks for. It also returns true if the log does not exist.
// It reads only the cached catalog, so it never waits for a broker.
func (b *Backend) Adjusted(l backend.Log) bool {
	_, found := b.catalog.lookup(l.Name)
	return !found || b.adjusted(l)
}

func (b *Backend) adjusted(l backend.Log) bool {
	return backend.MainLog(l.Name) != l.Name || b.catalog.ownOf(l.Name) == ownSettings{l.Replicas, l.Retention}
}

// adjust stores l's Replicas and Retention in the catalog. Every process then applies the retention to the log's topics. The
// number of replicas affects only topics that are created later.
func (b *Backend) adjust(ctx context.Context, e *logEntry, l backend.Log) error {
	if b.adjusted(l) {
		return nil
	}
	was, s := b.catalog.ownOf(l.Name), ownSettings{l.Replicas, l.Retention}
	if s == (ownSettings{}) {
		return b.catalog.write(ctx, e.ownKey(), nil)
	}
	if err := b.catalog.write(ctx, e.ownKey(), &s); err != nil {
		return err
	}
	if e.Made && s.Replicas != was.Replicas {
		b.config.Logger.Warn("kafka: topics that exist keep the replicas that they have; kafka-reassign-partitions.sh changes them",
			"log", l.Name, "topic", e.Topic, "replicas", s.Replicas)
	}
	return nil
}

// replicasOf returns the replication factor for a log's new topic, or 0 for the cluster's default.
func (b *Backend) replicasOf(log string) int {
	return cmp.Or(b.catalog.ownOf(log).Replicas, b.config.Replicas)
}

// rulesOf returns the settings that a log's topic must have. Normally the topic may keep records for longer than Config.Retention. If the
// user has set a retention for this log, the topic must have exactly that value.
func (b *Backend) rulesOf(log string) []rule {
	own := b.catalog.ownOf(log).Retention
	if own == 0 {
		return logRules(b.config.Retention)
	}
	rules := logRules(own)
	for i := range rules {
		if rules[i].name != retentionTime {
			continue
		}
		rules[i].exact = true
		if own == backend.Forever { // request unlimited retention, but accept Config.Retention if the service refuses
			rules[i].enough = atLeast(keepFor(b.config.Retention))
		}
	}
	return rules
}
