package dispatcherpoll

import (
	"context"

	"k8s.io/apimachinery/pkg/types"

	"github.com/sidestep-dev/sidestep/internal/stream"
)

// StreamStatus asks the dispatchers about the source or sink that owns a channel. It returns nil if no dispatcher reports on it.
func (r *Dispatchers) StreamStatus(ctx context.Context, channel types.NamespacedName) *stream.Status {
	replicas, _ := r.Replicas(ctx) // on error there are no replicas to ask, and the result is nil
	return streamStatusIn(r.Ask(ctx, replicas, []types.NamespacedName{channel}), channel.String())
}

// streamStatusIn chooses among several reports. Any dispatcher's problem counts, as that dispatcher may get the events. A dispatcher that
// is still connecting counts last, or each new pod would make every sink unready.
func streamStatusIn(replies []Reply, channel string) (chosen *stream.Status) {
	for _, r := range replies {
		if r.Err != nil {
			continue
		}
		switch s := r.Answer.Channels[channel].Stream; {
		case s == nil:
		case !s.Ready() && s.Problem.Reason != stream.Connecting:
			return s
		case chosen == nil || s.Ready():
			chosen = s
		}
	}
	return chosen
}
