package lineage

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/claimcheck"
)

// This file lets processes agree on which version of a flow is newer. Versions have no numbers, and each process may load an edited file at
// a different time. So a process stores a timestamp for a version before any event can use it, and the latest timestamp wins.
//
// If a user reverts an edit, the old version gets a new timestamp. A restart does not renew a timestamp, because the process may have
// started from outdated files.

const (
	maxNoted           = 64 // the maximum number of versions recorded per flow
	maxConcurrentNotes = 32
	// reportedFor is how long a process reports its copy of a flow as outdated, after it sees an event from a newer version. It is longer
	// than that event's retry interval, so that the report does not flap.
	reportedFor = time.Minute
)

// Order detects events that come from a newer version of their flow than this process has. It is inactive until Edit is called.
type Order struct {
	notes atomic.Pointer[claimcheck.Checkroom]
	flows sync.Map // flowKey to *orderedFlow
}

type flowKey struct {
	namespace, name string
	filter          bool
}

func keyOf(s *flow.Subscription) flowKey {
	return flowKey{s.Namespace, cmp.Or(s.Part.Flow, s.Name), s.Part.Filter}
}

// appliedAt maps each version to when it was applied, in Unix nanoseconds. Times only increase, so concurrent writes can be merged.
type appliedAt map[flow.Steps]int64

// makeNewest gives version a timestamp later than all others, even if clocks are skewed.
func (a appliedAt) makeNewest(version flow.Steps, at time.Time) {
	newest := at.UnixNano()
	for _, other := range a {
		newest = max(newest, other+1)
	}
	a[version] = newest
}

type orderedFlow struct {
	key      flowKey
	workflow atomic.Pointer[workflowVersion]
	awaited  sync.Map // maps a flow version (flow.Steps) to the last time that an event had to wait for that version

	mu      sync.Mutex
	unnoted []edit

	// turn is a lock that guards the fields below. It is a channel so that waiting can be cancelled, as the store may take seconds.
	turn  chan struct{}
	times appliedAt
	read  time.Time // when the last read from the store began; if it failed, when it failed
	err   error     // the error of the last read
}

// edit records that this process changed a flow. It lists the flow's versions in order, ending with the current version. Loading an
// unchanged flow at startup also counts as an edit, with just one version.
type edit struct {
	versions []flow.Steps
	at       time.Time
}

type workflowVersion struct {
	definition string
	sum        flow.Steps
}

// InUse reports whether Edit was called.
func (o *Order) InUse() bool { return o.notes.Load() != nil }

func (o *Order) flow(key flowKey) *orderedFlow {
	f, known := o.flows.Load(key)
	if !known {
		f, _ = o.flows.LoadOrStore(key, &orderedFlow{key: key, turn: make(chan struct{}, 1), times: make(appliedAt)})
	}
	return f.(*orderedFlow)
}

// OfWorkflow returns the version of a workflow, which is a hash of its definition.
func (o *Order) OfWorkflow(s *flow.Subscription) flow.Steps {
	f := o.flow(keyOf(s))
	last := f.workflow.Load()
	if last == nil || last.definition != s.Workflow.Definition {
		last = &workflowVersion{s.Workflow.Definition, flow.StepsAt(s.Workflow.Definition)}
		f.workflow.Store(last)
	}
	return last.sum
}

// Own returns the current version of s's flow in v, or "".
func (o *Order) Own(v *flow.View, s *flow.Step) flow.Steps {
	if s.Workflow != nil {
		return o.OfWorkflow(s.Subscription)
	}
	if all := v.Versions(s); len(all) > 0 {
		return all[len(all)-1].Steps
	}
	return ""
}

// versionsIn returns the version history of each flow in t, oldest first.
func (o *Order) versionsIn(t *flow.Table) map[flowKey][]flow.Steps {
	all, byLog := make(map[flowKey][]flow.Steps), make(flow.Unapplied)
	byLog.Add(t)
	for _, c := range t.Channels {
		for _, s := range c.Subscriptions {
			if key := keyOf(s); s.Workflow != nil {
				all[key] = []flow.Steps{o.OfWorkflow(s)}
			} else if s.Part.Flow != "" && s.Part.Number == 0 {
				for _, v := range byLog[c.LogName()] {
					all[key] = append(all[key], v.Steps)
				}
			}
		}
	}
	return all
}

// Edit records that this process is about to switch from the former table to the next table. Call Flush to tell the other processes.
func (o *Order) Edit(notes *claimcheck.Checkroom, former, next *flow.Table) {
	first, before := o.notes.Swap(notes) == nil, o.versionsIn(former)
	for key, versions := range o.versionsIn(next) {
		switch was := before[key]; {
		case !slices.Equal(was, versions):
			last := max(0, len(was)-1)
			versions = slices.Concat(was[last:], versions[max(0, min(last, len(versions)-2)):])
		case first:
			versions = versions[len(versions)-1:]
		default:
			continue
		}
		f := o.flow(key)
		f.awaited.Clear()
		f.mu.Lock()
		f.unnoted = append(f.unnoted, edit{versions, time.Now()})
		f.mu.Unlock()
	}
}

// Flush writes pending edits to the payload store.
func (o *Order) Flush(ctx context.Context) error {
	all, ctx := errgroup.WithContext(ctx)
	all.SetLimit(maxConcurrentNotes)
	for _, f := range o.flows.Range {
		if f := f.(*orderedFlow); len(f.edits()) > 0 {
			all.Go(func() error { return f.inTurn(ctx, func() error { return f.sync(ctx, o.notes.Load()) }) })
		}
	}
	return all.Wait()
}

func (f *orderedFlow) edits() []edit {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.unnoted
}

func (f *orderedFlow) inTurn(ctx context.Context, do func() error) error {
	select {
	case f.turn <- struct{}{}:
		defer func() { <-f.turn }()
		return do()
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// sync merges the flow's stored timestamps with this process's, and writes the result back if it differs.
func (f *orderedFlow) sync(ctx context.Context, notes Notes) (err error) {
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	name, edits, noted := "order-"+f.key.hash(), f.edits(), make(appliedAt)
	f.read = time.Now()
	defer func() {
		if f.err = err; err != nil {
			f.read, err = time.Now(), fmt.Errorf("share the versions of flow %s/%s: %w", f.key.namespace, f.key.name, err)
		}
	}()
	text, err := notes.GlobalNote(ctx, name)
	if err != nil && !errors.Is(err, claimcheck.ErrNotFound) {
		return err
	}
	_ = json.Unmarshal(text, &noted) // if the text is missing or corrupt, the code below writes it again
	for version, at := range noted {
		f.times[version] = max(f.times[version], at)
	}
	for _, e := range edits {
		f.times.add(e)
	}
	if times := slices.Sorted(maps.Values(f.times)); len(times) > maxNoted {
		maps.DeleteFunc(f.times, func(_ flow.Steps, at int64) bool { return at < times[len(times)-maxNoted] })
	}
	if !maps.Equal(noted, f.times) {
		if text, err = json.Marshal(f.times); err == nil {
			err = notes.PutGlobalNote(ctx, name, text, noteTTL)
		}
		if err != nil {
			return err
		}
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.unnoted = f.unnoted[len(edits):]
	return nil
}

// add makes e's last version the newest. It does nothing if another process has already recorded the same change.
func (a appliedAt) add(e edit) {
	own, earlier := e.versions[len(e.versions)-1], e.versions[:len(e.versions)-1]
	if a[own] != 0 && !slices.ContainsFunc(earlier, func(v flow.Steps) bool { return a[v] > a[own] }) {
		return
	}
	var last int64
	for _, v := range earlier { // record the earlier versions too, because a slower process may still apply one of them
		a[v] = cmp.Or(a[v], last+1)
		last = max(last, a[v])
	}
	if len(earlier) == 0 && time.Since(e.at) > storeTimeout {
		// This is the version that the process loaded at startup, and we record it late because the store was unreachable. Other processes
		// may have edited the flow meanwhile. Use the startup time, so that their edits still count as newer.
		a[own] = e.at.UnixNano()
		return
	}
	a.makeNewest(own, e.at)
}

// Event holds the facts about an event that IsNewer needs.
type Event struct {
	// Steps is the flow's version when the event was stored. Follows is the version whose step order the event follows. They differ if,
	// say, the steps were reordered while the event was halfway through, so that it keeps the old order.
	Steps, Follows flow.Steps
	// Stored is when the event was first stored with the version in Steps, or zero if unknown. Received is when this process got
	// the event.
	Stored, Received time.Time
}

// IsNewer reports whether e has a newer version of step s's flow than v has. While the store is down, it uses cached timestamps.
func (o *Order) IsNewer(ctx context.Context, v *flow.View, s *flow.Step, e Event) bool {
	own := o.Own(v, s)
	if own == "" || cmp.Or(e.Steps, own) == own && cmp.Or(e.Follows, own) == own {
		return false
	}
	f, newer := o.flow(keyOf(s.Subscription)), true
	_ = f.inTurn(ctx, func() error { // fails only if the process is stopping
		// Refresh stale timestamps, because another process may have reverted the flow, which makes an old version the newest.
		if age := time.Since(f.read); age >= storeTimeout || f.err == nil && (age >= rereadInterval || f.read.Before(e.Received)) {
			_ = f.sync(ctx, o.notes.Load()) // on error, use the cached timestamps; a later call retries
		}
		newer = f.isNewer(own, e, s.Workflow == nil && v.Knows(s, e.Steps))
		return nil
	})
	if newer {
		f.awaited.Store(e.Steps, time.Now())
	} else {
		f.awaited.Delete(e.Steps)
	}
	return newer
}

// isNewer reports whether e comes from a newer flow version than this process's own. Pass known=true if this process has seen e's version
// before. The caller must hold the lock f.turn.
func (f *orderedFlow) isNewer(own flow.Steps, e Event, known bool) bool {
	since := f.times[own]
	for _, unnoted := range f.edits() {
		since = max(since, unnoted.at.UnixNano())
	}
	switch {
	case since == 0:
		// Our version has no timestamp to compare with. Either it is too old (see maxNoted), or the flow was deleted before the timestamp
		// was written. Assume that the event's version is newer if we have never seen it.
		return !known
	case f.times[e.Steps] > since, f.times[e.Follows] > since:
		return true
	case f.times[e.Steps] != 0, known, e.Stored.IsZero():
		return false
	case e.Stored.UnixNano() >= since:
		return true // the event was stored after we applied our version, so assume that its unknown version is newer
	}
	// The event was stored before we applied our version, so its version is older. Remember that by giving its version the lowest
	// timestamp. The event may be stored again, and its later e.Stored would otherwise make the same version look newer.
	f.times[e.Steps] = 1
	return false
}

// Release unblocks the events that wait for a newer version of step s's flow, by declaring this process's version the newest.
func (o *Order) Release(ctx context.Context, v *flow.View, s *flow.Step) error {
	f := o.flow(keyOf(s.Subscription))
	return f.inTurn(ctx, func() error {
		if err := f.sync(ctx, o.notes.Load()); err != nil {
			return err
		}
		before := maps.Clone(f.times)
		f.times.makeNewest(o.Own(v, s), time.Now())
		if err := f.sync(ctx, o.notes.Load()); err != nil {
			f.times = before
			return err
		}
		f.awaited.Clear()
		return nil
	})
}

// Awaits reports whether events in s's flow recently had to wait for the given version.
func (o *Order) Awaits(s *flow.Step, version flow.Steps) bool {
	f, known := o.flows.Load(keyOf(s.Subscription))
	if !known {
		return false
	}
	at, waited := f.(*orderedFlow).awaited.Load(version)
	return waited && time.Since(at.(time.Time)) < reportedFor
}

// Behind counts the flows in which events recently had to wait for a newer version.
func (o *Order) Behind() int {
	behind := make(map[flowKey]bool)
	for _, f := range o.flows.Range {
		f := f.(*orderedFlow)
		for _, at := range f.awaited.Range {
			if time.Since(at.(time.Time)) < reportedFor {
				behind[flowKey{namespace: f.key.namespace, name: f.key.name}] = true
			}
		}
	}
	return len(behind)
}
