package telemetry

import (
	"slices"
	"testing"

	"go.opentelemetry.io/otel/attribute"
	sdk "go.opentelemetry.io/otel/sdk/trace"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
)

func TestASpanNamesItsTaskAndMethod(t *testing.T) {
	t.Parallel()
	_, span := sdk.NewTracerProvider().Tracer("test").Start(t.Context(), "call")
	describeHop(span, &channel.Hop{
		Channel: &channel.Channel{}, Subscription: &channel.Subscription{}, Event: &event.Event{}, Result: &egress.Result{},
		Task: "deliver/ship", Method: "DELETE",
	})
	got := span.(sdk.ReadOnlySpan).Attributes()
	if !slices.Contains(got, attribute.String("sidestep.task", "deliver/ship")) || !slices.Contains(got, attribute.String("http.request.method", "DELETE")) {
		t.Errorf("got %v", got)
	}
}
