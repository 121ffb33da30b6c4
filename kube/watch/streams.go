package watch

import (
	"fmt"

	"knative.dev/eventing/pkg/auth"

	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/tables"
	"github.com/sidestep-dev/sidestep/kube/api/v1alpha1"
	"github.com/sidestep-dev/sidestep/kube/internal/streamspec"
)

// outlivesStream is outlivesWorkflow for the events that a deleted source or sink has left.
func outlivesStream(c *v1alpha1.SidestepChannel) bool {
	of := c.Spec.Stream
	return of != nil && (of.Subscriber.Name == nil || *of.Subscriber.Name != c.Name)
}

// addStream makes s read or write the user's topic, if c belongs to a source or sink. The spec has been validated.
func (b *builder) addStream(c *v1alpha1.SidestepChannel, out *flow.Channel, s *flow.Subscription) {
	switch of := c.Spec.Stream; {
	case of.IsSource():
		source := streamspec.Source(c.Namespace, of.Name, of.Source)
		s.Reply, source.Refusal = b.flowOfSource(c)
		tables.AsSource(out, s, source)
	case of != nil:
		tables.AsSink(out, s, streamspec.Sink(c.Namespace, of.Name, of.Sink))
	}
}

// flowOfSource returns the channel that a source stores its records in, or else why the source must wait. A source never sends over HTTP.
func (b *builder) flowOfSource(c *v1alpha1.SidestepChannel) (_ *flow.Destination, refusal string) {
	to, ref := b.ours(c.Spec.Stream.FlowURI.URL()), &c.Spec.Stream.Source.Sink.Ref
	if to == nil || to.Namespace != c.Namespace {
		return nil, fmt.Sprintf("%s %s is no flow that Sidestep runs in this namespace: "+
			"a Sequence or Parallel needs SidestepChannels, and a Broker the class Sidestep", ref.Kind, ref.Name)
	}
	if b.Admits != nil && !b.Admits(to, Key(c.Namespace, auth.GetOIDCServiceAccountNameForResource(c.Recipient()))) {
		return nil, fmt.Sprintf("the source may not send to %s %s: name the source in an EventPolicy without filters (from.ref)", ref.Kind, ref.Name)
	}
	return &flow.Destination{Channel: Key(to.Namespace, to.Name)}, ""
}
