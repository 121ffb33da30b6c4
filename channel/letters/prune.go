package letters

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/records"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
)

// found takes the names of all side logs, and starts deleting retained events that exceed the age or size limit.
func (k *retained) found(names []string) {
	all := make(map[sidelog.Group][]part)
	for _, name := range names {
		log, uid, purpose, _ := backend.ParseSideLog(name)
		if p, is := parsePart(purpose); is {
			all[sidelog.Group{Log: log, UID: uid}] = append(all[sidelog.Group{Log: log, UID: uid}], p)
		}
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if len(all) == 0 || k.looking || time.Since(k.checked) < pruneInterval && !k.tight(all) {
		return
	}
	k.looking, k.checked = true, time.Now()
	k.store.Running.Go(func() { // cannot race with Running.Wait: the calling goroutine is in the same WaitGroup
		for g, parts := range all {
			if err := k.prune(k.store.Fetching, g, parts); err != nil && k.store.Fetching.Err() == nil {
				k.store.Logger.Warn("cannot remove what was delivered and is too old or too much; trying again later",
					"log", g.Log, "subscription", g.UID, "error", err)
			}
		}
		k.mu.Lock()
		defer k.mu.Unlock()
		k.looking = false
	})
}

// tight reports whether new events are being refused for lack of space. Retained events must then be deleted to make space.
func (k *retained) tight(all map[sidelog.Group][]part) bool {
	for g := range all {
		if k.full(g.Log) != nil {
			return true
		}
	}
	return false
}

// full returns an error if a channel cannot retain more events. It ignores the namespace's log quota, which does not apply to
// retained events.
func (k *retained) full(log string) error {
	var quota *backend.QuotaError
	if err := k.store.Backend.Room(log); err != nil && !errors.As(err, &quota) {
		return err
	}
	namespace, _, _ := strings.Cut(log, "/")
	return k.store.Codec.Claims.Admit(namespace, 0)
}

// prune removes the oldest side logs of a group until the rest is within the limits.
func (k *retained) prune(ctx context.Context, g sidelog.Group, parts []part) error {
	keep, known := k.keeps(g.Log)
	if !known {
		return nil // skip an unknown channel: it is either not loaded yet, or deleted along with its side logs
	}
	slices.SortFunc(parts, part.compare)
	full := k.full(g.Log) != nil
	sizes, all, err := k.sizes(ctx, g, parts)
	if err != nil {
		return err
	}
	for i, p := range parts {
		last := i == len(parts)-1
		if time.Since(p.end()) <= keep && !full && (last || p.from > 0 || all <= k.bytes.Load()) {
			continue
		}
		if err := k.remove(ctx, g, p); err != nil {
			return err
		}
		// A full store justifies deleting only one log per call, since that may free enough space.
		all, full = all-sizes[i], false
	}
	return nil
}

// sizes estimates the bytes in each side log, and their sum. The estimates are 0 if this process has stored none of the events.
func (k *retained) sizes(ctx context.Context, g sidelog.Group, parts []part) (sizes []int64, all int64, _ error) {
	sizes = make([]int64, len(parts))
	for i, p := range parts {
		k.mu.Lock()
		l := k.log(g.UID, p.large)
		mean := l.all / max(1, l.records)
		k.mu.Unlock()
		// Skip the log if we know no average record size. Also skip a log inherited from a removed step (p.from > 0), because it was filled
		// under that step's size limit.
		if mean == 0 || p.from > 0 {
			continue
		}
		lag, err := k.store.Backend.Lag(ctx, backend.SideLog(g.Log, g.UID, p.purpose()), g.UID)
		if err := backend.IgnoreNotFound(err); err != nil {
			return nil, 0, err
		}
		sizes[i] = lag.Records * mean
		all += sizes[i]
	}
	return sizes, all, nil
}

// keeps returns how long a channel's delivered events are kept, and whether the channel exists.
func (k *retained) keeps(log string) (time.Duration, bool) {
	v := k.store.Tables.Hold()
	defer v.Release()
	c := v.ByLog(log)
	if c == nil {
		return 0, false
	}
	return cmp.Or(max(0, c.Retain), unretained), true
}

// DeleteDelivered deletes a side log of delivered events, along with any of its payloads that nothing else refers to.
func (st *Store) DeleteDelivered(ctx context.Context, name string) error {
	log, uid, purpose, _ := backend.ParseSideLog(name)
	p, known := parsePart(purpose)
	if !known {
		return st.Backend.DeleteLog(ctx, name) // a newer release wrote this log, so leave its payloads to the sweeper
	}
	return st.retained.remove(ctx, sidelog.Group{Log: log, UID: uid}, p)
}

func (k *retained) remove(ctx context.Context, g sidelog.Group, p part) error {
	name := backend.SideLog(g.Log, g.UID, p.purpose())
	if p.large && k.store.Codec.Claims != nil {
		if err := k.discard(ctx, g, name); err != nil {
			return err
		}
	}
	if err := k.store.Backend.DeleteLog(ctx, name); err != nil {
		return err
	}
	k.forget(g.UID, p)
	return nil
}

// discard deletes the payloads that only this side log refers to.
func (k *retained) discard(ctx context.Context, g sidelog.Group, name string) error {
	for rec, err := range records.All(ctx, k.store.Backend, name, backend.Position{}) {
		if err != nil {
			return err
		}
		if flow.HeaderValue(&rec.Record, ownHeader) == "" {
			continue
		}
		if e, err := k.store.Codec.Decode(&rec.Record, g.Log); err == nil {
			k.store.Codec.Claims.Delete(ctx, e.Payload)
		}
	}
	return nil
}
