package replica

import (
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/ingress"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/telemetry"
)

// observer receives the callbacks of the engine and the ingress, and passes them on to the metrics and the event history.
type observer struct {
	*telemetry.Metrics
	history *telemetry.History
	entered func(*channel.Channel, *event.Event)   // may be nil
	circled func(broker string, triggers []string) // may be nil
}

var _ interface {
	flow.RouteObserver
	flow.EntryObserver
	flow.CircleObserver
	flow.RepeatObserver
	ingress.Observer
} = (*observer)(nil)

func (o *observer) Requested(c *channel.Channel, status, bytes int, took time.Duration) {
	var namespace, name string // empty if the request named no channel
	if c != nil {
		namespace, name = c.Namespace, c.Name
	}
	o.Ingress(namespace, name, status, int64(bytes), took)
}

func (o *observer) Accepted(c *channel.Channel, e *event.Event, start time.Time) {
	o.history.Accepted(c, e, start)
}

func (o *observer) Repeated(c *channel.Channel, e *event.Event, start time.Time) {
	o.history.Repeated(c, e, start)
}

func (o *observer) Entered(c *channel.Channel, e *event.Event) {
	if o.entered != nil {
		o.entered(c, e)
	}
}

func (o *observer) Circled(broker string, triggers []string) {
	if o.circled != nil {
		o.circled(broker, triggers)
	}
}
