package adminapi

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
)

// The routes that migrate waiting runs to the newest definition. MigratePath returns one Migration; MigratedPath returns nothing.
const (
	MigratePath = "/api/v1/runs/migrate"
	// MigratedPath notifies a process that another one has migrated runs. Without the notice, the process finds out later by itself.
	MigratedPath = "/api/v1/runs/migrated"
)

// Migration is the result of migrating a workflow's waiting runs, or the predicted result if DryRun is set.
type Migration struct {
	DryRun bool `json:"dryRun,omitempty"`
	// Moved counts the migrated runs, Stay the runs that do not fit the newest definition, and Current the runs already on it.
	Moved   int `json:"moved"`
	Stay    int `json:"stay"`
	Current int `json:"current"`
	// Busy counts the runs that are executing, or about to. They migrate when their calls end, if they can use the new definition then.
	Busy int `json:"busy,omitempty"`
	// Groups summarises the runs that move and the runs that stay, with up to MostGroups groups of each kind.
	Groups []MigratedRuns `json:"groups,omitempty"`
}

// MostGroups limits Migration.Groups.
const MostGroups = 50

// MigratedRuns is a group of runs with the same definition version, waiting at the same tasks. ID is the id of the first run.
type MigratedRuns struct {
	Runs    int      `json:"runs"`
	ID      string   `json:"id"`
	Version string   `json:"version,omitempty"`
	Tasks   []string `json:"tasks,omitempty"`
	// Stay is the reason why the runs cannot be migrated. It is empty if they can.
	Stay string `json:"stay,omitempty"`
}

// Migrator moves waiting runs to the newest workflow definition. A method can set the HTTP status by returning an *Error.
type Migrator interface {
	// Migrate migrates the waiting runs of the chosen workflow. If c.ID is set, it migrates only the runs with that id.
	Migrate(ctx context.Context, c Choice, dryRun bool) (Migration, error)
	// Migrated tells this process that another one has migrated runs. It then loads all stored migrations.
	Migrated(ctx context.Context, c Choice) error
}

const (
	renameParameter = "rename"
	dryRunParameter = "dry-run"
	maxRenameBytes  = 4 << 10
)

// Renames is a comma-separated list of OLD=NEW pairs of task names or paths.
type Renames string

// Parse returns a map from old names to new names.
func (r Renames) Parse() (map[string]string, error) {
	if r == "" {
		return nil, nil
	}
	if len(r) > maxRenameBytes {
		return nil, fmt.Errorf("has %d bytes: want %d at most", len(r), maxRenameBytes)
	}
	names := make(map[string]string)
	for pair := range strings.SplitSeq(string(r), ",") {
		old, name, _ := strings.Cut(pair, "=")
		switch {
		case old == "" || name == "":
			return nil, fmt.Errorf("has %.80q: want OLD=NEW, such as approve=review or deliver/ship=send", pair)
		case names[old] != "":
			return nil, fmt.Errorf("has %.80q twice: give a task one new name", old)
		}
		names[old] = name
	}
	return names, nil
}

func (h *handler) serveMigrations(mux *http.ServeMux, m Migrator) {
	mux.Handle("POST "+MigratePath, h.act(func(w http.ResponseWriter, r *http.Request, c Choice) error {
		if c.Flow+c.Channel == "" || c != (Choice{Namespace: c.Namespace, Flow: c.Flow, Channel: c.Channel, ID: c.ID, Renames: c.Renames}) {
			return bad("one workflow is migrated at a time: say which by flow, and perhaps one of its runs by id")
		}
		dryRun := false
		if text, given := r.URL.Query()[dryRunParameter]; given {
			var err error
			if dryRun, err = strconv.ParseBool(text[0]); err != nil {
				return bad("dry-run is %.32q: want true or false", text[0])
			}
		}
		done, err := m.Migrate(r.Context(), c, dryRun)
		if err == nil {
			lines(w, []Migration{done})
		}
		return err
	}, renameParameter, dryRunParameter))
	mux.Handle("POST "+MigratedPath, h.act(func(_ http.ResponseWriter, r *http.Request, c Choice) error { return m.Migrated(r.Context(), c) }))
}

// Migrate implements Migrator.
func (c *Client) Migrate(ctx context.Context, choice Choice, dryRun bool) (Migration, error) {
	q := choice.Query()
	q.Set(dryRunParameter, strconv.FormatBool(dryRun))
	all, err := list[Migration](ctx, c, http.MethodPost, MigratePath, q)
	if len(all) == 0 {
		return Migration{}, cmp.Or(err, io.ErrUnexpectedEOF)
	}
	return all[0], err
}

// Migrated implements Migrator.
func (c *Client) Migrated(ctx context.Context, choice Choice) error {
	_, err := list[Migration](ctx, c, http.MethodPost, MigratedPath, Choice{Namespace: choice.Namespace, All: true}.Query())
	return err
}
