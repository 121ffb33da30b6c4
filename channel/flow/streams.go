package flow

// The kinds of step that use the user's own topics and streams.
const (
	ReadsStream  Kind = "source" // the leader of the step's log reads Source; the log itself gets only invalid records
	WritesStream Kind = "sink"   // the event is written to Sink
)

// IsSource reports whether c is the channel of a SidestepSource, which takes no events from outside.
func (c *Channel) IsSource() bool {
	return len(c.Subscriptions) == 1 && c.Subscriptions[0].Source != nil
}
