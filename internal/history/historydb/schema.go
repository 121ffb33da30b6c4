package historydb

import (
	"context"
	"errors"
	"fmt"
)

// migrations upgrade the schema one version at a time. Never change a released migration. A migration that breaks older releases
// must also raise sidestep_schema.compatible.
var migrations = []string{`
CREATE TABLE sidestep_runs (
	n {rowid} PRIMARY KEY,
	namespace TEXT NOT NULL, flow TEXT NOT NULL, run TEXT NOT NULL,
	id TEXT NOT NULL, workflow_id TEXT, source TEXT NOT NULL, type TEXT NOT NULL,
	kind TEXT NOT NULL, definition TEXT NOT NULL, version TEXT NOT NULL,
	status TEXT NOT NULL, started BIGINT NOT NULL, took BIGINT, updated BIGINT NOT NULL,
	calls BIGINT NOT NULL, retries BIGINT NOT NULL, error TEXT, labels TEXT,
	progress TEXT NOT NULL, stints BIGINT NOT NULL, bytes BIGINT NOT NULL, keep BIGINT NOT NULL, expires BIGINT NOT NULL,
	pace INTEGER, workflow_hash INTEGER
);
CREATE INDEX sidestep_runs_run ON sidestep_runs (run);
CREATE INDEX sidestep_runs_id ON sidestep_runs (id, started);
CREATE INDEX sidestep_runs_workflow_id ON sidestep_runs ((n / 12000), workflow_hash) WHERE workflow_hash IS NOT NULL;
CREATE INDEX sidestep_runs_started ON sidestep_runs (started{, n});
CREATE INDEX sidestep_runs_flow ON sidestep_runs (namespace, flow, started{, n});
CREATE INDEX sidestep_runs_status ON sidestep_runs (status, started, n, namespace, flow) WHERE status <> 'completed';
CREATE INDEX sidestep_runs_pace ON sidestep_runs (pace, started, n, took, status, namespace, flow) WHERE pace IS NOT NULL;
CREATE INDEX sidestep_runs_expires ON sidestep_runs (expires);

CREATE TABLE sidestep_stints (
	n BIGINT NOT NULL, stint TEXT NOT NULL, began BIGINT NOT NULL, seq BIGINT NOT NULL, entry TEXT NOT NULL,
	PRIMARY KEY (n, stint)
);
CREATE TABLE sidestep_labels (
	name TEXT NOT NULL, value TEXT NOT NULL, started BIGINT NOT NULL, n BIGINT NOT NULL, namespace TEXT NOT NULL, flow TEXT NOT NULL,
	PRIMARY KEY (name, value, started, n, namespace, flow)
) {clustered};
CREATE TABLE sidestep_counts (
	started BIGINT NOT NULL, namespace TEXT NOT NULL, flow TEXT NOT NULL, definition TEXT NOT NULL, version TEXT NOT NULL,
	status TEXT NOT NULL, runs BIGINT NOT NULL,
	PRIMARY KEY (started, namespace, flow, definition, version, status)
) {clustered};
CREATE INDEX sidestep_counts_empty ON sidestep_counts (runs) WHERE runs = 0;
CREATE TABLE sidestep_flows (
	namespace TEXT NOT NULL, flow TEXT NOT NULL, bytes BIGINT NOT NULL, trimmed BIGINT,
	PRIMARY KEY (namespace, flow)
) {clustered};
CREATE TABLE sidestep_definitions (
	namespace TEXT NOT NULL, flow TEXT NOT NULL, definition TEXT NOT NULL, written BIGINT NOT NULL, text TEXT NOT NULL,
	PRIMARY KEY (namespace, flow, definition)
);
CREATE TABLE sidestep_gaps (
	began BIGINT NOT NULL, namespace TEXT NOT NULL, flow TEXT NOT NULL, ended BIGINT NOT NULL, entries BIGINT NOT NULL, reason TEXT NOT NULL,
	PRIMARY KEY (began, namespace, flow)
) {clustered};
CREATE TABLE sidestep_forgotten (
	run TEXT NOT NULL, namespace TEXT NOT NULL, flow TEXT NOT NULL, through BIGINT NOT NULL, expires BIGINT NOT NULL,
	PRIMARY KEY (run, namespace, flow)
) {clustered};
`}

const versionTable = `
CREATE TABLE IF NOT EXISTS sidestep_schema (version BIGINT PRIMARY KEY, compatible BIGINT NOT NULL, last_run BIGINT NOT NULL);
INSERT INTO sidestep_schema SELECT 0, 1, 0 WHERE NOT EXISTS (SELECT 1 FROM sidestep_schema)`

// migrate brings the schema up to date in a single transaction.
func (w *writer) migrate(ctx context.Context) error {
	var version, compatible int
	read := func() error {
		return w.conn.QueryRowContext(ctx, "SELECT version, compatible FROM sidestep_schema").Scan(&version, &compatible)
	}
	peek := read
	if w.setPath != "" {
		peek = func() error { return errors.Join(w.script(ctx, w.begin), read(), w.script(ctx, "ROLLBACK")) }
	}
	if peek() == nil && version >= len(w.migrations) { // Up to date: write nothing, so that this works on a full disk.
		return w.understands(compatible)
	}
	if err := w.script(ctx, w.begin, w.lockSchema, versionTable); err != nil {
		return err
	}
	if err := read(); err != nil {
		return err
	}
	for ; version < len(w.migrations); version++ {
		if err := w.script(ctx, w.types.Replace(w.migrations[version]), "UPDATE sidestep_schema SET version = version + 1"); err != nil {
			return fmt.Errorf("migrate to version %d: %w", version+1, err)
		}
	}
	return w.script(ctx, "COMMIT")
}

func (w *writer) understands(compatible int) error {
	if compatible > len(w.migrations) {
		return fmt.Errorf("its schema needs a release that knows version %d, and this one knows %d: upgrade, or use another database",
			compatible, len(w.migrations))
	}
	return nil
}
