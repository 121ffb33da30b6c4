package flow

import (
	"slices"

	"github.com/sidestep-dev/sidestep/internal/stream"
)

// The kinds of step that use the user's own topics and streams.
const (
	ReadsStream  Kind = "source" // the leader of the step's log reads Source; the log itself gets only invalid records
	WritesStream Kind = "sink"   // the event is written to Sink
)

// IsSource reports whether c is the channel of a SidestepSource, which takes no events from outside.
func (c *Channel) IsSource() bool {
	return len(c.Subscriptions) == 1 && c.Subscriptions[0].Source != nil
}

// Downstream returns s and every step that an event at s may reach without leaving the table, nearest first.
func (v *View) Downstream(s *Step) []*Step {
	steps, seen := []*Step{s}, map[*Step]bool{s: true, nil: true}
	add := func(s *Step) {
		if !seen[s] {
			steps, seen[s] = append(steps, s), true
		}
	}
	addChannel := func(c *Channel) {
		for i := 0; c != nil && i < len(c.Subscriptions); i++ {
			add(v.steps[c.Subscriptions[i].UID])
		}
	}
	for i := 0; i < len(steps); i++ {
		s := steps[i]
		addChannel(s.ReplyChannel)
		addChannel(s.DeadLetterChannel)
		addChannel(v.ByLog(s.Calls))
		add(v.nextInFlow(s))
		if b := v.brokers[s.Channel]; b != nil {
			for _, trigger := range b.triggers {
				add(trigger)
			}
		}
		if s.Workflow != nil {
			addChannel(v.ByLog(s.Workflow.Broker))
			for _, to := range s.Workflow.Targets {
				addChannel(v.ByLog(to.Channel))
			}
		}
	}
	return steps
}

// CheckSource returns a *stream.Problem if the source s may not send to its flow. subjects may add the subjects of the source's stream,
// which only the server knows.
func (v *View) CheckSource(s *Step, subjects []string) error {
	switch to := open(s.ReplyChannel); {
	case s.Source.Refusal != "":
		return stream.Problemf(stream.FlowNotReady, "%s", s.Source.Refusal)
	case to == nil || to.Namespace != s.Channel.Namespace:
		return stream.Problemf(stream.FlowNotReady, "the sink is no flow that Sidestep runs in the namespace %s", s.Channel.Namespace)
	case len(to.Subscriptions) == 0:
		return stream.Problemf(stream.FlowNotReady, "channel %s has no Subscription, and would drop the records", to.LogName())
	case v.BehindApproval(to):
		return stream.Problemf(stream.FlowNotReady, "records in channel %s would skip a step that answers late: name the flow itself", to.LogName())
	}
	for _, other := range v.sources {
		if other != s && other.Channel.Namespace == s.Channel.Namespace && other.Source.SharesOffsets(s.Source) {
			return stream.Problemf(stream.GroupInUse, "the SidestepSource %s reads the same records as the group %s: give each source its own consumerGroup",
				other.Source.Name, s.Source.Group())
		}
	}
	reads := *s.Source
	reads.Subjects = slices.Concat(reads.Subjects, subjects)
	for _, later := range v.Downstream(s) {
		if later.Sink != nil && later.Sink.Feeds(&reads) {
			return stream.Problemf(stream.Loop, "the flow leads to the SidestepSink %s, whose %s this source reads: write elsewhere, or events circle for ever",
				later.Sink.Name, later.Sink)
		}
	}
	return nil
}
