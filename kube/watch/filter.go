package watch

import (
	"fmt"

	"k8s.io/apimachinery/pkg/types"
	eventingv1 "knative.dev/eventing/pkg/apis/eventing/v1"

	"github.com/sidestep-dev/sidestep/channel/filter"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
)

// Filter compiles the filter of a Trigger's channel. It returns nil if all events match, or if c is not a Trigger's channel.
func Filter(c *v1alpha1.SidestepChannel) (*filter.Filter, error) { return filterWith(c, nil) }

func filterWith(c *v1alpha1.SidestepChannel, keys *filter.ReplyKeys) (*filter.Filter, error) {
	t := c.Spec.Trigger
	if t == nil || len(t.Attributes) == 0 && len(t.Filters) == 0 && t.Join == nil {
		return nil, nil
	}
	f, err := filter.New(joinOf(&c.Spec).Filter(spec(t, keys)))
	if err != nil {
		return nil, fmt.Errorf("filters: %w", err)
	}
	return f, nil
}

// FilterDoubts returns the parts of a Trigger's filter that no event can match.
func FilterDoubts(t *v1alpha1.TriggerOfChannel) []string {
	s := spec(t, new(filter.ReplyKeys)) // a placeholder, as only dispatchers have the real keys
	return s.Doubts()
}

func spec(t *v1alpha1.TriggerOfChannel, keys *filter.ReplyKeys) filter.Spec {
	return filter.Spec{Attributes: t.Attributes, All: specs(t.Filters, t.Workflow != ""), ReplyKeys: keys}
}

// specs converts Knative filters to ours. Knative's filter type has no field for the regular expressions that workflows use, so these are
// stored under "exact". If patterns is true, the "exact" values are also tried as regular expressions.
func specs(all []eventingv1.SubscriptionsAPIFilter, patterns bool) []filter.Spec {
	out := make([]filter.Spec, len(all))
	for i := range all {
		f := &all[i]
		out[i] = filter.Spec{
			Exact: f.Exact, Patterns: patterns, Prefix: f.Prefix, Suffix: f.Suffix, All: specs(f.All, patterns), Any: specs(f.Any, patterns), CESQL: f.CESQL,
		}
		if f.Not != nil {
			out[i].Not = &specs([]eventingv1.SubscriptionsAPIFilter{*f.Not}, patterns)[0]
		}
	}
	return out
}

func (b *builder) filter(c *v1alpha1.SidestepChannel) (*filter.Filter, error) {
	if b.Filter != nil {
		return b.Filter(c)
	}
	return Filter(c)
}

// compiled is a cached compilation result, so that filters are not recompiled for every table.
type compiled struct {
	generation int64
	filter     *filter.Filter
	err        error
}

// keepFilters returns an Options.Filter function that reuses the Trigger filters compiled for the previous table. It also returns the new
// cache that this function fills. Pass that cache to the next call.
func keepFilters(
	was map[types.UID]compiled, keys *filter.ReplyKeys,
) (get func(*v1alpha1.SidestepChannel) (*filter.Filter, error), is map[types.UID]compiled) {
	is = make(map[types.UID]compiled)
	return func(c *v1alpha1.SidestepChannel) (*filter.Filter, error) {
		if c.Spec.Trigger == nil {
			return nil, nil
		}
		f, known := is[c.UID]
		if !known {
			f, known = was[c.UID]
		}
		if !known || f.generation != c.Generation {
			f = compiled{generation: c.Generation}
			f.filter, f.err = filterWith(c, keys)
		}
		is[c.UID] = f
		return f.filter, f.err
	}, is
}
