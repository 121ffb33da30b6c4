package tables

// Conditions says which flows do not run as they are declared. The zero value means that all do.
type Conditions struct {
	// EditRefused says why the newest files or settings are not in effect. It concerns all flows.
	EditRefused string
	// Channels has the channels with a problem of their own, by "namespace/name". They need not be in the dispatcher's table.
	Channels map[string]ChannelCondition
}

// ChannelCondition says what is wrong with a channel.
type ChannelCondition struct {
	// NotReady says why the channel cannot work. Reason is the same in one word, as in a Kubernetes condition.
	NotReady, Reason string
	// EditRefused says why an edit of the channel's flow is not in effect.
	EditRefused string
}
