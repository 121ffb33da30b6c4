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

// MigrateOptions are those of Migrate.
type MigrateOptions struct {
	// ID chooses runs as in a RunChoice; "": all.
	ID string
	// Renames have the new names of tasks, by their former names. Either may be a path.
	Renames map[string]string
	// DryRun changes nothing.
	DryRun bool
	// Calling has the entries of the runs that are known to make a call now; may be nil.
	Calling map[string]bool
}

// MigratedRun is what Migrate has decided for one run. Unless it Moves or Stays it has the newest definition already.
type MigratedRun struct {
	// ID is the sender's. Version is that of its former definition, and Tasks are the paths at which it stood there.
	ID, Version string
	Tasks       []string
	Moves       bool
	// Stays says why the run does not fit into the newest definition.
	Stays error
	// Busy: the run has yet to take the newest definition, and its wait is over. It may have gone on from Tasks, and may end, or
	// reach a task that does not fit, before it looks for migrations.
	Busy bool
}

// ErrRenames says that the new name of a task is not in the newest definition, or the old name in no run's definition.
var ErrRenames = errors.New("no run is moved")

const (
	// migratePage is how many runs are decided on at a time.
	migratePage   = 4096
	wakeUpsAtOnce = 32
	// migrationKnown is how long it takes at most until all processes know a migration.
	migrationKnown = 10 * time.Minute
)

// migrator is one call of Migrate.
type migrator struct {
	MigrateOptions
	rt       *Runtime
	step     *flow.Step
	newest   *workflow.Program
	decision runs.Migration
	tell     func(MigratedRun)

	hasStored bool                     // the newest definition
	seen      map[string]bool          // by $workflow.id
	awaited   map[*runs.Migration]bool // earlier ones that some run has yet to apply
}

// trial is a run that was moved in memory.
type trial struct {
	MigratedRun
	mailbox string            // "": it waits elsewhere
	paths   map[string]string // see runs.Migration
	awaits  []*runs.Migration
	// hasOldName says which keys of Renames its definition has; nil unless that is an older definition.
	hasOldName map[string]bool
}

// Migrate has the waiting runs of the workflow s go on by its present definition, and tells of each. After an error some may
// have moved, and another call goes on with the rest.
func (rt *Runtime) Migrate(ctx context.Context, s *flow.Step, o MigrateOptions, tell func(MigratedRun)) error {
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
		MigrateOptions: o, rt: rt, step: s, newest: newest, tell: tell, seen: map[string]bool{}, awaited: map[*runs.Migration]bool{},
		decision: runs.Migration{Definition: definitionName(s, s.Workflow.Definition), Time: at, Until: at.Add(migrationLasts), Renames: o.Renames},
	}
	if err := m.checkOldNames(ctx); err != nil {
		return err
	}
	for range 2 { // a run may move to a log that was read already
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

// checkOldNames refuses a rename of a task that no run's definition has. It passes if all runs have the newest definition, so
// that the command can be repeated.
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

// find returns the stored runs behind a cursor that have yet to be decided on, and that fit.
func (m *migrator) find(ctx context.Context, after string, limit int, fits func(*runs.StoredRun) bool) ([]runs.StoredRun, error) {
	return m.rt.Runs.Runs(ctx, runs.RunChoice{
		Namespace: m.step.Channel.Namespace, ID: m.ID, Events: true, Limit: limit, After: after,
		Of: func(_ *flow.Channel, s *flow.Subscription) bool { return s.UID == m.step.UID },
		Fits: func(r *runs.StoredRun) bool {
			if r.Step.UID != m.step.UID || r.Event.Type != flow.StoredRunType || r.Waits == runs.AsDeadLetter || r.Waits == runs.ForParts ||
				r.Progress != nil && r.Progress.Leg != flow.ToStep || m.seen[m.step.WorkflowID(r.Run)] || !fits(r) {
				return false
			}
			r.Event, r.Key = nil, "" // the list needs neither the data nor the deadlines of links
			return true
		},
	})
}

// page decides on the next runs behind a cursor, and returns the cursor of the last; "": there are no more.
func (m *migrator) page(ctx context.Context, after string) (next string, _ error) {
	var trials sync.Map // by cursor, also of records that turn out to have gone on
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
		m.tell(t.MigratedRun)
	}
	if len(found) == migratePage {
		next = found[len(found)-1].Cursor
	}
	return next, nil
}

// try does with a copy of a run what the run will do when it wakes.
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
			c.compute(func() { _ = rt.move(run, definition, moveOf(earlier)) }) // the run leaves out one that fails, too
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

// wake has the runs in mailboxes apply their migrations at once. One whose listen was corrected would never wake by itself.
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
