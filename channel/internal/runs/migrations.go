package runs

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sort"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/internal/base/budget"
)

// Migration switches some runs of a workflow to another definition when they next wake. Like a Cancellation, it is a notice in
// the payload store that every process caches. It is immutable, and its JSON is a stored format.
type Migration struct {
	// Workflow is "namespace/name". Definition is the name under which package workflows stored the new definition.
	Workflow   string `json:"workflow"`
	Definition string `json:"definition"`
	// Time orders the migrations of a workflow. Until is the time by which all migrated runs will have ended.
	Time  time.Time `json:"time"`
	Until time.Time `json:"until"`
	// Renames holds the task renames that the operator specified. Paths maps old task paths to new ones, for the changed tasks at which
	// runs were waiting.
	Renames map[string]string `json:"renames,omitempty"`
	Paths   map[string]string `json:"paths,omitempty"`
	// Runs holds the hashes of the run IDs, sorted and concatenated.
	Runs []byte `json:"runs"`

	name string // the name of the notice in the payload store
}

const (
	migrationPrefix = "migration-"
	// maxMigrations limits the stored migrations of all namespaces together. At the limit, their run hashes take up to 32 MiB.
	maxMigrations    = 4096
	maxRunsPerNotice = 1024
	runHashBytes     = 8
)

func runHash(workflowID string) []byte {
	sum := sha256.Sum256([]byte(workflowID))
	return sum[:runHashBytes]
}

func (m *Migration) has(hash []byte) bool {
	_, found := sort.Find(len(m.Runs)/runHashBytes, func(i int) int { return bytes.Compare(hash, m.Runs[i*runHashBytes:][:runHashBytes]) })
	return found
}

// migrations is this process's cache of all migrations.
type migrations struct {
	byWorkflow atomic.Pointer[map[string][]*Migration] // the oldest first

	mu     sync.Mutex
	byName map[string]*Migration
}

func (ms *migrations) all() map[string]*Migration {
	ms.mu.Lock()
	defer ms.mu.Unlock()
	return maps.Clone(ms.byName)
}

// change updates the cache. The map holds the migrations to add, as JSON by name. The remaining arguments are the migrations to remove.
func (ms *migrations) change(notices map[string][]byte, gone ...*Migration) {
	ms.mu.Lock()
	defer ms.mu.Unlock()
	if ms.byName == nil {
		ms.byName = make(map[string]*Migration)
	}
	for name, text := range notices {
		if m := (&Migration{name: name}); strings.HasPrefix(name, migrationPrefix) && ms.byName[name] == nil && json.Unmarshal(text, m) == nil {
			ms.byName[name] = m
		}
	}
	for _, m := range gone {
		delete(ms.byName, m.name)
	}
	byWorkflow := make(map[string][]*Migration)
	older := func(a, b *Migration) int { return cmp.Or(a.Time.Compare(b.Time), strings.Compare(a.name, b.name)) }
	for _, m := range slices.SortedFunc(maps.Values(ms.byName), older) {
		byWorkflow[m.Workflow] = append(byWorkflow[m.Workflow], m)
	}
	ms.byWorkflow.Store(&byWorkflow)
}

// Migrations returns the migrations of the workflow s, oldest first. The caller must not modify the result.
func (reg *Registry) Migrations(s *flow.Step) []*Migration {
	if all := reg.migrations.byWorkflow.Load(); all != nil && len(*all) > 0 {
		return (*all)[s.FullName()]
	}
	return nil
}

// MigrationsOf returns the migrations that apply to run.
func (reg *Registry) MigrationsOf(s *flow.Step, run flow.Run) (its []*Migration) {
	all := reg.Migrations(s)
	if len(all) == 0 {
		return nil
	}
	hash := runHash(s.WorkflowID(run))
	for _, m := range all {
		if m.has(hash) {
			its = append(its, m)
		}
	}
	return its
}

// renameTasks applies a migration's task renames to r.Tasks. A run that was stored before the migration still has the old task paths.
func (reg *Registry) renameTasks(r *StoredRun) {
	for _, m := range reg.MigrationsOf(r.Step, r.Run) {
		for i, task := range r.Tasks {
			if r.Since.Before(m.Time) {
				r.Tasks[i] = cmp.Or(m.Paths[task], task)
			}
		}
	}
}

// PutMigration stores m for the runs of s whose $workflow.id is in ids.
func (reg *Registry) PutMigration(ctx context.Context, s *flow.Step, m Migration, ids []string) error {
	m.Workflow = s.FullName()
	var all budget.Usage
	for _, other := range reg.migrations.all() {
		all.Add(namespaceOf(other.Workflow), 1)
	}
	if !all.Admits(s.Channel.Namespace, maxMigrations) {
		return errors.New("too many migrations of the namespace wait for their runs to wake: migrate again when those have")
	}
	empty, _ := json.Marshal(m)                                                            // cannot fail for these values
	fitting := min(maxRunsPerNotice, (claimcheck.MaxNotice-len(empty))/4*3/runHashBytes-1) // the runs that fit in one notice; /4*3 allows for Base64
	if fitting < 1 {
		return errors.New("too many tasks are renamed at once: rename them in several edits")
	}
	reg.raiseFlag(ctx, s)
	for some := range slices.Chunk(ids, fitting) {
		hashes := make([][]byte, len(some))
		for i, id := range some {
			hashes[i] = runHash(id)
		}
		slices.SortFunc(hashes, bytes.Compare)
		m.Runs = slices.Concat(hashes...)
		text, _ := json.Marshal(m)
		name := migrationPrefix + join.KeyOf(m.Workflow, string(text)).String()
		if err := reg.Claims.Room().PutNotice(ctx, name, text); err != nil {
			return fmt.Errorf("the payload store does not confirm the migration, so some runs may not move: migrate again: %w", err)
		}
		reg.migrations.change(map[string][]byte{name: text})
	}
	return nil
}

// RemoveMigrations deletes migrations that no run needs any more. A failed deletion is harmless, and is ignored.
func (reg *Registry) RemoveMigrations(ctx context.Context, done []*Migration) {
	reg.migrations.change(nil, slices.DeleteFunc(done, func(m *Migration) bool { return reg.Claims.Room().RemoveNotice(ctx, m.name) != nil })...)
}

func (reg *Registry) pruneMigrations(ctx context.Context) {
	all := slices.Collect(maps.Values(reg.migrations.all()))
	reg.RemoveMigrations(ctx, slices.DeleteFunc(all, func(m *Migration) bool { return time.Now().Before(m.Until) }))
}

// LearnMigrations immediately loads the migrations that other processes have stored.
func (cn *Canceller) LearnMigrations(ctx context.Context) error {
	if cn.Claims == nil {
		return fmt.Errorf("migrate runs without a payload store: %w", errors.ErrUnsupported)
	}
	return cn.readCancellations(ctx)
}
