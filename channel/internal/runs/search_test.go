package runs_test

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend/faultbackend"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
)

func TestSearch_TheRunsOfAFlowIncludeItsRunsInAnInnerFlow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		table := Nested(w, channel.Always)
		table[4].Subscriptions[0].Paused = true
		w.Apply(table...)
		w.Publish("c0", NewEvent("from-outer"))
		of := func(flow string) channel.RunChoice {
			return channel.RunChoice{Of: func(_ *channel.Channel, s *channel.Subscription) bool {
				return s.Part.Flow == table[map[string]int{"outer": 0, "inner": 3}[flow]].Subscriptions[0].Part.Flow
			}}
		}
		w.WantRuns(of("outer"), "from-outer s4 pause")
		w.Publish("c3", NewEvent("direct"))
		w.WantRuns(of("inner"), "from-outer s4 pause", "direct s4 pause")
		w.WantRuns(of("outer"), "from-outer s4 pause")
	})
}

func TestSearch_TheDeadLettersOfAFlowIncludeThoseOfItsRunsInAnInnerFlow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		w.Apply(Nested(w, channel.Always)...)
		w.Step("http://s4", Status(400, "no"))
		w.Publish("c3", NewEvent("direct"))
		answer := w.Ask(NewEvent("from-outer"))
		answer()
		outer := channel.LetterChoice{Of: func(_ string, s *channel.Subscription) bool { return s.Part.Flow == "outer" }}
		for admitted, want := range map[bool]int{false: 0, true: 1} {
			outer.Inner = func(string) bool { return admitted }
			if all, err := w.Dispatcher.Letters(t.Context(), outer); err != nil || len(all) != want {
				t.Fatalf("inner flows admitted: %t, and the letters are %+v, %v", admitted, all, err)
			}
		}
		w.Step("http://s4", FreshReply("s4"))
		outer.Inner = func(string) bool { return true }
		if p := w.Redrive(outer, 0); p.Done != 1 || answer() != "s2" {
			t.Errorf("the redrive says %+v, and the caller has %q", p, answer())
		}
		w.WantRuns(channel.RunChoice{}, "direct s4 dead-letter")
	})
}

func TestSearch_ListsARunOnceWhileItsAckIsOnTheWay(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewPayloadWorld(t)
		w.Stop()
		w.Start(func(c *channel.Config) {
			slow := faultbackend.Rule{Op: faultbackend.Ack, First: 1, Last: -1, Fault: faultbackend.Fault{Do: faultbackend.Drop}}
			c.Backend = faultbackend.New(c.Backend, faultbackend.Script(slow))
		})
		defer w.Stop()
		table := Nested(w, channel.Never)
		table[4].Subscriptions[0].Paused = true
		w.Apply(table...)
		w.Publish("c3", NewEvent("1"))
		w.WantRuns(channel.RunChoice{}, "1 s3 turn", "1 s4 pause")
		w.Publish("c3", NewEvent("2"))
		w.WantRuns(channel.RunChoice{Distinct: true, Limit: 3}, "1 s4 pause", "2 s4 pause")
	})
}

func TestSearch_RunsAreListedInPages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := LateWorld(t)
		defer w.Stop()
		var want, got []string
		for i := range 7 {
			if want = append(want, fmt.Sprint(i)); i == 4 {
				w.Step("http://s1", Status(400, "no"))
			}
			w.Publish("c0", NewEvent(want[i]))
			w.Sleep(time.Second)
		}
		for c := (channel.RunChoice{Limit: 2}); ; {
			page, err := w.Dispatcher.Runs(t.Context(), c)
			if err != nil || len(got) > len(want) {
				t.Fatal(got, err)
			}
			if len(page) == 0 {
				break
			}
			for _, r := range page {
				got, c.After = append(got, r.Run.ID), r.Cursor
			}
		}
		if slices.Sort(got); !slices.Equal(got, want) {
			t.Errorf("the pages have %q, want %q", got, want)
		}
		if _, err := w.Dispatcher.Runs(t.Context(), channel.RunChoice{After: "x"}); !errors.Is(err, channel.ErrRunCursor) {
			t.Errorf("with a wrong cursor: %v", err)
		}
	})
}
