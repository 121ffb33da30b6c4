package replica

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
)

// Migrate implements adminapi.Migrator.
func (o *operator) Migrate(ctx context.Context, c adminapi.Choice, dryRun bool) (adminapi.Migration, error) {
	m := adminapi.Migration{DryRun: dryRun}
	s, err := o.oneWorkflow(&c)
	if err != nil {
		return m, err
	}
	renames, _ := c.Renames.Parse() // already validated by the HTTP handler
	options := channel.MigrateOptions{ID: c.ID, Renames: renames, DryRun: dryRun, Calling: map[string]bool{}}
	for _, a := range o.attempts(adminapi.Choice{Namespace: s.Channel.Namespace}) {
		if a.Subscription == s.FullName() {
			options.Calling[a.Entry] = true
		}
	}
	var moved, stay []adminapi.MigratedRuns
	err = o.Dispatcher.Migrate(ctx, s, options, func(r channel.MigratedRun) {
		switch {
		case r.Busy:
			m.Busy++
		case r.Moves:
			m.Moved, moved = m.Moved+1, groupWith(moved, &r, "")
		case r.Stays != nil:
			m.Stay, stay = m.Stay+1, groupWith(stay, &r, r.Stays.Error())
		default:
			m.Current++
		}
	})
	if m.Groups = append(moved, stay...); errors.Is(err, channel.ErrRenames) {
		err = &adminapi.Error{Status: http.StatusBadRequest, Text: err.Error()}
	}
	return m, err
}

func (o *operator) oneWorkflow(c *adminapi.Choice) (found *flow.Step, _ error) {
	v, name := o.Dispatcher.Hold(), cmp.Or(c.Flow, c.Channel)
	defer v.Release()
	for s := range v.Steps() {
		if s.Workflow == nil || s.Channel.Closed || !chosen(c, s.Channel, s.Subscription) {
			continue
		}
		if found != nil {
			return nil, &adminapi.Error{Status: http.StatusConflict, Text: fmt.Sprintf("several namespaces have a workflow %.80q: say which", name)}
		}
		found = s
	}
	if found == nil {
		return nil, &adminapi.Error{Status: http.StatusBadRequest, Text: fmt.Sprintf("%.80q is no workflow: only the runs of a workflow keep a definition", name)}
	}
	return found, nil
}

// groupWith adds a run to the summary of a migration. The summary groups runs by their version, their tasks and the reason, if any, why
// they were not migrated. Once it has MostGroups groups, a run that fits none of them is left out.
func groupWith(groups []adminapi.MigratedRuns, r *channel.MigratedRun, why string) []adminapi.MigratedRuns {
	for i := range groups {
		if g := &groups[i]; g.Version == r.Version && g.Stay == why && slices.Equal(g.Tasks, r.Tasks) {
			g.Runs++
			return groups
		}
	}
	if len(groups) == adminapi.MostGroups {
		return groups
	}
	return append(groups, adminapi.MigratedRuns{Runs: 1, ID: r.ID, Version: r.Version, Tasks: r.Tasks, Stay: why})
}

// Migrated implements adminapi.Migrator.
func (o *operator) Migrated(ctx context.Context, _ adminapi.Choice) error {
	return o.Dispatcher.LearnMigrations(ctx)
}
