package command

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/admin/terminal"
	"github.com/sidestep-dev/sidestep/internal/history"
	"github.com/sidestep-dev/sidestep/internal/history/timeline"
)

// historyFlags holds the flags that make "runs" query history. Each maps to the query parameter of the same name.
type historyFlags struct {
	given         url.Values
	count, caught bool
}

func addHistoryFlags(c *cobra.Command) *historyFlags {
	h := &historyFlags{given: make(url.Values)}
	for name, usage := range map[string]string{
		"status":      "runs in history with this `status`: " + strings.Join(adminapi.RunStatuses(), ", "),
		"since":       "only runs that started since this `time`: 2h, today, yesterday, 2026-01-31",
		"until":       "only runs that started before this `time`",
		"ended-since": "only runs that ended since this `time`, whenever they started",
		"ended-until": "only runs that ended before this `time`",
		"label":       "only runs with this label, as `NAME=VALUE`; may be repeated",
		"slower-than": "only runs that took longer than this `duration`",
	} {
		c.Flags().Func(name, usage, func(value string) error {
			h.given.Add(name, value)
			return nil
		})
	}
	c.Flags().BoolVar(&h.caught, "caught", false, "only runs in which a catch took an error")
	c.Flags().BoolVar(&h.count, "count", false, "count the runs in history by status")
	_ = c.RegisterFlagCompletionFunc("status", cobra.FixedCompletions(adminapi.RunStatuses(), cobra.ShellCompDirectiveNoFileComp))
	return h
}

func (h *historyFlags) any() bool { return h.count || h.caught || len(h.given) > 0 }

// runsInHistory implements the "runs" command when a history flag is given.
func (a *app) runsInHistory(ctx context.Context, f *Fleet, args []string, c adminapi.Choice, h *historyFlags) error {
	if len(args) > 1 || c.Reason+c.Task+c.Type != "" || c.OlderThan != 0 {
		return usagef("a step, --reason, --task, --type and --older-than choose among waiting runs; " +
			"they do not go with a search of history, such as --status, --since, --label or --count")
	}
	if h.caught {
		h.given.Set("caught", "true")
	}
	h.given.Set("status", strings.Join(h.given["status"], ","))
	filter, err := adminapi.ParseRunFilter(h.given)
	if err != nil {
		return usagef("--%w", err)
	}
	all := &mergedFleet{a, f}
	if unknown := a.chosen(ctx, f, args, &c); unknown != nil { // no such flow exists now, but accept a deleted flow that has history
		c.Flow = args[0]
		if some, _ := all.Summaries(ctx, adminapi.Choice{Flow: c.Flow, Limit: 1}, adminapi.RunFilter{}); len(some) == 0 {
			return unknown
		}
	}
	if h.count {
		err = all.countRuns(ctx, c, filter)
	} else {
		err = all.listRuns(ctx, c, filter)
	}
	if err != nil {
		return err
	}
	reach, _ := all.Reach(ctx, adminapi.Choice{Flow: c.Flow, Channel: c.Channel}) // only needed for warnings, so ignore errors
	a.warn(lacks(&reach, &filter))
	return nil
}

func (a *app) warn(notes []string) {
	for _, text := range notes {
		a.fail(text)
	}
}

// maxGaps is how many gaps in history are listed individually.
const maxGaps = 3

// lacks returns warnings about gaps in history within the filter's time range.
func lacks(r *adminapi.Reach, f *adminapi.RunFilter) (all []string) {
	if r.Away != "" {
		return []string{r.Away}
	}
	if r.Trimmed.After(f.Since) {
		all = append(all, fmt.Sprintf("history is capped at %s: runs that started before %s may be deleted", terminal.Size(r.MaxBytes), clock(r.Trimmed)))
	}
	gaps := slices.DeleteFunc(slices.Clone(r.Gaps), func(g history.Gap) bool {
		return g.Until.Before(f.Since) || g.Until.Before(f.EndedSince) || !f.Until.IsZero() && g.From.After(f.Until)
	})
	for _, g := range gaps[:min(len(gaps), maxGaps)] {
		from := "before"
		if g.From.Unix() > 0 {
			from = "from " + clock(g.From) + " to"
		}
		text := fmt.Sprintf("the history of %s has a gap %s %s: %s", cmp.Or(g.Flow, "all flows"), from, clock(g.Until), g.Reason)
		all = append(all, strings.TrimSuffix(text, ": "))
	}
	if more := len(gaps) - maxGaps; more > 0 {
		all = append(all, "history has "+terminal.Count(more, "earlier gap"))
	}
	return all
}

func (u *mergedFleet) countRuns(ctx context.Context, c adminapi.Choice, f adminapi.RunFilter) error {
	c.After = ""
	found, err := u.Counts(ctx, c, f, history.Grouping{})
	if err != nil {
		return err
	}
	var counts []history.Count // includes statuses with no runs
	total := history.Count{Status: "in all"}
	for _, status := range history.Statuses() {
		if len(f.Statuses) > 0 && !slices.Contains(f.Statuses, status) {
			continue
		}
		n := history.Count{Status: status}
		if at := slices.IndexFunc(found, func(n history.Count) bool { return n.Status == status }); at >= 0 {
			n = found[at]
		} else if status == history.Unknown && len(f.Statuses) == 0 {
			continue // omit the row "0 unknown", because most installations never see that status
		}
		counts, total.Runs = append(counts, n), total.Runs+n.Runs
	}
	if u.asJSON() {
		return printJSON(u.app, counts...)
	}
	if len(counts) > 1 {
		counts = append(counts, total)
	}
	for _, n := range counts {
		u.screen.Printf("%*d  %s\n", len(fmt.Sprint(total.Runs)), n.Runs, n.Status)
	}
	return nil
}

// listRuns prints the runs in history page by page, without collecting them, because there may be millions.
func (u *mergedFleet) listRuns(ctx context.Context, c adminapi.Choice, f adminapi.RunFilter) error {
	limit, listed := cmp.Or(c.Limit, adminapi.DefaultLimit), 0
	for {
		c.Limit = min(limit-listed, adminapi.MaxListed)
		some, err := u.Summaries(ctx, c, f)
		if err == nil && u.asJSON() {
			err = printJSON(u.app, some...)
		} else if len(some) > 0 {
			u.printSummaries(some, listed == 0)
		}
		if err != nil {
			return err
		}
		if listed += len(some); len(some) < c.Limit || listed == limit {
			break
		}
		c.After = some[len(some)-1].Cursor
	}
	switch s := u.screen; {
	case u.asJSON():
	case listed == 0:
		s.Printf("History has no such run%s.\n%s\n", inNamespace(u.fleet), s.Dim(whichHaveHistory))
	case listed == limit:
		s.Printf("... and perhaps more: --count counts them, and --limit %d shows as many\n", 10*limit)
	default:
		s.Printf("\n%s\n", s.Dim("All of one: "+u.next("why ID")))
	}
	return nil
}

const whichHaveHistory = "Workflows have history by default, and other flows if they set \"history\"."

func (a *app) printSummaries(all []history.Summary, heading bool) {
	s := a.screen
	id, flow := len("ID"), len("FLOW")
	for i := range all {
		id, flow = max(id, terminal.Columns(terminal.Text(all[i].ID))), max(flow, len(a.flowOfRun(&all[i])))
	}
	id = min(id, 64)
	if heading {
		s.Printf("%s\n", s.Dim(fmt.Sprintf("%-12s  %-*s  %-*s  %-10s  %8s  %s", "STARTED", id, "ID", flow, "FLOW", "STATUS", "TOOK", "ABOUT")))
	}
	for i := range all {
		r, took, paint := &all[i], "-", s.Yellow
		if d, known := r.Took(); known {
			took = terminal.Brief(d)
		}
		if !r.Ended.IsZero() && r.Status != history.Unknown {
			if paint = s.Red; r.Status == history.Completed {
				paint = s.Green
			}
		}
		about := s.Cut(terminal.Text(labelsOf(r)), 80)
		if r.Error != nil {
			about += "  " + strings.TrimPrefix(r.Error.Task+": "+timeline.Failure(r.Error), ": ")
		} else if r.Labels[history.CaughtLabel] != "" {
			about += "  caught an error"
		}
		s.Printf("%s\n", strings.TrimSpace(fmt.Sprintf("%-12s  %s  %s  %s  %8s  %s", clock(r.Started), s.Pad(terminal.Text(r.ID), id),
			s.Pad(a.flowOfRun(r), flow), paint(s.Pad(terminal.Text(string(r.Status)), 10)), took, terminal.Text(strings.TrimSpace(about)))))
	}
}

func (a *app) flowOfRun(r *history.Summary) string {
	return terminal.Text(a.fleet.short(r.Namespace + "/" + r.Flow))
}

func labelsOf(r *history.Summary) string {
	var all []string
	for _, name := range slices.Sorted(maps.Keys(r.Labels)) {
		if name != history.CaughtLabel {
			all = append(all, name+"="+r.Labels[name])
		}
	}
	return strings.Join(all, " ")
}

// anyWithHistory tries the dispatchers in turn, skipping those that are unreachable or too old to support history.
func anyWithHistory[T any](f *Fleet, ask func(Dispatcher) (T, error)) (answer T, err error) {
	for _, d := range f.Dispatchers {
		if answer, err = ask(d); !unreached(err) && !adminapi.IsMissing(err) {
			break
		}
	}
	return answer, err
}

// Reach implements adminapi.Archive.
func (u *mergedFleet) Reach(ctx context.Context, c adminapi.Choice) (adminapi.Reach, error) {
	reach, err := anyWithHistory(u.fleet, func(d Dispatcher) (adminapi.Reach, error) { return d.Reach(ctx, u.in(c)) })
	if adminapi.IsMissing(err) {
		return adminapi.Reach{Off: olderRelease}, nil
	}
	return reach, err
}

const olderRelease = "history is off: the dispatchers are of a release without it"

// Summaries implements adminapi.Archive.
func (u *mergedFleet) Summaries(ctx context.Context, c adminapi.Choice, f adminapi.RunFilter) ([]history.Summary, error) {
	return anyWithHistory(u.fleet, func(d Dispatcher) ([]history.Summary, error) { return d.Summaries(ctx, u.in(c), f) })
}

// Counts implements adminapi.Archive.
func (u *mergedFleet) Counts(ctx context.Context, c adminapi.Choice, f adminapi.RunFilter, by history.Grouping) ([]history.Count, error) {
	return anyWithHistory(u.fleet, func(d Dispatcher) ([]history.Count, error) { return d.Counts(ctx, u.in(c), f, by) })
}

// Recorded implements adminapi.Archive.
func (u *mergedFleet) Recorded(ctx context.Context, c adminapi.Choice, data bool) (adminapi.Recorded, error) {
	found, err := anyWithHistory(u.fleet, func(d Dispatcher) (adminapi.Recorded, error) { return d.Recorded(ctx, u.in(c), data) })
	if adminapi.IsMissing(err) {
		return adminapi.Recorded{Reach: adminapi.Reach{Off: olderRelease}}, nil
	}
	return found, err
}
