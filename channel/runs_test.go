package channel_test

import (
	"testing"
	"testing/synctest"

	"github.com/sidestep-dev/sidestep/channel"
)

func TestTheRunsOfAFlowIncludeItsRunsInAnInnerFlow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newPayloadWorld(t)
		defer w.stop()
		table := nested(w, channel.Always)
		table[4].Subscriptions[0].Paused = true
		w.apply(table...)
		w.publish("c0", ev("from-outer"))
		of := func(flow string) channel.RunChoice {
			return channel.RunChoice{Of: func(_ *channel.Channel, s *channel.Subscription) bool {
				return s.Part.Flow == table[map[string]int{"outer": 0, "inner": 3}[flow]].Subscriptions[0].Part.Flow
			}}
		}
		w.wantRuns(of("outer"), "from-outer s4 pause")
		w.publish("c3", ev("direct"))
		w.wantRuns(of("inner"), "from-outer s4 pause", "direct s4 pause")
		w.wantRuns(of("outer"), "from-outer s4 pause")
	})
}

func TestTheDeadLettersOfAFlowIncludeThoseOfItsRunsInAnInnerFlow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newPayloadWorld(t)
		defer w.stop()
		w.apply(nested(w, channel.Always)...)
		w.step("http://s4", status(400, "no"))
		w.publish("c3", ev("direct"))
		answer := w.ask(ev("from-outer"))
		answer()
		outer := channel.LetterChoice{Of: func(_ string, s *channel.Subscription) bool { return s.Part.Flow == "outer" }}
		for admitted, want := range map[bool]int{false: 0, true: 1} {
			outer.Inner = func(string) bool { return admitted }
			if all, err := w.d.Letters(t.Context(), outer); err != nil || len(all) != want {
				t.Fatalf("inner flows admitted: %t, and the letters are %+v, %v", admitted, all, err)
			}
		}
		w.step("http://s4", anew("s4"))
		outer.Inner = func(string) bool { return true }
		if p := w.redrive(outer, 0); p.Done != 1 || answer() != "s2" {
			t.Errorf("the redrive says %+v, and the caller has %q", p, answer())
		}
		w.wantRuns(channel.RunChoice{}, "direct s4 dead-letter")
	})
}
