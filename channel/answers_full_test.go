package channel_test

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/callers"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/claimcheck"
)

func TestAnswersWaitForAPayloadStoreThatIsFull(t *testing.T) {
	for want, step := range map[string]func(*egress.Request) egress.Result{"good": anew("good"), "s0 answered 400": status(400, "no")} {
		bubble(t, want, func(t *testing.T) {
			w := newPayloadWorld(t)
			defer w.stop()
			w.step("http://s0", step)
			w.apply(sequence(1, channel.Always, nil)...)
			askWhileFull := func(id string, full time.Duration) string {
				w.vault.Down(claimcheck.ErrFull)
				answer := w.ask(ev(id))
				w.sleep(full)
				w.vault.Down(nil)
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

// A 404 tells the caller to post the event again.
func TestAnEventThatIsAcceptedWhileThePayloadStoreIsFullIsKnownAtItsLocation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newPayloadWorld(t)
		defer w.stop()
		caller := callers.Of("ns", "token")
		post := w.d.Calls().Expect(caller)
		w.vault.Down(claimcheck.ErrFull)
		post.Accepted(t.Context())
		post.Close()
		w.sleep(3 * time.Second)
		w.vault.Down(nil)
		for _, pause := range []time.Duration{0, time.Hour} { // the note is in memory, and then in the store
			w.sleep(pause)
			get := w.d.Calls().Resume(caller)
			if _, err := get.Look(t.Context()); !errors.Is(err, callers.ErrPending) {
				t.Errorf("after %v the location says %v", pause, err)
			}
			get.Close()
		}
	})
}

func TestARequestAtTheLocationGetsTheAnswerOfItsOwnProcessAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const call = 12345 * time.Millisecond
		w := newPayloadWorld(t)
		defer w.stop()
		w.world.step("http://s0", after(call, anew("good")))
		w.apply(sequence(1, channel.Always, nil)...)
		caller, began := callers.Of("ns", "token"), time.Now()
		w.publish("c0", flow.Context{Caller: caller}.On(ev("1")))
		get := w.d.Calls().Resume(caller)
		defer get.Close()
		if _, found := get.Await(t.Context(), began.Add(time.Minute)); !found || time.Since(began) != call {
			t.Errorf("found: %v after %v; the step took %v", found, time.Since(began), call)
		}
	})
}
