package tracing

import (
	"slices"
	"testing"

	"go.opentelemetry.io/otel/attribute"
	sdk "go.opentelemetry.io/otel/sdk/trace"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
)

func TestASpanNamesItsTask(t *testing.T) {
	t.Parallel()
	_, span := sdk.NewTracerProvider().Tracer("test").Start(t.Context(), "call")
	describeHop(span, &channel.Hop{
		Channel: &channel.Channel{}, Subscription: &channel.Subscription{}, Event: &event.Event{}, Result: &egress.Result{}, Task: "deliver/ship",
	})
	if got := span.(sdk.ReadOnlySpan).Attributes(); !slices.Contains(got, attribute.String("sidestep.task", "deliver/ship")) {
		t.Errorf("got %v", got)
	}
}
