package workflows

import (
	"context"
	"time"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/internal/scope"
)

// scheduledType is the type of the event that starts a scheduled run. The event's id is the scheduled time.
const scheduledType = "dev.sidestep.workflow.scheduled"

// StartScheduled starts the run that is scheduled for the time "due". Several dispatchers may call it for the same run, until the time
// "next". Only one run starts, provided that they share a payload store. A sender cannot suppress the run by posting a lookalike event.
func (rt *Runtime) StartScheduled(ctx context.Context, log string, due, next time.Time) error {
	view := rt.Tables.Hold()
	defer view.Release()
	c := view.ByLog(log)
	if c == nil || !c.IsWorkflow() {
		return nil // the workflow was just removed
	}
	at := due.UTC().Format(time.RFC3339Nano)
	e := &event.Event{
		SpecVersion: "1.0", ID: at, Source: "/" + log, Type: scheduledType, Attributes: []event.Attribute{{Name: "time", Value: at}},
		DataContentType: "application/json", Data: []byte(`{"time":"` + at + `"}`),
	}
	return rt.Engine.PublishOnce(ctx, c, e, &engine.Reservation{
		Namespace: c.Namespace, Name: scope.Of(c.Name, at),
		At: due.Truncate(time.Millisecond), Window: min(max(next.Sub(due), time.Second), claimcheck.NoteTTL),
	})
}
