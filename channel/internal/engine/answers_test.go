package engine_test

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/callers"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/flow"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
	"github.com/sidestep-dev/sidestep/claimcheck"
)

func TestAnswers_WaitForAFullPayloadStore(t *testing.T) {
	for want, step := range map[string]func(*egress.Request) egress.Result{"good": FreshReply("good"), "s0 answered 400": Status(400, "no")} {
		Bubble(t, want, func(t *testing.T) {
			w := NewPayloadWorld(t)
			defer w.Stop()
			w.Step("http://s0", step)
			w.Apply(Sequence(1, channel.Always, nil)...)
			askWhileFull := func(id string, full time.Duration) string {
				w.Blobs.Down(claimcheck.ErrFull)
				answer := w.Ask(NewEvent(id))
				w.Sleep(full)
				w.Blobs.Down(nil)
				return answer()
			}
			if got := askWhileFull("1", 3*time.Second); got != want {
				t.Errorf("the answer is %q, want %q", got, want)
			}
			if got := askWhileFull("2", 2*time.Minute); got != want {
				t.Errorf("after two minutes the answer is %q, want %q", got, want)
			}
		})
	}
}

// The answer's URL must not respond 404, because the caller would then post the event again.
func TestAnswers_ArePendingIfAcceptedWhileThePayloadStoreIsFull(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		caller := callers.Of("ns", "token")
		post := w.Dispatcher.Calls().Expect(caller)
		w.Blobs.Down(claimcheck.ErrFull)
		post.Accepted(t.Context())
		post.Close()
		w.Sleep(3 * time.Second)
		w.Blobs.Down(nil)
		for _, pause := range []time.Duration{0, time.Hour} { // check at once (served from memory) and later (from the store)
			w.Sleep(pause)
			get := w.Dispatcher.Calls().Resume(caller)
			if _, err := get.Look(t.Context()); !errors.Is(err, callers.ErrPending) {
				t.Errorf("after %v the location says %v", pause, err)
			}
			get.Close()
		}
	})
}

func TestAnswers_ReachARequestInTheSameProcessAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const call = 12345 * time.Millisecond
		w := NewPayloadWorld(t)
		defer w.Stop()
		w.World.Step("http://s0", After(call, FreshReply("good")))
		w.Apply(Sequence(1, channel.Always, nil)...)
		caller, began := callers.Of("ns", "token"), time.Now()
		w.Publish("c0", flow.Context{Caller: caller}.On(NewEvent("1")))
		get := w.Dispatcher.Calls().Resume(caller)
		defer get.Close()
		if _, found := get.Await(t.Context(), began.Add(time.Minute)); !found || time.Since(began) != call {
			t.Errorf("found: %v after %v; the step took %v", found, time.Since(began), call)
		}
	})
}
