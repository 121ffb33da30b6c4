package watch

import (
	"slices"

	"k8s.io/apimachinery/pkg/types"

	"github.com/sidestep-dev/sidestep/internal/dispatcher/tables"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/sequence"
)

// serviceAt returns what the Service at address asks of its callers, in whatever role it is called.
func (o *Options) serviceAt(address string) tables.Step {
	if o.Annotations == nil {
		return o.services.at(address)
	}
	namespace, name := sequence.ServiceAt(parseURL(address).Hostname())
	a, _ := readAnnotations(o.Annotations(namespace, name)) // invalid values fall back to the safest setting
	return o.services.step(namespace, name, a)
}

// inheritance returns where a subscriber's delivery spec comes from. The spec does not tell, because an inherited spec is copied into it.
func inheritance(c *v1alpha1.SidestepChannel, uid types.UID) (from tables.Inheritance) {
	hasNone := func(p v1alpha1.Position) bool { return p.Subscriber.UID == uid && p.Format == v1alpha1.FormatOfChannel }
	if t := c.Spec.Trigger; t != nil && t.InheritsDelivery {
		from = tables.FromBroker
	} else if c.Spec.Delivery != nil && slices.ContainsFunc(c.Status.Positions, hasNone) {
		from = tables.FromChannel
	}
	return from
}
