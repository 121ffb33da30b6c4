package replica

import (
	"context"
	"time"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/history/timeline"
)

// historian serves the history and the current location of recent events.
type historian struct{ *operator }

// Activity implements adminapi.Historian.
func (h historian) Activity(c adminapi.Choice) []adminapi.Activity { return h.history.Activity(c) }

// locateTimeout limits queries for the location of events, and searchTimeout limits searches for an ID.
const (
	locateTimeout = 5 * time.Second
	searchTimeout = 15 * time.Second
)

// Events implements adminapi.Historian.
func (h historian) Events(c adminapi.Choice) adminapi.Seen {
	ctx, cancel := context.WithTimeout(context.Background(), locateTimeout)
	defer cancel()
	asked := time.Now()
	seen := h.located(ctx, c, asked)
	switch {
	case !h.alone(): // skip the store lookup: in a cluster, the CLI does it once for all dispatchers
	case c.ID == "":
		timeline.WithCancelled(&seen, h.cancelled(&adminapi.Choice{Namespace: c.Namespace, Limit: adminapi.MaxListed}), asked)
	default:
		ctx, cancel := context.WithTimeout(context.Background(), searchTimeout)
		defer cancel()
		if runs, err := h.Runs(ctx, c.OfRuns(), false); err == nil {
			timeline.WithStored(&seen, runs, asked)
		}
	}
	return seen
}

// located returns the recent events. It infers where each one is now from its recorded deliveries.
func (h historian) located(ctx context.Context, c adminapi.Choice, asked time.Time) adminapi.Seen {
	seen := h.history.Events(c)
	if seen.Events = h.erased.hide(seen.Events); len(seen.Events) == 0 {
		return seen
	}
	steps, err := h.Flows(ctx, adminapi.Choice{Namespace: c.Namespace, NamesOnly: true})
	if err != nil {
		return seen // the history is still useful without locations
	}
	joins := func(c adminapi.WaitChoice) ([]adminapi.Join, error) { return h.Joins(ctx, c) }
	timeline.Locate(&seen, &timeline.Known{Steps: steps, Now: asked, Joins: joins}, c, func(c adminapi.Choice) ([]adminapi.DeadLetter, error) {
		return h.DeadLetters(ctx, c, false)
	}, func(c adminapi.Choice) ([]adminapi.Step, error) { return h.Flows(ctx, c) })
	return seen
}
