package command

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/admin/terminal"
)

func (a *app) migrateCommand() *cobra.Command {
	var choice adminapi.Choice
	dryRun := false
	c := &cobra.Command{
		Use:   "migrate FLOW",
		Short: "Move a workflow's waiting runs to its newest definition",
		Long: "Moves the waiting runs of a workflow to its newest definition, each at the task\n" +
			"of the same name. They keep their links, keys and times. A run that does not fit\n" +
			"keeps its definition, and the command says why.",
		Args: func(c *cobra.Command, args []string) error {
			if len(args) != 1 {
				return usagef("say which workflow: %s", c.UseLine())
			}
			return nil
		},
		ValidArgsFunction: a.completeSteps,
		RunE: func(c *cobra.Command, args []string) error {
			f, err := a.connect(c)
			if err != nil {
				return err
			}
			choice.Namespace = f.Namespace
			if err := a.chosen(c.Context(), f, args, &choice); err != nil {
				return err
			}
			m, err := a.migrate(c.Context(), f, choice, dryRun)
			switch {
			case err != nil:
			case choice.ID != "" && m.Moved+m.Stay+m.Current+m.Busy == 0:
				return fmt.Errorf("no waiting run has the id %q; a dead letter is moved by \"%s\"", choice.ID, a.next("dead redrive --newest --id "+words(choice.ID)))
			case a.asJSON():
				err = printJSON(a, m)
			default:
				a.printMigration(&m)
			}
			if err == nil && m.Stay > 0 {
				return errors.New("not all runs fit into the newest definition: those go on by their own")
			}
			return err
		},
	}
	c.Flags().BoolVar(&dryRun, "dry-run", false, "only say what would happen")
	c.Flags().StringVar(&choice.ID, "id", "", "only the run with this id")
	renamesFlag(c, &choice.Renames)
	return c
}

func renamesFlag(c *cobra.Command, all *adminapi.Renames) {
	c.Flags().Func("task", "a task was renamed, `OLD=NEW`; may be repeated", func(pairs string) error {
		if *all != "" {
			*all += ","
		}
		*all += adminapi.Renames(pairs)
		_, err := all.Parse()
		return err
	})
}

// migrate runs the migration on one dispatcher and notifies the others.
func (a *app) migrate(ctx context.Context, f *Fleet, c adminapi.Choice, dryRun bool) (adminapi.Migration, error) {
	if err := a.notifyMigrated(ctx, f); err != nil {
		return adminapi.Migration{}, err
	}
	m, err := one(f, func(d Dispatcher) (adminapi.Migration, error) { return d.Migrate(ctx, c, dryRun) })
	if err == nil && !dryRun && len(f.Dispatchers) > 1 {
		err = a.notifyMigrated(ctx, f)
	}
	return m, err
}

// notifyMigrated makes all dispatchers load the stored migrations. It fails if any dispatcher is too old to support them. Such a
// dispatcher would ignore a migration, and would call a renamed task with a different idempotency key.
func (a *app) notifyMigrated(ctx context.Context, f *Fleet) error {
	older, err := each(ctx, f, a.skipped, func(ctx context.Context, d Dispatcher) (isOlder bool, _ error) {
		if err := d.Migrated(ctx, f.choice()); !adminapi.IsMissing(err) {
			return false, err
		}
		return true, nil
	})
	if slices.Contains(older, true) {
		return errors.New("a dispatcher is of an older release, which cannot move runs so: try again when all are upgraded")
	}
	return err
}

func (a *app) printMigration(m *adminapi.Migration) {
	s, moved, stay := a.screen, "moved", "not moved"
	if m.DryRun {
		moved, stay = "would move", "would stay"
	}
	if len(m.Groups) == 0 && m.Current+m.Busy == 0 {
		s.Printf("Found no waiting run.\n")
		return
	}
	const runs, result, version, id = 6, 10, 10, 18
	for i, g := range m.Groups {
		if i == 0 {
			s.Printf("%s\n", s.Dim(fmt.Sprintf("%*s  %-*s  %-*s  %-*s  %s", runs, "RUNS", result, "RESULT", version, "FROM", id, "SUCH AS", "AT")))
		}
		outcome, why := moved, ""
		if g.Stay != "" {
			outcome, why = stay, strings.Repeat(" ", runs+2)+a.uncut(terminal.Text(g.Stay), runs+2)+"\n"
		}
		s.Printf("%*d  %-*s  %s  %s  %s\n%s", runs, g.Runs, result, outcome, s.Pad(terminal.Text(g.Version), version),
			s.Pad(terminal.Text(g.ID), id), terminal.Text(strings.Join(g.Tasks, ", ")), why)
	}
	s.Printf("%d %s, %d %s, %d had the newest definition already.\n", m.Moved, moved, m.Stay, stay, m.Current)
	if m.Busy > 0 {
		s.Printf("%d busy: a run at work moves after its calls, if it still fits. Migrate again to see.\n", m.Busy)
	}
}

// Migrate implements adminapi.Migrator.
func (u *mergedFleet) Migrate(ctx context.Context, c adminapi.Choice, dryRun bool) (adminapi.Migration, error) {
	return u.migrate(ctx, u.fleet, u.in(c), dryRun)
}

// Migrated implements adminapi.Migrator.
func (u *mergedFleet) Migrated(ctx context.Context, _ adminapi.Choice) error {
	return u.notifyMigrated(ctx, u.fleet)
}
