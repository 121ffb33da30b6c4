package recording

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/internal/history"
)

// Entries are batched: all entries queued during one write go into the next record.
const (
	// recordBytes is the size at which a record is considered full.
	recordBytes = 256 << 10
	// maxQueued bounds the memory of entries that wait for a slow backend.
	maxQueued = 32 << 20
)

var errBackendSlow = errors.New("the backend is too slow")

// unwritten holds the entries queued for an outbox. It is guarded by the outbox's mutex.
type unwritten struct {
	bundles []*bundle
	writing bool
	// definitions holds the digests of the flow definitions written since definitionsSince.
	definitions      map[string]bool
	definitionsSince time.Time
}

// bundle collects the entries that will be written as one record.
type bundle struct {
	flow *recordedFlow
	coder
	entries int64
	since   time.Time
	stored  chan struct{}
}

// queue schedules e for writing. If it returns a non-nil channel, the entry's task should wait until that channel is closed.
func (recorder *Recorder) queue(f *recordedFlow, e *history.Entry, definition string) <-chan struct{} {
	if !recorder.queued.Admits(f.namespace, maxQueued) {
		recorder.lose(f, 1, e.Began, errBackendSlow)
		return nil
	}
	o := recorder.outbox(f.backlog)
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.definitions == nil || e.Ended.Sub(o.definitionsSince) > definitionInterval {
		o.definitions, o.definitionsSince = map[string]bool{}, e.Ended
	}
	if definition != "" && !o.definitions[e.Definition] {
		o.definitions[e.Definition] = true
		o.add(f, func(c *coder) {
			c.putDefinition(&history.Definition{Flow: f.name, Digest: e.Definition, Text: definition})
		})
	}
	b := o.add(f, func(c *coder) { c.putEntry(e) })
	if b.entries++; !o.writing {
		o.writing = true
		recorder.spawn("writer of history", o.writeAll)
	}
	if o.refused.Load() {
		return nil
	}
	return b.stored
}

// definitionInterval is how often a flow definition that is in use is written to history again. The interval is much shorter than
// history.DefinitionGrace requires, so that a replacement database gets the definition soon.
const definitionInterval = time.Minute

// add encodes an item into the current bundle, or into a new one if that is full. The caller must hold o.mu.
func (o *outbox) add(f *recordedFlow, put func(*coder)) *bundle {
	if n := len(o.bundles); n == 0 || len(o.bundles[n-1].data) >= min(recordBytes, o.recorder.Backend.Limits().MaxRecordBytes/4) {
		o.bundles = append(o.bundles, &bundle{flow: f, coder: coder{data: make([]byte, 0, 2<<10)}, since: time.Now(), stored: make(chan struct{})})
	}
	b := o.bundles[len(o.bundles)-1]
	before := len(b.data)
	put(&b.coder)
	o.recorder.queued.Add(o.namespace, int64(len(b.data)-before))
	return b
}

func (o *outbox) writeAll(ctx context.Context) {
	for b := o.next(); b != nil; b = o.next() {
		if err := o.write(ctx, b); err != nil {
			o.recorder.lose(b.flow, b.entries, b.since, err)
			o.mu.Lock()
			o.definitions = nil
			o.mu.Unlock()
		}
	}
}

// next dequeues the oldest bundle. If there is none, it returns nil and the writer goroutine must exit.
func (o *outbox) next() (b *bundle) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.writing = len(o.bundles) > 0; o.writing {
		b, o.bundles[0] = o.bundles[0], nil
		o.bundles = o.bundles[1:]
	}
	return b
}

// write stores b in the backend. If that fails, write unblocks the waiting tasks and stores b directly in the database.
func (o *outbox) write(ctx context.Context, b *bundle) error {
	defer o.recorder.queued.Add(o.namespace, -int64(len(b.data)))
	defer o.release(b)
	err := o.admit()
	if err == nil {
		err = o.publish(ctx, b.flow.first, &backend.Record{Data: b.data})
	}
	if err == nil || errors.Is(err, errBacklogFull) {
		return err
	}
	o.refused.Store(true)
	o.release(b)
	var batch history.Batch
	if decode(b.data, o.namespace, &batch) == nil && o.recorder.writeBatch(ctx, o.namespace, &batch) == nil {
		return nil
	}
	return err
}

// release unblocks the tasks that wait for b to be written. If the write failed, it also unblocks the tasks that wait for later bundles, so
// that a failing history log does not hold up deliveries.
func (o *outbox) release(b *bundle) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if b.release(); o.refused.Load() {
		for _, later := range o.bundles {
			later.release()
		}
	}
}

func (b *bundle) release() {
	if b.stored != nil {
		close(b.stored)
		b.stored = nil
	}
}

// gaps tracks, for each flow, the current period in which history entries are being lost.
type gaps struct {
	mu   sync.Mutex
	open map[flowName]*gap
}

type gap struct {
	history.Gap
	flow    *recordedFlow
	written int64 // the value of Entries when the gap was last written
}

// lose counts entries that will never be in history.
func (recorder *Recorder) lose(f *recordedFlow, entries int64, since time.Time, why error) {
	recorder.entries.lost.Add(uint64(entries))
	recorder.gaps.mu.Lock()
	defer recorder.gaps.mu.Unlock()
	g := recorder.gaps.open[f.flowName]
	if g == nil {
		recorder.Logger.Warn("history has a gap from now on; the runs go on", "flow", f.namespace+"/"+f.name, "error", why)
		g = &gap{flow: f, Gap: history.Gap{Namespace: f.namespace, Flow: f.name, From: since, Reason: "neither the backend nor the database took them"}}
		if errors.Is(why, errBacklogFull) {
			g.Reason = "the database was away or slow, and the backlog was full"
		} else if errors.Is(why, errRemoved) {
			g.Reason = why.Error()
		}
		if recorder.gaps.open == nil {
			recorder.gaps.open = map[flowName]*gap{}
		}
		recorder.gaps.open[f.flowName] = g
	}
	g.Entries, g.Until = g.Entries+entries, time.Now()
}

// writeGaps records the periods in which history entries were lost (gaps). A gap with no new losses since the last call is over, and is no
// longer tracked. Gaps are written even if the backlog is full, so that the loss is still known after a restart.
func (recorder *Recorder) writeGaps(ctx context.Context) {
	grown := map[*gap]history.Gap{}
	recorder.gaps.mu.Lock()
	for name, g := range recorder.gaps.open {
		if g.Entries == g.written {
			delete(recorder.gaps.open, name)
		} else {
			grown[g] = g.Gap
		}
	}
	recorder.gaps.mu.Unlock()
	for g, now := range grown {
		var c coder
		c.putGap(&now)
		if g.flow.first != nil && recorder.outbox(g.flow.backlog).publish(ctx, g.flow.first, &backend.Record{Data: c.data}) == nil ||
			recorder.writeBatch(ctx, now.Namespace, &history.Batch{Gaps: []history.Gap{now}}) == nil {
			recorder.gaps.mu.Lock()
			g.written = now.Entries
			recorder.gaps.mu.Unlock()
		}
	}
}
