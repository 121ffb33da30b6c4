package tables

import (
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/stream"
)

// AsSource makes c the channel of a source. c must be Ordered, with one partition. s is its only subscription, and replies to the flow.
func AsSource(c *flow.Channel, s *flow.Subscription, source *stream.Source) {
	c.Hosts, c.NoAnswers = nil, true
	s.Builtin, s.Source, s.Step = flow.ReadsStream, source, source.String()
}

// AsSink makes c the channel of a sink. c must be Ordered. s is its only subscription, and has no destinations.
func AsSink(c *flow.Channel, s *flow.Subscription, sink *stream.Sink) {
	c.NoAnswers = true
	s.Builtin, s.Sink, s.Step = flow.WritesStream, sink, sink.String()
}
