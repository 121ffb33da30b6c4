package main

import (
	"context"
	"fmt"
	"time"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/admin/terminal"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
	"github.com/sidestep-dev/sidestep/internal/history"
	"github.com/sidestep-dev/sidestep/internal/history/timeline"
)

// playCrash is the last act: the dispatcher is killed in the middle of an order.
func (st *stage) playCrash(ctx context.Context, act int, run string) error {
	s, id, input := st.screen, run+"-piano", `{"item": "piano", "total": 900}`
	s.Printf("%s\n  %s\n\n", s.Bold(fmt.Sprintf("Act %d: an order that is killed half way, and looked up afterwards", act)),
		s.Dim("Each result is stored before the next call. Only calls under way are made again."))
	st.shop.charges.Store(0)
	if _, err := st.order(ctx, id, input, false); err != nil {
		return err
	}
	select {
	case <-st.shop.shipsPiano:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	st.stopWatching()
	st.dispatcher.kill()
	s.Printf("  the order is charged, and is being shipped: %s\n", s.Yellow("kill -9 the dispatcher"))
	if err := st.raiseDispatcher(ctx); err != nil {
		return err
	}
	recorded, err := st.awaitHistory(ctx, id)
	if err != nil {
		return err
	}
	j := &timeline.Journey{Title: input, About: "id " + id + ", as history has it", Channel: "order", Posted: recorded.Started, Hops: timeline.OfRecorded(recorded).Hops}
	d := &timeline.Drawer{Style: s.Style, Width: s.Width}
	s.Printf("\n%s  %9s  %s the shop has counted %s\n\n", d.Draw(j), "", s.Green(s.Sign("✓", "ok")), terminal.Count(int(st.shop.charges.Load()), "charge"))
	return nil
}

// awaitHistory polls history until the run has completed, and returns it.
func (st *stage) awaitHistory(ctx context.Context, id string) (*adminapi.RecordedRun, error) {
	api := &adminapi.Client{URL: st.admin, HTTP: &st.client}
	for sleep.For(ctx, 100*time.Millisecond) {
		found, err := api.Recorded(ctx, adminapi.Choice{ID: id}, false) // retry on errors: the database may still be opening
		if err == nil && len(found.Runs) > 0 && found.Runs[0].Status == history.Completed {
			return &found.Runs[0], nil
		}
	}
	return nil, fmt.Errorf("look up %s: %w", id, context.Cause(ctx))
}
