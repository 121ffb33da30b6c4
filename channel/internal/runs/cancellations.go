package runs

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/internal/base/panics"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// Cancellations are stored as notices in the payload store, where they survive flow edits and backend moves. Each process caches
// all of them in memory.
const (
	// CancellationsPoll is how often WatchCancellations polls for cancellations made by other processes.
	CancellationsPoll = 2 * time.Second
	// MaxCancellations limits the cancellations that are remembered for one namespace.
	MaxCancellations = 10_000
	// sharedCancellations limits the cancellations of all namespaces together. budget.Usage divides it among them.
	sharedCancellations = 5 * MaxCancellations
	// KeepCancellations is the minimum time that a cancellation is kept. It is kept longer while its run still has a record.
	KeepCancellations = 30 * 24 * time.Hour

	// firstReadWait is the period after startup in which all tasks wait for the list of cancelled runs to load. If loading takes longer,
	// only namespaces known to have cancellations keep waiting: see flags.go.
	firstReadWait = time.Second
	readTimeout   = 5 * time.Minute
	pruneInterval = time.Hour
)

// Cancellation records that a run was cancelled. Its JSON is a stored format.
type Cancellation struct {
	// Namespace restricts the cancellation to one namespace and the flows called from it. "" means all namespaces.
	Namespace string `json:"namespace,omitempty"`
	// Entry, Source and ID identify the run. Long values are truncated.
	Entry  string    `json:"entry"`
	Source string    `json:"source"`
	ID     string    `json:"id"`
	Time   time.Time `json:"time"`
	// Channel, Subscription and Step say where the run was stored. For a run stored at a Trigger, Broker names the Broker's channel.
	Broker       string `json:"broker,omitempty"`
	Channel      string `json:"channel,omitempty"`
	Subscription string `json:"subscription,omitempty"`
	Step         string `json:"step,omitempty"`
	// WorkflowID is the run's $workflow.id, if the step is a workflow.
	WorkflowID string `json:"workflowId,omitempty"`
	// Tasks holds the first workflow task at which the run was waiting, if any.
	Tasks []string `json:"tasks,omitempty"`
	// Waits lists the joins in which the run was waiting. The process that leads each join removes the run from it.
	Waits []CancelledWait `json:"waits,omitempty"`
}

// CancelledWait identifies a wait by the UID of the subscription that hosts the join, and by the join key.
type CancelledWait struct {
	Host string `json:"host"`
	Key  string `json:"key"`
}

func noticeName(namespace, entry string) string {
	return "cancelled-" + join.KeyOf(namespace, entry).String()
}

func (c *Cancellation) name() string { return noticeName(c.Namespace, c.Entry) }

// holdsFor reports whether the cancellation applies to an event at step s. An operator of one namespace must not stop flows in another, so
// c covers only c.Namespace and the flows called from there. An empty c.Namespace covers everything.
func (c *Cancellation) holdsFor(s *flow.Step, run flow.Context) bool {
	for namespace := s.Channel.Namespace; c.Namespace != "" && c.Namespace != namespace; {
		if run.Returns == "" {
			return false
		}
		var outer flow.Return
		outer, run.Returns = run.Returns.Pop()
		namespace = outer.Namespace
	}
	return true
}

// cancellations is this process's cache of all cancellations.
type cancellations struct {
	// now is the current snapshot. It is nil if there are no cancellations, so that the usual check is a single atomic load.
	now atomic.Pointer[snapshot]

	began   time.Time
	read    chan struct{} // closed after the first successful load
	opening sync.Once

	mu      sync.Mutex // serializes updates of the snapshot
	reading sync.Mutex // held while the store is read; guards version
	version string
}

// snapshot is an immutable set of cancellations.
type snapshot struct {
	byName  map[string]*Cancellation
	byEntry map[string][]*Cancellation
	waits   map[string]bool // the set of cancelled join keys
}

// of returns the cancellation that applies at step s to the run with the given entry ID and Context, or nil.
func (m *cancellations) of(entry string, s *flow.Step, run flow.Context) *Cancellation {
	if set := m.now.Load(); set != nil {
		for _, c := range set.byEntry[entry] {
			if c.holdsFor(s, run) {
				return c
			}
		}
	}
	return nil
}

// CancelledWaits returns the keys under which cancelled runs were waiting in joins. The caller must not modify the result.
func (reg *Registry) CancelledWaits() map[string]bool {
	if set := reg.known.now.Load(); set != nil {
		return set.waits
	}
	return nil
}

func (m *cancellations) byName() map[string]*Cancellation {
	if set := m.now.Load(); set != nil {
		return set.byName
	}
	return nil
}

// change calls edit on a copy of the cancellations, keyed by name, and publishes the result as the new snapshot.
func (m *cancellations) change(edit func(map[string]*Cancellation)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	set := &snapshot{byName: make(map[string]*Cancellation), byEntry: make(map[string][]*Cancellation), waits: make(map[string]bool)}
	maps.Copy(set.byName, m.byName())
	edit(set.byName)
	for _, c := range set.byName {
		set.byEntry[c.Entry] = append(set.byEntry[c.Entry], c)
		for _, w := range c.Waits {
			set.waits[w.Key] = true
		}
	}
	if len(set.byName) == 0 && m.isRead() { // nil tells Check that nothing is cancelled, which is only known after the first load
		set = nil
	}
	m.now.Store(set)
}

func (m *cancellations) isRead() bool {
	select {
	case <-m.read:
		return true
	default:
		return false
	}
}

// open unblocks the tasks that wait for the first load.
func (m *cancellations) open() {
	m.opening.Do(func() {
		close(m.read)
		m.change(func(map[string]*Cancellation) {})
	})
}

// Load reads the cancellations for the first time. It retries until that succeeds or ctx ends.
func (cn *Canceller) Load(ctx context.Context) {
	for pauses := 1; cn.Claims != nil && cn.readCancellations(ctx) != nil; pauses++ {
		if !sleep.For(ctx, engine.StuckPause(pauses, CancellationsPoll)) {
			return
		}
	}
	cn.known.open()
}

// readCancellations loads the cancellations and migrations that other processes have stored.
func (cn *Canceller) readCancellations(ctx context.Context) (err error) {
	defer panics.AsError(&err)
	m, store := &cn.known, cn.Claims.Room()
	m.reading.Lock()
	defer m.reading.Unlock()
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	version, away := store.NoticesVersion(ctx)
	if version == m.version {
		return away
	}
	known, unlisted := m.byName(), cn.migrations.all()
	texts, err := store.Notices(ctx, func(name string) bool {
		defer delete(unlisted, name)
		return known[name] != nil || unlisted[name] != nil
	})
	if err == nil {
		m.version = version
	} else {
		clear(unlisted)
	}
	cn.migrations.change(texts, slices.Collect(maps.Values(unlisted))...)
	return errors.Join(away, err, cn.learn(ctx, texts))
}

// learn decodes and caches cancellations that were read from the payload store. It also removes the cancelled runs from the joins that this
// process leads.
func (cn *Canceller) learn(ctx context.Context, notices map[string][]byte) (err error) {
	found := make(map[string]*Cancellation)
	for name, text := range notices {
		if c := new(Cancellation); json.Unmarshal(text, c) == nil && c.name() == name {
			found[name] = c
		}
	}
	cn.known.change(func(all map[string]*Cancellation) { maps.Copy(all, found) })
	if len(found) > 0 {
		cn.HurryOrders()
	}
	for _, c := range found {
		err = errors.Join(err, cn.endWaits(ctx, c.Waits))
	}
	return err
}

// LearnCancellation immediately loads a cancellation made by another process. It returns ErrNoRun if there is none.
func (cn *Canceller) LearnCancellation(ctx context.Context, namespace, entry string) error {
	if cn.Claims == nil {
		return ErrNoRun
	}
	name := noticeName(namespace, entry)
	text, err := cn.Claims.Room().Notice(ctx, name)
	switch {
	case err == nil:
		err = cn.learn(ctx, map[string][]byte{name: text})
	case errors.Is(err, claimcheck.ErrNotFound): // read all cancellations: this one may be stored under another namespace, or under none
		err = cn.readCancellations(ctx)
	}
	if err != nil {
		return fmt.Errorf("read the cancellation: %w", err)
	}
	if set := cn.known.now.Load(); set == nil || set.byEntry[entry] == nil {
		return ErrNoRun
	}
	return nil
}

// Cancellations returns the cancellations that this process knows, the oldest first.
func (reg *Registry) Cancellations() (all []Cancellation) {
	for _, c := range reg.known.byName() {
		all = append(all, *c)
	}
	slices.SortFunc(all, func(a, b Cancellation) int { return a.Time.Compare(b.Time) })
	return all
}

// WatchCancellations polls for other processes' cancellations and migrations, and prunes old ones, until ctx ends.
func (cn *Canceller) WatchCancellations(ctx context.Context) {
	if cn.Claims == nil {
		return
	}
	var unused map[string]bool
	var flagged time.Time
	for pruned, failed := time.Now(), false; sleep.For(ctx, CancellationsPoll); {
		err := cn.readCancellations(ctx)
		if err != nil && !failed && ctx.Err() == nil {
			cn.Logger.Warn("cannot read from the payload store which runs are cancelled; trying again", "error", err)
		}
		if failed = err != nil; time.Since(pruned) >= pruneInterval {
			unused, pruned = cn.prune(ctx, unused), time.Now()
			cn.pruneMigrations(ctx)
			cn.keepFlags(ctx, !failed)
		} else if time.Since(flagged) >= flagsInterval {
			cn.keepFlags(ctx, false)
			flagged = time.Now()
		}
	}
}

// prune deletes old cancellations whose runs have no records left. A search can miss a record that is moving between logs, so a run must
// be missing in two calls in a row. Pass each call's result, the missing runs, to the next call.
func (reg *Registry) prune(ctx context.Context, before map[string]bool) (unused map[string]bool) {
	unused = make(map[string]bool)
	for _, c := range reg.known.byName() {
		if time.Since(c.Time) > KeepCancellations {
			unused[c.Entry] = true
		}
	}
	if len(unused) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	stored, err := (&runSearch{reg: reg, RunChoice: RunChoice{entries: unused}}).find(ctx)
	if err != nil {
		return nil // keep all cancellations until the next prune
	}
	for i := range stored {
		delete(unused, stored[i].Run.Entry)
	}
	var removed []string
	for name, c := range reg.known.byName() {
		if unused[c.Entry] && before[c.Entry] && reg.Claims.Room().RemoveNotice(ctx, name) == nil {
			removed = append(removed, name)
		}
	}
	reg.known.change(func(all map[string]*Cancellation) {
		for _, name := range removed {
			delete(all, name)
		}
	})
	return unused
}
