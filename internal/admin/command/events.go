package command

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/admin/terminal"
	"github.com/sidestep-dev/sidestep/internal/history/timeline"
)

// defaultEvents is how many event timelines are drawn by default.
const defaultEvents = 5

func (a *app) eventsCommand() *cobra.Command {
	var choice adminapi.Choice
	var flow string
	var follow bool
	c := &cobra.Command{
		Use:   "events [ID]",
		Short: "Draw the ways of the last events, or follow them as they come",
		Long: "Draws the ways of the last events, or of those that are chosen: each attempt,\n" +
			"its answer, how long it took and how the event had come there. Dispatchers\n" +
			"remember the last events alone.",
		Args: cobra.MaximumNArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			f, err := a.connect(c)
			if err != nil {
				return err
			}
			choice.Namespace = f.Namespace
			if flow != "" {
				if err := a.chosen(c.Context(), f, []string{flow}, &choice); err != nil {
					return err
				}
			}
			if len(args) == 1 {
				choice.ID = args[0]
			}
			if follow {
				return a.follow(c.Context(), f, &choice)
			}
			seen, err := a.located(c.Context(), f, choice)
			if err != nil {
				return err
			}
			return a.printEvents(seen, &choice)
		},
	}
	filters(c, &choice)
	c.Flags().StringVar(&choice.Reason, "reason", "", "only events of which an attempt failed with these words")
	c.Flags().StringVar(&flow, "flow", "", "only events of this flow")
	c.Flags().StringVar(&choice.Events.Trace, "trace", "", "only events of this trace: its ID, or all of a traceparent")
	c.Flags().StringVar(&choice.Events.Find, "find", "", "only events with this in their id, type, source or trace")
	c.Flags().BoolVar(&choice.Events.Troubled, "troubled", false, "only events that failed somewhere, were tried again or were slow")
	c.Flags().IntVar(&choice.Limit, "limit", defaultEvents, "how many events at most")
	c.Flags().BoolVarP(&follow, "follow", "f", false, "show each hop as it happens, until you end it")
	return c
}

// seen merges the recent events of all dispatchers. An event's id can change at each step, so another dispatcher may know it under another
// id. To find those, seen repeats the query with every id found so far.
func (a *app) seen(ctx context.Context, f *Fleet, choice adminapi.Choice) (adminapi.Seen, error) {
	all, err := a.recall(ctx, f, choice)
	if err != nil || len(f.Dispatchers) == 1 {
		return all, err
	}
	const rounds, longest = 4, 32 << 10 // at most 4 further queries, each with at most 32 KiB of event ids
	for range rounds {
		names := adminapi.NamesIn(all.Events)
		again := adminapi.Choice{Namespace: choice.Namespace, Limit: adminapi.MaxListed}
		if again.Events.Names = adminapi.Names(names); len(names) == 0 || len(again.Events.Names) > longest {
			break
		}
		more, err := a.recall(ctx, f, again)
		if err != nil {
			break // the earlier results are still useful
		}
		all = more
		if len(adminapi.NamesIn(all.Events)) <= len(names) {
			break
		}
	}
	all.Events = choice.Newest(all.Events, cmp.Or(choice.Limit, adminapi.DefaultLimit))
	return all, nil
}

// recall queries every dispatcher for recent events and merges the results.
func (a *app) recall(ctx context.Context, f *Fleet, choice adminapi.Choice) (all adminapi.Seen, err error) {
	answers, err := each(ctx, f, a.skipped, func(ctx context.Context, d Dispatcher) (adminapi.Seen, error) {
		return d.Events(ctx, choice)
	})
	if err != nil || len(answers) == 1 {
		return first(answers), err
	}
	var hops []adminapi.Hop
	for _, s := range answers {
		if s.Since.After(all.Since) {
			all.Since = s.Since // keep the latest time: before it, at least one dispatcher may have evicted hops
		}
		all.Bytes, all.MaxBytes, all.Sample = all.Bytes+s.Bytes, all.MaxBytes+s.MaxBytes, max(all.Sample, s.Sample)
		hops = append(hops, adminapi.HopsOf(s.Events)...)
	}
	all.Events = choice.Newest(adminapi.Ways(hops), cmp.Or(choice.Limit, adminapi.DefaultLimit))
	return all, nil
}

func first[T any](all []T) (one T) {
	if len(all) > 0 {
		one = all[0]
	}
	return one
}

func (a *app) printEvents(seen adminapi.Seen, choice *adminapi.Choice) error {
	if a.asJSON() {
		return printJSON(a, seen.Events...)
	}
	if len(seen.Events) == 0 {
		if choice.ID != "" {
			return fmt.Errorf("no event %q was seen since %s; \"%s\" looks elsewhere, too",
				choice.ID, clock(seen.Since), a.next("why "+words(choice.ID)))
		}
		a.screen.Printf("No such event was seen since %s. \"%s\" waits for some.\n", clock(seen.Since), a.next("events --follow"))
		return nil
	}
	for i, e := range slices.Backward(seen.Events) {
		a.screen.Printf("%s", a.draw(&e))
		for j := range e.Now {
			a.screen.Printf("  %s\n", a.now(&e.Now[j]))
		}
		if i > 0 {
			a.screen.Printf("\n")
		}
	}
	return nil
}

// drawer returns a Drawer with the screen's style and width.
func (a *app) drawer() *timeline.Drawer {
	return &timeline.Drawer{Style: a.screen.Style, Width: a.screen.Width}
}

// draw renders an event's timeline.
func (a *app) draw(e *adminapi.Event) string {
	h := &slices.Concat(e.Hops, e.UnderWay)[0]
	s := a.screen
	id := s.Cut(terminal.Text(e.ID()), 36)
	came := clock(h.Start)
	if e.Run == nil { // history does not record sizes
		came += ", " + terminal.Size(h.Bytes)
	}
	about := fmt.Sprintf("%s, type %s, from %s", came, terminal.Text(h.Type), terminal.Text(h.Source))
	text := a.drawer().Draw(&timeline.Journey{
		Title: id, About: s.Cut(about, s.Width-4-terminal.Columns(id)), Hops: slices.Concat(e.Hops, e.UnderWay), Recorded: e.Run != nil, Folded: e.Folded,
	})
	if e.Cut && !slices.ContainsFunc(e.Hops, func(h adminapi.Hop) bool { return h.Omitted > 0 }) {
		text += "  ... and more hops than are shown\n"
	}
	return text
}

// clock formats a time of day, adding the date if t is more than 12 hours from now.
func clock(t time.Time) string { return timeline.Clock(t, time.Now()) }

// follow prints hops live, until the user interrupts it or the dispatchers close their streams.
func (a *app) follow(ctx context.Context, f *Fleet, choice *adminapi.Choice) error {
	d := a.drawer()
	if !a.asJSON() {
		a.notes.Printf("Hops as they come (Ctrl-C ends it):\n")
	}
	var mu sync.Mutex
	_, err := each(ctx, f, a.skipped, func(ctx context.Context, from Dispatcher) (struct{}, error) {
		err := from.Hops(ctx, f.Namespace, func(h *adminapi.Hop) {
			if !choice.MeansHop(h) {
				return
			}
			mu.Lock()
			defer mu.Unlock()
			if a.asJSON() {
				_ = printJSON(a, h) // nothing to be done about a closed pipe
				return
			}
			h.Start = h.Start.Local()
			a.screen.Printf("%s", d.Live(h))
		})
		if ctx.Err() == nil && err == nil {
			a.notes.Printf("%s: %s has ended its stream\n", a.name(), cmp.Or(from.Name, "the dispatcher"))
		}
		return struct{}{}, err
	})
	if ctx.Err() != nil {
		return nil
	}
	return err
}
