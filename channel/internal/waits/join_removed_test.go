package waits_test

import (
	"bytes"
	"slices"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend/records"
	"github.com/sidestep-dev/sidestep/channel/event"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
	"github.com/sidestep-dev/sidestep/channel/join"
)

func TestJoin_ADeletedParallelJoinsWhileItDrains(t *testing.T) {
	JoinTest(t, func(w *World) {
		table := Joining(2, &join.Spec{Within: time.Hour})
		for _, c := range table {
			c.Draining = true
		}
		w.Apply(table...)
		v := w.Dispatcher.Hold()
		err := w.Dispatcher.Publish(w.T.Context(), v.ByLog("ns/p"), NewEvent("1")) // publish by log name, as an outer flow does
		if v.Release(); err != nil {
			w.T.Fatal(err)
		}
		w.WantJoined(time.Minute, "1 b0:1 b1:1")
	})
}

func TestJoin_FinishedPartsDoNotWaitAgainWhenTheirDeletedFlowReturns(t *testing.T) {
	JoinTest(t, func(w *World) {
		table := func() []*channel.Channel { return Joining(2, &join.Spec{Within: time.Hour}) }
		w.Step("http://b1", After(5*time.Second, AnswerAs("b1")))
		w.Step("http://reply", After(5*time.Second, Accept))
		w.Apply(table()...)
		w.Publish("p", NewEvent("1"))
		time.Sleep(7 * time.Second)
		w.Apply(table()[2]) // delete the branch that stores the join's state before the other branch
		time.Sleep(time.Minute)
		w.Apply(table()...)
		w.WantJoined(2*time.Hour, "1 b0:1 b1:1")
		w.WantLetters()
	})
}

func TestJoin_IncludesABranchWhoseRecordWasMoved(t *testing.T) {
	JoinTest(t, func(w *World) {
		table := Joining(2, &join.Spec{Within: time.Hour})
		filter := table[0].Subscriptions[1]
		move := records.Move{From: records.Group{Log: "ns/p", Name: filter.UID}, To: records.Group{Log: "ns/p", Name: "new"}, Purpose: channel.HeldPurpose}
		w.Apply(Pausing(table, filter.UID)...)
		w.Publish("p", NewEvent("1"))
		time.Sleep(time.Minute)
		filter.UID = "new"
		w.Apply(table...)
		if err := move.Run(w.T.Context(), w.Backend); err != nil {
			w.T.Fatal(err)
		}
		w.WantJoined(time.Minute, "1 b0:1 b1:1")
	})
}

func TestJoin_EachAnswerReachesTheReplyOnceAfterTheJoinWasRemoved(t *testing.T) {
	for name, edit := range map[string]func(*PayloadWorld, []*channel.Channel){
		"while it runs": func(w *PayloadWorld, table []*channel.Channel) { w.Apply(table...) },
		"at a start":    (*PayloadWorld).Restart,
		"at a start after the deadline": func(w *PayloadWorld, table []*channel.Channel) {
			w.Stop()
			time.Sleep(2 * time.Hour)
			w.Start(func(c *channel.Config) { c.Claims = w.Claims })
			w.Apply(table...)
		},
	} {
		Bubble(t, name, func(t *testing.T) {
			w := NewPayloadWorld(t)
			defer w.Stop()
			large := RandomBytes(1, 10*Threshold)
			w.World.Step("http://b0", AnswerAs("b0"))
			w.World.Step("http://b1", AnswerAs("b1"))
			w.World.Step("http://b2", Reply(func(*event.Event) *event.Event {
				return &event.Event{SpecVersion: "1.0", ID: "b2:1", Source: "b2", Type: "b2", Payload: w.Payload("ns/p-2", large)}
			}))
			w.World.Step("http://b3", Accept)
			w.World.Step("http://b4", AnswerAs("b4"))
			var data [][]byte
			w.Step("http://reply", Keeping(&data))
			wantReplies := func(want ...string) {
				t.Helper()
				w.Sleep(time.Minute)
				var got []string
				for _, c := range w.Called("http://reply") {
					got = append(got, c.Event.ID)
				}
				if slices.Sort(got); !slices.Equal(got, want) {
					t.Fatalf("the reply has got %q, want %q", got, want)
				}
			}
			w.Apply(Pausing(Joining(5, &join.Spec{Within: time.Hour}), "b4")...)
			w.Publish("p", NewEvent("1"))
			wantReplies()
			edit(w, Pausing(Joining(5, nil), "b4"))
			wantReplies("b0:1", "b1:1", "b2:1")
			w.Apply(Joining(5, nil)...)
			w.Sleep(2 * time.Hour)
			w.WantLetters()
			wantReplies("b0:1", "b1:1", "b2:1", "b4:1")
			if !slices.ContainsFunc(data, func(b []byte) bool { return bytes.Equal(b, large) }) {
				t.Error("the large answer has lost its data")
			}
			w.WantRuns(channel.RunChoice{})
			w.WantObjects(0, "in the end")
		})
	}
}
