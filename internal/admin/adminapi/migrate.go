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

// The routes that give waiting runs the newest definition. MigratePath answers with one Migration, and MigratedPath with nothing.
const (
	MigratePath = "/api/v1/runs/migrate"
	// MigratedPath tells a process that another one has migrated runs, which it would soon learn by itself.
	MigratedPath = "/api/v1/runs/migrated"
)

// Migration is what has become of the waiting runs of a workflow, or in a DryRun would.
type Migration struct {
	DryRun bool `json:"dryRun,omitempty"`
	// Moved runs get the newest definition, those that Stay do not fit into it, and Current ones have it already.
	Moved   int `json:"moved"`
	Stay    int `json:"stay"`
	Current int `json:"current"`
	// Busy runs are at work, or due. They get the newest definition after their calls, if they still fit.
	Busy int `json:"busy,omitempty"`
	// Groups have the runs that move or stay: up to MostGroups of each.
	Groups []MigratedRuns `json:"groups,omitempty"`
}

// MostGroups limits Migration.Groups.
const MostGroups = 50

// MigratedRuns are Runs that had one Version of the definition, and stood at the same Tasks. ID is the first one's.
type MigratedRuns struct {
	Runs    int      `json:"runs"`
	ID      string   `json:"id"`
	Version string   `json:"version,omitempty"`
	Tasks   []string `json:"tasks,omitempty"`
	// Stay says why they do; "": they move.
	Stay string `json:"stay,omitempty"`
}

// Migrator moves waiting runs. An *Error that it returns sets the answer's status.
type Migrator interface {
	// Migrate moves the runs of the one workflow that is chosen, or those with the chosen ID.
	Migrate(ctx context.Context, c Choice, dryRun bool) (Migration, error)
	// Migrated has the process know of all migrations so far.
	Migrated(ctx context.Context, c Choice) error
}

const (
	renameParameter = "rename"
	dryRunParameter = "dry-run"
	mostRenameBytes = 4 << 10
)

// Renames are pairs OLD=NEW of a task's name or path, with commas between them.
type Renames string

// Parse returns the new names by the old ones.
func (r Renames) Parse() (map[string]string, error) {
	if r == "" {
		return nil, nil
	}
	if len(r) > mostRenameBytes {
		return nil, fmt.Errorf("has %d bytes: want %d at most", len(r), mostRenameBytes)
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
