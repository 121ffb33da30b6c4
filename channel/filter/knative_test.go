//go:build !lean

package filter

import (
	"encoding/json"
	"math/rand/v2"
	"slices"
	"testing"

	cloudevents "github.com/cloudevents/sdk-go/v2"
	"go.uber.org/zap"
	eventingv1 "knative.dev/eventing/pkg/apis/eventing/v1"
	"knative.dev/eventing/pkg/eventfilter"
	knativeattributes "knative.dev/eventing/pkg/eventfilter/attributes"
	"knative.dev/eventing/pkg/eventfilter/subscriptionsapi"

	"github.com/sidestep-dev/sidestep/channel/event"
)

// Random filters must match the same random events as in Knative's own broker, both directly and through an Index.
func TestFiltersChooseAsKnativesBroker(t *testing.T) {
	if raceEnabled {
		t.Skip("Knative's filters have data races of their own: run it without -race")
	}
	t.Parallel()
	r := rand.New(rand.NewPCG(1, 2))
	var theirs []eventfilter.Filter
	var filters []*Filter
	for range 200 {
		s := randomSpec(r, 3)
		f, err := New(s)
		if err != nil {
			t.Fatalf("%+v: %v", s, err)
		}
		theirs, filters = append(theirs, knative(t, s)), append(filters, f)
	}
	index, matches := NewIndex(filters), 0
	for range 200 {
		e := randomEvent(r)
		ce := toKnative(e)
		var found, want []int
		index.Match(e, func(place int) { found = append(found, place) })
		slices.Sort(found)
		for i, f := range filters {
			got := f.Match(e)
			if got {
				want = append(want, i)
			}
			if expected := theirs[i].Filter(t.Context(), ce) != eventfilter.FailFilter; got != expected {
				text, _ := json.Marshal(f)
				t.Fatalf("%s: event %+v matches %v, to Knative %v", text, e, got, expected)
			}
		}
		if !slices.Equal(found, want) {
			t.Fatalf("event %+v: the index finds %v, want %v", e, found, want)
		}
		matches += len(want)
	}
	if matches < 1000 || matches > 39000 {
		t.Errorf("%d of 40000 match: that proves little", matches)
	}
}

func toKnative(e *event.Event) cloudevents.Event {
	ce := cloudevents.NewEvent()
	ce.SetID(e.ID)
	ce.SetType(e.Type)
	ce.SetSource(e.Source)
	ce.SetDataContentType(e.DataContentType)
	for _, a := range e.Attributes {
		if a.Name == "subject" {
			ce.SetSubject(a.Value)
			continue
		}
		ce.SetExtension(a.Name, a.Value)
	}
	return ce
}

// knative compiles s with Knative's own filter code. We never call the filter's Cleanup, which panics for some nested filters.
func knative(t *testing.T, s Spec) eventfilter.Filter {
	t.Helper()
	var spec eventingv1.SubscriptionsAPIFilter
	text, err := json.Marshal(s)
	if err == nil {
		err = json.Unmarshal(text, &spec)
	}
	if err != nil {
		t.Fatal(err)
	}
	return subscriptionsapi.CreateSubscriptionsAPIFilters(zap.NewNop(), []eventingv1.SubscriptionsAPIFilter{spec})
}

func TestAttributesAreThoseOfKnativesBroker(t *testing.T) {
	t.Parallel()
	r := rand.New(rand.NewPCG(3, 4))
	for range 2000 {
		e := randomEvent(r)
		want := map[string]string{names[r.IntN(len(names))]: values[r.IntN(len(values))], names[r.IntN(len(names))]: ""}
		f, err := New(Spec{Attributes: want})
		if err != nil {
			t.Fatal(err)
		}
		theirs := knativeattributes.NewAttributesFilter(want).Filter(t.Context(), toKnative(e)) == eventfilter.PassFilter
		if got := f.Match(e); got != theirs {
			t.Fatalf("attributes %v, event %+v: matches %v, to Knative %v", want, e, got, theirs)
		}
	}
}
