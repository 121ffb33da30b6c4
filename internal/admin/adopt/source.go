package adopt

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/sidestep-dev/sidestep/internal/admin/capture"
	"github.com/sidestep-dev/sidestep/sequence"
)

// Source is a cluster, or a set of files.
type Source interface {
	// List returns the objects of a kind in a namespace, or in all if that is empty. A kind that is not installed has no objects.
	List(ctx context.Context, of capture.Resource, namespace string) ([]map[string]any, error)
	// EventSources returns the kinds of Knative's sources, such as PingSource.
	EventSources(ctx context.Context) ([]capture.Resource, error)
}

// Files is a Source of the objects in files. An object without a namespace counts as being in every namespace.
type Files []map[string]any

// List implements Source.
func (f Files) List(_ context.Context, of capture.Resource, namespace string) ([]map[string]any, error) {
	return slices.DeleteFunc(slices.Clone(f), func(m map[string]any) bool {
		o := object(m)
		return o.kind() != of.Kind || group(o.text("apiVersion")) != group(of.APIVersion) || !sameNamespace(o.namespace(), namespace)
	}), nil
}

// EventSources implements Source. Files are few, so all their kinds count, except policies, which send nothing.
func (f Files) EventSources(context.Context) (kinds []capture.Resource, _ error) {
	for _, m := range f {
		o := object(m)
		if r := resource(o.text("apiVersion"), o.kind()); r.Kind != policies.Kind && !slices.Contains(kinds, r) {
			kinds = append(kinds, r)
		}
	}
	return kinds, nil
}

func sameNamespace(a, b string) bool { return a == b || a == "" || b == "" }

func group(apiVersion string) string { return apiVersion[:max(0, strings.IndexByte(apiVersion, '/'))] }

func resource(apiVersion, kind string) capture.Resource {
	return capture.Resource{APIVersion: apiVersion, Kind: kind, Plural: strings.ToLower(kind) + "s"}
}

var (
	sequences     = resource(sequence.FlowsVersion, sequence.SequenceKind)
	parallels     = resource(sequence.FlowsVersion, sequence.ParallelKind)
	brokers       = resource(sequence.EventingVersion, sequence.BrokerKind)
	triggers      = resource(sequence.EventingVersion, sequence.TriggerKind)
	subscriptions = resource(sequence.MessagingVersion, sequence.SubscriptionKind)
	policies      = capture.Resource{APIVersion: "eventing.knative.dev/v1alpha1", Kind: "EventPolicy", Plural: "eventpolicies"}
)

func (m *move) list(ctx context.Context, of capture.Resource, namespace string) (all []object, _ error) {
	found, err := m.From.List(ctx, of, namespace)
	if err != nil {
		return nil, fmt.Errorf("list %s: %w", of.Plural, err)
	}
	for _, o := range found {
		all = append(all, asObject(clone(o)))
	}
	return all, nil
}

// listEverywhere lists a kind in all namespaces, or in the flow's own if the user may read no more.
func (m *move) listEverywhere(ctx context.Context, of capture.Resource) ([]object, error) {
	if all, err := m.list(ctx, of, ""); err == nil {
		return all, nil
	}
	m.note("Other namespaces could not be searched for senders and EventPolicies.")
	return m.list(ctx, of, m.Namespace)
}

// entrance returns the name of the first channel of a Sequence or Parallel.
func entrance(flow object) string {
	if flow.kind() == sequence.ParallelKind {
		return (&sequence.Parallel{Name: flow.name()}).ChannelName()
	}
	return (&sequence.Sequence{Name: flow.name()}).ChannelName(0)
}

// firstChannel returns the first channel of a Sequence or Parallel, or nil if it does not exist.
func (m *move) firstChannel(ctx context.Context, flow object) (object, error) {
	template := flow.at("spec", "channelTemplate")
	if template == nil {
		return nil, nil
	}
	all, err := m.list(ctx, resource(template.text("apiVersion"), template.kind()), m.Namespace)
	return named(all, entrance(flow)), err
}
