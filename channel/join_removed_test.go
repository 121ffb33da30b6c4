package channel_test

import (
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend/records"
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
