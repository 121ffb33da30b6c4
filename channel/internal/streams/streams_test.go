package streams_test

import (
	"bytes"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend/faultbackend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
	"github.com/sidestep-dev/sidestep/internal/stream"
	"github.com/sidestep-dev/sidestep/internal/stream/driver"
	"github.com/sidestep-dev/sidestep/sequence"
)

// wantStatus waits a minute, and checks the problem of a source or sink.
func (w *world) wantStatus(log string, reason stream.Reason, text string) stream.Status {
	w.T.Helper()
	w.Sleep(time.Minute)
	s, shown := w.Dispatcher.StreamStatus()[log]
	if !shown || s.Problem.Reason != reason || !strings.Contains(s.Problem.Message, text) {
		w.T.Fatalf("%s has the status %+v (shown: %t), want %q with %q", log, s, shown, reason, text)
	}
	return s
}

func TestSource_AFailingKeyHoldsUpNoOtherUntilMaxBacklog(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		var healed atomic.Bool
		w.Step("http://s0", func(r *egress.Request) egress.Result {
			if r.Event.Get("partitionkey") == "0" && !healed.Load() {
				return Status(500, "no")(r)
			}
			return PassOn(0)(r)
		})
		table := topicToTopic()
		table[0].MaxBacklog = 20
		w.Apply(table...)
		w.server.produceKeyed(0, 60, 6)
		if s := w.wantStatus(sourceLog, "", ""); len(w.written()) != 50 || *s.Lag != 0 || s.Records != 60 || s.Warning != "" {
			t.Fatalf("%d are written; the status is %+v", len(w.written()), s)
		}
		w.server.produceKeyed(60, 300, 6)
		s := w.wantStatus(sourceLog, stream.FlowFull, `(seq-0) has reached its maxBacklog of 20 events; events of the key "0"`)
		if backlog, used := w.Lag("c0", "u0"), w.Dispatcher.Budget.Used(); backlog != 20 || *s.Lag != 300-s.Records || used >= 1<<20 {
			t.Errorf("the backlog is %d, the lag %d, and %d bytes are held", backlog, *s.Lag, used)
		}
		healed.Store(true)
		if w.wantStatus(sourceLog, "", ""); len(firstArrivals(t, w.written())) != 300 || len(w.written()) != 300 {
			t.Errorf("%d are written", len(w.written()))
		}
	})
}

func TestSource_ARereadRecordStartsNoSecondRunButARecreatedTopicDoes(t *testing.T) {
	for _, deduplicate := range []time.Duration{0, time.Second, time.Hour} {
		inWorld(t, func(t *testing.T, w *world) {
			keys := map[string]bool{}
			w.Step("http://s0", func(r *egress.Request) egress.Result { keys[r.IdempotencyKey] = true; return PassOn(0)(r) })
			c := WorkflowChannel(t, "ns", "c0", "{a: "+CallOf("s0")+"}", "s0")
			c.Deduplicate = deduplicate
			for _, topicID := range []int{1, 1, 2} {
				w.Stop()
				w.server.topicID, w.server.records[0], w.server.committed[0] = topicID, nil, 0
				w.server.produce(0, driver.Record{Event: InputOf("partition:0/offset:0", "{}"), Wrapped: true})
				w.startProcess(nil, withEnds(c))
				w.wantStatus(sourceLog, "", "")
				w.WantCalls("http://s0", topicID)
			}
			if len(keys) != 2 {
				t.Errorf("the Idempotency-Keys are %v", keys)
			}
		})
	}
}

func TestSource_EachTriggerGetsARecordOnceAfterAHalfWrite(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		table := Broker(t, channel.Never, [2]string{"x", "t"}, [2]string{"y", "t"})
		for _, c := range table[1:] {
			c.Ordered, c.Subscriptions[0].Unrepeatable = true, true
			w.Step("http://"+c.Name, Accept)
		}
		w.Stop()
		fault := faultbackend.Fault{Do: faultbackend.Fail, Err: errors.New("odd")}
		w.startProcess(faultbackend.Script(faultbackend.Rule{Op: faultbackend.Publish, First: 2, Fault: fault}), withEnds(table...))
		w.server.produce(0, driver.Record{Event: Typed("1", "t")})
		w.wantStatus(sourceLog, "", "")
		w.WantCalls("http://x", 1)
		w.WantCalls("http://y", 1)
	})
}

func TestSource_PausesWhileItsFlowCannotTakeRecords(t *testing.T) {
	for text, edit := range map[string]func(table []*channel.Channel){
		"no flow":         func(table []*channel.Channel) { table[0].Draining = true },
		"no Subscription": func(table []*channel.Channel) { table[0].Subscriptions = nil },
		"no group yet":    func(table []*channel.Channel) { table[0].Refuses = "no group yet" },
		"a policy":        func(table []*channel.Channel) { table[3].Subscriptions[0].Source.Refusal = "a policy" },
		"answers late": func(table []*channel.Channel) {
			table[0].Subscriptions[0].AnswersWithin, table[3].Subscriptions[0].Reply.Channel = time.Hour, "ns/c1"
		},
	} {
		inWorld(t, func(t *testing.T, w *world) {
			table := topicToTopic()
			edit(table)
			w.Apply(table...)
			w.server.produceKeyed(0, 5, 2)
			if s := w.wantStatus(sourceLog, stream.FlowNotReady, text); *s.Lag != 5 {
				t.Errorf("%s: the lag is %d", text, *s.Lag)
			}
			w.Apply(topicToTopic()...)
			if w.wantStatus(sourceLog, "", ""); len(w.written()) != 5 {
				t.Errorf("%s: %d are written", text, len(w.written()))
			}
		})
	}
}

func TestSource_FollowsItsSecretTheAllowedServersAndItsRemoval(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.Apply(topicToTopic()...)
		w.wantStatus(sourceLog, "", "")
		w.server.with(func() { w.secret = "second" })
		w.wantStatus(sourceLog, "", "")
		w.server.with(func() {
			if w.forbidden = "advertised:9092"; w.server.password != "second" {
				t.Errorf("the password is %q", w.server.password)
			}
		})
		w.wantStatus(sourceLog, stream.ServerNotAllowed, "advertised:9092")
		w.server.with(func() { w.forbidden = "kafka:9092" })
		w.wantStatus(sinkLog, stream.ServerNotAllowed, "kafka:9092")

		table := topicToTopic()
		table[3].Draining = true
		w.Apply(table...)
		w.server.with(func() { w.forbidden = "" })
		w.server.produceKeyed(0, 5, 2)
		if w.wantStatus(sinkLog, "", ""); w.server.lag() != 5 {
			t.Error("a removed source has read")
		}
	})
}

func TestStreams_LargeDataPassesAndOversizedRecordsAreDeadLetters(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		Check(w.Claims.Tune(Threshold, 8*Threshold, 0))
		w.Apply(topicToTopic()...)
		for id, size := range map[string]int{"fits": 2 * Threshold, "for the sink": 6 * Threshold, "for the flow": 9 * Threshold} {
			e := Keyed(id, "k")
			e.Data = RandomBytes(1, size)
			w.server.produce(0, driver.Record{Event: e})
		}
		w.server.produce(0, driver.Record{Event: Keyed("for the log", strings.Repeat("k", w.Backend.Limits().MaxRecordBytes))})
		s := w.wantStatus(sourceLog, "", "")
		w.RedriveAll()
		w.wantStatus(sinkLog, "", "")
		if got := w.written(); len(got) != 1 || !bytes.Equal(got[0].Data, RandomBytes(1, 2*Threshold)) || s.Invalid != 2 || *s.Lag != 0 {
			t.Errorf("%d are written; the status is %+v", len(got), s)
		}
		sizes := map[string]int64{}
		for _, l := range w.AllLetters() {
			sizes[l.Event.ID] = l.Event.Size()
		}
		if len(sizes) != 3 || sizes["for the sink"] != 6*Threshold || sizes["for the flow"] != 9*Threshold {
			t.Errorf("the dead letters are %v", sizes)
		}
	})
}

func TestSink_WaitsThroughAnOutageAndGetsTheKeys(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.server.down = stream.Problemf(stream.TopicNotFound, "make the topic")
		w.Step("http://s0", FreshReply("new"))
		w.Apply(topicToTopic()...)
		for _, id := range []string{"1", "1", "2"} {
			w.Publish("c0", Keyed(id, "AAE=").With(event.Attribute{Name: stream.BinaryKeyAttribute, Value: "AAE="}))
		}
		w.Sleep(time.Hour)
		w.wantStatus(sinkLog, stream.TopicNotFound, "make the topic")
		w.server.with(func() { w.server.down = nil })
		w.wantStatus(sinkLog, "", "")
		got, keys := w.written(), w.server.keys
		if len(got) != 3 || got[0].Get(stream.BinaryKeyAttribute) != "AAE=" || keys[0] != keys[1] || keys[1] == keys[2] {
			t.Errorf("written: %v, with the Idempotency-Keys %q", got, keys)
		}
	})
}

func TestSink_TakesEventsWithoutAKeyWithoutAWarning(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.Apply(topicToTopic()...)
		w.Publish(sequence.SinkChannel("out"), NewEvent("1"))
		if s := w.wantStatus(sinkLog, "", ""); s.Records != 1 || w.KeysMissing != 0 {
			t.Errorf("%d are written, and %d count as lacking a key", s.Records, w.KeysMissing)
		}
	})
}

func TestSource_StartsAtTheLatestRecordOnlyOnce(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		for _, start := range []struct{ topic, want string }{{"a", ""}, {"a", stream.Earliest}, {"b", ""}, {"missing", stream.Earliest}} {
			w.Stop()
			if start.topic == "missing" {
				w.server.down = stream.Problemf(stream.TopicNotFound, "make it")
			}
			table := topicToTopic()
			table[3].Subscriptions[0].Source.Topics[0] = start.topic
			w.startProcess(nil, table)
			w.Sleep(time.Minute)
			w.server.with(func() { w.server.down = nil })
			if w.wantStatus(sourceLog, "", ""); w.server.initial != start.want {
				t.Errorf("%+v: the initial offset is %q", start, w.server.initial)
			}
		}
	})
}

func TestSource_RemembersItsTopicsIDAcrossRestarts(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		for id, want := range []string{"", "0", "1"} {
			w.Stop()
			w.server.topicID = id
			w.startProcess(nil, topicToTopic())
			if w.wantStatus(sourceLog, "", ""); w.server.knownID != want {
				t.Errorf("the reader was told the ID %q, want %q", w.server.knownID, want)
			}
		}
	})
}

func TestSource_ShowsItsLagDuringAPause(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.Apply(topicToTopic()...)
		w.wantStatus(sourceLog, "", "")
		table := topicToTopic()
		table[3].Subscriptions[0].Paused = true
		w.Apply(table...)
		w.server.with(func() { w.server.down = errors.New("maintenance") })
		if s := w.wantStatus(sourceLog, "", ""); s.Lag != nil {
			t.Errorf("the lag is %d without a server", *s.Lag)
		}
		w.server.with(func() { w.server.down = nil })
		w.server.produceKeyed(0, 5, 2)
		if s := w.wantStatus(sourceLog, "", ""); s.Lag == nil || *s.Lag != 5 {
			t.Errorf("the status is %+v", s)
		}
		w.Apply(topicToTopic()...)
		if s := w.wantStatus(sourceLog, "", ""); *s.Lag != 0 {
			t.Errorf("the lag ends at %d", *s.Lag)
		}
	})
}

func TestSource_ShowsAnotherJetStreamClientForAMinute(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		table := topicToTopic()
		table[3].Subscriptions[0].Source = &stream.Source{Endpoint: stream.Endpoint{Namespace: "ns", URL: "nats://nats"}, Stream: "ORDERS"}
		w.server.readError = stream.Problemf(stream.GroupInUse, "another program")
		w.Apply(table...)
		w.server.produceKeyed(0, 5, 2)
		if s := w.wantStatus(sourceLog, stream.GroupInUse, "another program"); s.Records != 5 {
			t.Errorf("%d records have passed", s.Records)
		}
		w.wantStatus(sourceLog, "", "")
	})
}
