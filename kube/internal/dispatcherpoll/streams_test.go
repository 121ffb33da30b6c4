package dispatcherpoll

import (
	"io"
	"slices"
	"testing"

	"github.com/sidestep-dev/sidestep/internal/stream"
	"github.com/sidestep-dev/sidestep/kube/internal/dispatcherstatus"
)

func TestOneDispatchersProblemCountsButNotItsStart(t *testing.T) {
	for want, reasons := range map[stream.Reason][]stream.Reason{
		"": {stream.Connecting, ""}, stream.Connecting: {stream.Connecting}, stream.LoginFailed: {"", stream.LoginFailed, stream.Connecting},
	} {
		replies := []Reply{{Err: io.EOF}, {Answer: new(dispatcherstatus.Answer)}}
		for _, reason := range reasons {
			c := dispatcherstatus.Channel{Stream: &stream.Status{Problem: stream.Problem{Reason: reason}}}
			replies = append(replies, Reply{Answer: &dispatcherstatus.Answer{Channels: map[string]dispatcherstatus.Channel{"n/c": c}}})
		}
		for range 2 {
			if got := streamStatusIn(replies, "n/c"); got == nil || got.Problem.Reason != want {
				t.Errorf("%q: got %+v, want %q", reasons, got, want)
			}
			slices.Reverse(replies)
		}
	}
}
