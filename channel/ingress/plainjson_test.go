package ingress

import (
	"testing"

	"github.com/sidestep-dev/sidestep/channel/event"
)

func TestTheIDOfARunIsItsKeyAsItIsWritten(t *testing.T) {
	t.Parallel()
	for key, want := range map[string]string{
		`order-7`: `order-7`, `"order-7"`: `order-7`, `"a b"`: `a b`, `50%off`: `50%off`, `"a\"b"`: `a\"b`,
		`"sale%41"`: `sale%41`, `10%ff`: `10%ff`, `12"`: `12"`, `""a""`: `"a"`, `"`: `"`,
	} {
		e, err := event.FromFields([]event.Attribute{
			{Name: "ce-specversion", Value: "1.0"}, {Name: "ce-id", Value: idHeaderOf(key)}, {Name: "ce-source", Value: "/"}, {Name: "ce-type", Value: "t"},
		}, nil)
		if err != nil || e.ID != want {
			t.Errorf("%s: got %+v, %v, want the id %s", key, e, err, want)
		}
	}
}
