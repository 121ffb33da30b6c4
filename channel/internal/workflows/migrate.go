package workflows

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/runs"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/internal/workflow"
)

type MigrateOptions struct {
	// ID selects runs like runs.RunChoice.ID. Empty selects all runs.
	ID string
	// Renames maps old task names to new ones. Either may be a task path.
	Renames map[string]string
	// DryRun reports the decisions without applying them.
	DryRun bool
	// Calling is the set of runs, by flow.Run.Entry, that are known to have a call in flight. It may be nil.
	Calling map[string]bool
}

// MigratedRun is Migrate's decision for one run. If neither Moves nor Stays is set, the run already has the newest definition.
type MigratedRun struct {
	// ID is the id of the event that started the run. Version identifies the run's old definition, and Tasks says where in that
	// definition the run is.
	ID, Version string
	Tasks       []string
	Moves       bool
	// Stays is the reason why the run cannot be migrated, or nil.
	Stays error
	// Busy means that the run is executing right now, and will migrate later. By then this report may be outdated: the run may have moved
	// on, finished, or reached a task that cannot be migrated.
	Busy bool
}

// ErrRenames reports an invalid task rename: the newest definition lacks the new name, or no run's definition has the old name.
var ErrRenames = errors.New("no run is moved")

const (
	// migratePage is how many runs are processed per batch.
	migratePage   = 4096
	wakeUpsAtOnce = 32
	// migrationKnown is the maximum time for a migration to propagate to all processes.
	migrationKnown = 10 * time.Minute
)

type migrator struct {
	MigrateOptions
	rt       *Runtime
	step     *flow.Step
	newest   *workflow.Program
	decision runs.Migration
	report   func(MigratedRun)

	hasStored bool                     // the newest definition has been written to the payload store
	seen      map[string]bool          // runs already processed, by $workflow.id
	awaited   map[*runs.Migration]bool // earlier migrations that some run has yet to apply
}

// trial is the result of migrating an in-memory copy of a run.
type trial struct {
	MigratedRun
	mailbox string            // "" if the run is not parked in a mailbox
	paths   map[string]string // see runs.Migration
	awaits  []*runs.Migration
	// hasOldName reports which keys of Renames are tasks in the run's definition. It is nil if the run is up to date.
	hasOldName map[string]bool
}

// Migrate switches the waiting runs of workflow s to its current definition, and calls report for each run. After an error, some
// runs may already be migrated; calling Migrate again handles the rest.
func (rt *Runtime) Migrate(ctx context.Context, s *flow.Step, o MigrateOptions, report func(MigratedRun)) error {
	newest, err := rt.program(s.Workflow.Definition)
	if err != nil {
		return err
	}
	if err := newest.CheckRenames(o.Renames); err != nil {
		return fmt.Errorf("%w: %w", ErrRenames, err)
	}
	if err := rt.LearnMigrations(ctx); err != nil {
		return fmt.Errorf("read earlier migrations: %w", err)
	}
	earlier, at := slices.Clone(rt.Runs.Migrations(s)), rt.nextMove(s)
	m := &migrator{
		MigrateOptions: o, rt: rt, step: s, newest: newest, report: report, seen: map[string]bool{}, awaited: map[*runs.Migration]bool{},
		decision: runs.Migration{Definition: definitionName(s, s.Workflow.Definition), Time: at, Until: at.Add(migrationLasts), Renames: o.Renames},
	}
	if err := m.checkOldNames(ctx); err != nil {
		return err
	}
	for range 2 { // scan twice, because a run may move to a log that was already scanned
		for after, more := "", true; more; more = after != "" {
			if after, err = m.page(ctx, after); err != nil {
				return err
			}
		}
	}
	if !o.DryRun && o.ID == "" {
		rt.Runs.RemoveMigrations(ctx, slices.DeleteFunc(earlier, func(e *runs.Migration) bool { return m.awaited[e] || at.Sub(e.Time) < migrationKnown }))
	}
	return nil
}

// checkOldNames catches mistyped task renames: each old name must occur in the definition of some waiting run. The check is skipped once
// all runs are migrated, so that the same command can be run twice.
func (m *migrator) checkOldNames(ctx context.Context) error {
	if len(m.Renames) == 0 {
		return nil
	}
	var mu sync.Mutex
	unknown, outdated := slices.Sorted(maps.Keys(m.Renames)), false
	_, err := m.find(ctx, "", 1, func(r *runs.StoredRun) (allKnown bool) {
		t := m.try(ctx, r)
		mu.Lock()
		defer mu.Unlock()
		unknown = slices.DeleteFunc(unknown, func(name string) bool { return t.hasOldName[name] })
		outdated = outdated || t.hasOldName != nil
		return len(unknown) == 0
	})
	if err == nil && outdated && len(unknown) > 0 {
		return fmt.Errorf("%w: no older definition of a waiting run has the task %.120q: correct that --task, or leave it out", ErrRenames, unknown[0])
	}
	return err
}

// find returns the stored runs after the cursor that are still unprocessed and satisfy the predicate, up to the given limit.
func (m *migrator) find(ctx context.Context, after string, limit int, fits func(*runs.StoredRun) bool) ([]runs.StoredRun, error) {
	return m.rt.Runs.Runs(ctx, runs.RunChoice{
		Namespace: m.step.Channel.Namespace, ID: m.ID, Events: true, Limit: limit, After: after,
		Of: func(_ *flow.Channel, s *flow.Subscription) bool { return s.UID == m.step.UID },
		Fits: func(r *runs.StoredRun) bool {
			if r.Step.UID != m.step.UID || r.Event.Type != flow.StoredRunType || r.Waits == runs.AsDeadLetter || r.Waits == runs.ForParts ||
				r.Progress != nil && r.Progress.Leg != flow.ToStep || m.seen[m.step.WorkflowID(r.Run)] || !fits(r) {
				return false
			}
			// Drop the event to free its memory. Drop the key too, or the search would use it to look up a deadline that we do not need.
			r.Event, r.Key = nil, ""
			return true
		},
	})
}

// page processes one batch of runs after the cursor. It returns the next cursor, or "" after the last batch.
func (m *migrator) page(ctx context.Context, after string) (next string, _ error) {
	var trials sync.Map // maps StoredRun.Cursor to *trial; may have entries for runs that find does not return
	found, err := m.find(ctx, after, migratePage, func(r *runs.StoredRun) bool {
		trials.Store(r.Cursor, m.try(ctx, r))
		return true
	})
	if err != nil {
		return "", err
	}
	var moving []string
	var all []*trial
	m.decision.Paths = map[string]string{}
	for i := range found {
		id := m.step.WorkflowID(found[i].Run)
		if m.seen[id] {
			continue
		}
		stored, _ := trials.Load(found[i].Cursor)
		t := stored.(*trial)
		if m.seen[id], all = true, append(all, t); t.Moves {
			moving = append(moving, id)
			maps.Copy(m.decision.Paths, t.paths)
		}
		for _, earlier := range t.awaits {
			m.awaited[earlier] = true
		}
	}
	if !m.DryRun {
		if err := m.store(ctx, moving); err != nil {
			return "", err
		}
		if err := m.wake(ctx, all); err != nil {
			return "", fmt.Errorf("some runs have moved, but were not woken to take their new definition: migrate again: %w", err)
		}
	}
	for _, t := range all {
		m.report(t.MigratedRun)
	}
	if len(found) == migratePage {
		next = found[len(found)-1].Cursor
	}
	return next, nil
}

// try applies all pending migrations and the new one to a copy of a run, just as the run will when it wakes.
func (m *migrator) try(ctx context.Context, r *runs.StoredRun) *trial {
	rt, c := m.rt, m.rt.computerOf(m.step)
	rt.moving.Lock()
	defer rt.moving.Unlock()
	t := &trial{MigratedRun: MigratedRun{ID: r.Run.ID, Tasks: r.Tasks}, mailbox: r.Key, awaits: rt.Runs.MigrationsOf(m.step, r.Run)}
	var run *workflow.Run
	if run, t.Stays = rt.restore(ctx, m.step, r.Event); t.Stays != nil {
		return t
	}
	t.awaits = slices.DeleteFunc(t.awaits, func(earlier *runs.Migration) bool { return !earlier.Time.After(run.MovedAt()) })
	for _, earlier := range t.awaits {
		switch definition, err := rt.definitionOf(ctx, m.step, earlier); {
		case errors.Is(err, event.ErrPayloadUnavailable):
			t.Stays = err
			return t
		case err == nil:
			c.compute(func() { _ = rt.move(run, definition, moveOf(earlier)) }) // the real run also skips a migration that fails
		}
	}
	former, how := run.Program(), moveOf(&m.decision)
	awake := m.Calling[r.Run.Entry] || r.Waits == runs.ForTurn || r.Waits == runs.ForRetry && time.Now().After(r.Until)
	if t.Version = former.Version(); former.Text == m.newest.Text {
		t.Busy = awake && len(t.awaits) > 0
		return t
	}
	t.hasOldName = map[string]bool{}
	for name := range m.Renames {
		t.hasOldName[name] = former.HasTask(name)
	}
	c.compute(func() { t.Stays, t.paths = run.MoveTo(m.newest, how), former.RenamedPaths(m.newest, how) })
	maps.DeleteFunc(t.paths, func(path, _ string) bool { return !slices.Contains(t.Tasks, path) })
	t.Moves = t.Stays == nil
	t.Busy = awake && t.Moves
	return t
}

func (m *migrator) store(ctx context.Context, ids []string) error {
	if len(ids) == 0 {
		return nil
	}
	if !m.hasStored {
		if err := m.rt.putDefinition(ctx, m.step); err != nil {
			return err
		}
		m.hasStored = true
	}
	if err := m.rt.Runs.PutMigration(ctx, m.step, m.decision, ids); err != nil {
		return err
	}
	m.rt.Logger.Info("runs are migrated", "workflow", m.step.FullName(), "runs", len(ids), "version", m.newest.Version())
	return nil
}

// wake wakes the waiting runs, because a run migrates only when it wakes. Left alone, a run whose old definition listens for the wrong
// events would never do so.
func (m *migrator) wake(ctx context.Context, all []*trial) error {
	sending, ctx := errgroup.WithContext(ctx)
	sending.SetLimit(wakeUpsAtOnce)
	for _, t := range all {
		if mailbox, has := join.ParseKey(t.mailbox); has && (t.Moves || len(t.awaits) > 0) {
			sending.Go(func() error { return m.rt.Mailboxes.WakeUp(ctx, m.step, mailbox, wakeUpID(&m.decision)) })
		}
	}
	return sending.Wait()
}
