package channel

import "context"

// ShareVersions is for processes that share their groups and payload store, and may get an edit at very different times. Each
// calls it before it applies a table, with its former table. From then on an event of a newer version of its flow than this
// process has waits for a process that has that version.
func (d *Dispatcher) ShareVersions(ctx context.Context, former, next *Table) {
	d.engine.ShareVersions(ctx, former, next)
}

// ReleaseVersions has such events of some flows go on by the versions of this process. It reports whether it shares any of the flows.
func (d *Dispatcher) ReleaseVersions(ctx context.Context, want func(*Channel, *Subscription) bool) (found bool, _ error) {
	return d.engine.ReleaseVersions(ctx, want)
}

// FlowsBehind counts the flows in which this process has had such an event wait within the last minute.
func (d *Dispatcher) FlowsBehind() int { return d.engine.Versions.Behind() }
