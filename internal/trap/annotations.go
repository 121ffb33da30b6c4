package trap

// Traps in which a Service does not get what its annotations ask for.
const (
	RetryInherited    Kind = "RetryInherited"
	AnnotationIgnored Kind = "AnnotationIgnored"
)

// RetryInheritedText describes RetryInherited.
func RetryInheritedText(step string) string {
	return step + ` has sidestep.dev/repeatable: "false", but inherits a retry from its Broker or channel, so it may be called twice: ` +
		"give it a delivery of its own with retry: 0, or with that retry if it is meant"
}
