package v1alpha1

const (
	// AllowChannelChangeAnnotation, if "true" on a Sequence or Parallel, makes the admission policy allow an edit of its kind of channel.
	AllowChannelChangeAnnotation = "sidestep.dev/allow-channel-change"
	// EditRefusedAnnotation says, on the channel of a Broker, Trigger or workflow, why that object's spec is not in effect. The controller
	// writes it for the dispatchers, which watch only the channels.
	EditRefusedAnnotation = "sidestep.dev/edit-refused"
	// ReasonKindEdited is the reason of ConditionTemplateFollowed on a channel whose flow now names another kind of channel.
	ReasonKindEdited = "KindEdited"
)
