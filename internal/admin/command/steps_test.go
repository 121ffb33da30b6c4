package command

import (
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
)

func TestArgumentsNameStepsAsPeopleDo(t *testing.T) {
	t.Parallel()
	steps := []adminapi.Step{
		{Subscription: "n/order-0", Name: "price", Destination: "http://127.0.0.1:22102"},
		{Subscription: "n/order-1", Name: "charge", Destination: "http://127.0.0.1:22103/pay"},
		{Subscription: "n/order-2", Name: ":22104/ship", Destination: "http://127.0.0.1:22104/ship"},
		{Subscription: "n/order-3", Name: "charge", Destination: "http://127.0.0.1:22103"},
	}
	for argument, want := range map[string]string{
		"price": "n/order-0", "1": "n/order-0", ":22102": "n/order-0", "127.0.0.1:22102": "n/order-0", "n/order-1": "n/order-1", "order-1": "n/order-1",
		"ship": "n/order-2", ":22104/ship": "n/order-2", "4": "n/order-3", "pay": "n/order-1",
		"charge": "want the number of one, 2 or 4", "bill": "want :22104/ship, charge or price, or its number", "": "has no step", "hip": "has no step",
	} {
		s, err := stepNamed(steps, argument)
		if err != nil && !strings.Contains(err.Error(), want) || err == nil && s.Subscription != want {
			t.Errorf("%q: %+v, %v; want %s", argument, s, err, want)
		}
	}
}

func TestANameMeansTheStepThatRemainsBeforeALostPosition(t *testing.T) {
	t.Parallel()
	steps := []adminapi.Step{{Name: "ship"}, {Name: "ship", Removed: true}, {Name: "mail", Removed: true}}
	for name, want := range map[string]int{"ship": 0, "2": 1, "mail": 2} {
		if got, err := stepNamed(steps, name); got != &steps[want] {
			t.Errorf("%s means %+v (%v), want %+v", name, got, err, steps[want])
		}
	}
}
