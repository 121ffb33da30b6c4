package standalone

import (
	"path/filepath"

	"github.com/sidestep-dev/sidestep/internal/history/historydb"
	"github.com/sidestep-dev/sidestep/internal/history/runhistory"
	"github.com/sidestep-dev/sidestep/sequence/manifest"
)

// openHistory prepares the run history database. Its file is created when the first run is recorded.
func (p *process) openHistory(undo *closers) {
	p.history = &runhistory.Keeper{Postgres: p.Clients.Postgres, Logger: p.Logger}
	if p.Clients.SQLite != nil {
		p.history.Default = historydb.SQLite(p.Clients.SQLite, filepath.Join(p.Data, "history", "history.db"), p.Logger)
	}
	p.useHistory(&p.set.Config)
	p.history.Register(p.replica.Registry)
	undo.add(p.history.Close)
}

func (p *process) useHistory(c *manifest.Config) {
	off := ""
	switch {
	case p.Flow != nil:
		off = "this flow is run privately"
	case p.Key != "" && onExternalBackend(c) && c.RunHistory.Postgres.URL == "":
		off = "with --key several processes may share the backend, and each would know a part of the runs: set run-history.postgres in config-sidestep"
	}
	p.history.Use(c, off)
}
