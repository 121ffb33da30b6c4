package channel_test

import (
	"bytes"
	"slices"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend/records"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/join"
)

func TestADeletedParallelJoinsWhileItDrains(t *testing.T) {
	joinTest(t, func(w *world) {
		table := joining(2, &join.Spec{Within: time.Hour})
		for _, c := range table {
			c.Draining = true
		}
		w.apply(table...)
		v := w.d.Hold()
		err := w.d.Publish(w.t.Context(), v.ByLog("ns/p"), ev("1")) // as an outer flow does
		if v.Release(); err != nil {
			w.t.Fatal(err)
		}
		w.wantJoined(time.Minute, "1 b0:1 b1:1")
	})
}

func TestPartsThatGoOnAsTheirFlowIsDeletedDoNotWaitAgainWhenItReturns(t *testing.T) {
	joinTest(t, func(w *world) {
		table := func() []*channel.Channel { return joining(2, &join.Spec{Within: time.Hour}) }
		w.step("http://b1", after(5*time.Second, answerAs("b1")))
		w.step("http://reply", after(5*time.Second, accept))
		w.apply(table()...)
		w.publish("p", ev("1"))
		time.Sleep(7 * time.Second)
		w.apply(table()[2]) // the host goes first
		time.Sleep(time.Minute)
		w.apply(table()...)
		w.wantJoined(2*time.Hour, "1 b0:1 b1:1")
		w.wantLetters()
	})
}

func TestABranchWhoseRecordWasMovedMeetsTheOthers(t *testing.T) {
	joinTest(t, func(w *world) {
		table := joining(2, &join.Spec{Within: time.Hour})
		filter := table[0].Subscriptions[1]
		move := records.Move{From: records.Group{Log: "ns/p", Name: filter.UID}, To: records.Group{Log: "ns/p", Name: "new"}, Purpose: channel.HeldPurpose}
		w.apply(pausing(table, filter.UID)...)
		w.publish("p", ev("1"))
		time.Sleep(time.Minute)
		filter.UID = "new"
		w.apply(table...)
		if err := move.Run(w.t.Context(), w.backend); err != nil {
			w.t.Fatal(err)
		}
		w.wantJoined(time.Minute, "1 b0:1 b1:1")
	})
}

func TestTheRecordsOfABrokerReachTheirTriggersFromASideLog(t *testing.T) {
	joinTest(t, func(w *world) {
		table := joiningTrigger(join.Spec{Within: time.Hour})
		table[1].Join = nil
		other := *table[1]
		other.Name, other.Subscriptions = "bill", []*channel.Subscription{{UID: "bill", Namespace: "ns", Name: "bill", Subscriber: table[1].Subscriptions[0].Subscriber}}
		table = append(table, &other) // the event of a single Trigger is not stored in the Broker
		w.apply(pausing(table, "broker")...)
		w.publish("broker", ofOrder("1", "paid", "7"))
		table[0].Subscriptions[0].UID = "new"
		move := records.Move{From: records.Group{Log: "ns/broker", Name: "broker"}, To: records.Group{Log: "ns/broker", Name: "new"}, Purpose: channel.HeldPurpose}
		if lag := w.lag("broker", "broker"); lag != 1 {
			w.t.Fatalf("the Broker has %d records", lag)
		}
		w.apply(table...)
		if err := move.Run(w.t.Context(), w.backend); err != nil {
			w.t.Fatal(err)
		}
		time.Sleep(time.Minute)
		if n := len(w.called("http://reply")); n != 2 {
			w.t.Errorf("two Triggers have made %d calls", n)
		}
	})
}

func TestEachAnswerReachesTheReplyOnceAfterTheJoinWasRemoved(t *testing.T) {
	for name, edit := range map[string]func(*payloadWorld, []*channel.Channel){
		"while it runs": func(w *payloadWorld, table []*channel.Channel) { w.apply(table...) },
		"at a start":    (*payloadWorld).startAnew,
		"at a start after the deadline": func(w *payloadWorld, table []*channel.Channel) {
			w.stop()
			time.Sleep(2 * time.Hour)
			w.start(func(c *channel.Config) { c.Claims = w.claims })
			w.apply(table...)
		},
	} {
		bubble(t, name, func(t *testing.T) {
			w := newPayloadWorld(t)
			defer w.stop()
			large := randomBytes(1, 10*threshold)
			w.world.step("http://b0", answerAs("b0"))
			w.world.step("http://b1", answerAs("b1"))
			w.world.step("http://b2", reply(func(*event.Event) *event.Event {
				return &event.Event{SpecVersion: "1.0", ID: "b2:1", Source: "b2", Type: "b2", Payload: w.payload("ns/p-2", large)}
			}))
			w.world.step("http://b3", accept)
			w.world.step("http://b4", answerAs("b4"))
			var data [][]byte
			w.step("http://reply", keeping(&data))
			wantReplies := func(want ...string) {
				t.Helper()
				w.sleep(time.Minute)
				var got []string
				for _, c := range w.called("http://reply") {
					got = append(got, c.event.ID)
				}
				if slices.Sort(got); !slices.Equal(got, want) {
					t.Fatalf("the reply has got %q, want %q", got, want)
				}
			}
			w.apply(pausing(joining(5, &join.Spec{Within: time.Hour}), "b4")...)
			w.publish("p", ev("1"))
			wantReplies()
			edit(w, pausing(joining(5, nil), "b4"))
			wantReplies("b0:1", "b1:1", "b2:1")
			w.apply(joining(5, nil)...)
			w.sleep(2 * time.Hour)
			w.wantLetters()
			wantReplies("b0:1", "b1:1", "b2:1", "b4:1")
			if !slices.ContainsFunc(data, func(b []byte) bool { return bytes.Equal(b, large) }) {
				t.Error("the large answer has lost its data")
			}
			w.wantRuns(channel.RunChoice{})
			w.wantObjects(0, "in the end")
		})
	}
}
