package channel_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/claimcheck"
)

// restartWithKeys is restartWith for the key of claims and links too, as after a new data folder.
func (w *payloadWorld) restartWithKeys(key string, table []*channel.Channel) {
	t := w.world.t
	t.Helper()
	claimKey := key
	if key == formerKey {
		claimKey = strings.Repeat("k", 32) // of each memoryPayloads
	}
	keys, err := claimcheck.NewKeys([]byte(claimKey))
	if err == nil {
		w.room, err = claimcheck.New(claimcheck.Config{Stores: map[string]claimcheck.Store{"main": w.vault}, Current: "main", Keys: keys, TTL: payloadTTL})
	}
	if err == nil {
		w.claims, err = channel.NewClaims(claimsConfig(w.room, linkTTL))
	}
	if err != nil {
		t.Fatal(err)
	}
	w.restartWith(key, table)
}

func deadLettersToSink(_ int, s *channel.Subscription) {
	s.DeadLetter = &channel.Destination{Target: egress.Target{URL: "http://sink"}}
}

func TestALargeEventOfAnotherKeyIsRedrivenWithItsData(t *testing.T) {
	for name, edit := range map[string]func(int, *channel.Subscription){"no sink": nil, "a sink": deadLettersToSink} {
		bubble(t, name, func(t *testing.T) {
			w := newPayloadWorld(t)
			defer func() { w.stop() }()
			var got [][]byte
			w.step("http://s0", keeping(&got))
			w.step("http://sink", accept)
			c, data := sequence(1, channel.Always, edit), randomBytes(1, 10*threshold)
			w.apply(pausing(c, "u0")...)
			w.publish("c0", w.large("1", data))
			w.sleep(time.Minute)
			w.stop()
			time.Sleep(3 * payloadTTL) // from now on only a record keeps the payload
			w.start()
			w.restartWithKeys(otherKey, c)
			w.wantLettersThatNameTheKey(1)
			w.redriveAll()
			w.wantLettersThatNameTheKey(1)
			w.sweep(c...)
			w.restartWithKeys(formerKey, c)
			w.wantLettersThatNameTheKey(1)
			w.redriveAll()
			w.wantAt("http://sink")
			wantData(t, got, data)
		})
	}
}

func TestALargeEventOfAnotherKeyReachesTheSinkIfNoLettersAreKept(t *testing.T) {
	bubble(t, "", func(t *testing.T) {
		w := newPayloadWorld(t)
		defer func() { w.stop() }()
		w.step("http://sink", accept)
		c := sequence(1, channel.Always, deadLettersToSink)
		c[0].KeepDeadLetters = -1
		w.apply(pausing(c, "u0")...)
		w.publish("c0", w.large("1", randomBytes(1, 10*threshold)))
		w.restartWithKeys(otherKey, c)
		if calls := w.called("http://sink"); len(calls) != 1 || calls[0].event.Size() != 0 {
			t.Fatalf("the sink has got %+v, want the event without its data", calls)
		}
	})
}

func TestALargeEventOfAnotherKeyIsRedrivenToEachTrigger(t *testing.T) {
	bubble(t, "", func(t *testing.T) {
		w := newPayloadWorld(t)
		defer func() { w.stop() }()
		var got [2][][]byte
		w.step("http://t0", keeping(&got[0]))
		w.step("http://t1", keeping(&got[1]))
		c := broker(t, channel.Always, [2]string{"t0", ev("1").Type}, [2]string{"t1", ev("1").Type})
		data := randomBytes(1, 10*threshold)
		w.apply(pausing(c, "b")...)
		w.publish("b", w.large("1", data))
		w.restartWithKeys(otherKey, c)
		w.wantLettersThatNameTheKey(2)
		w.restartWithKeys(formerKey, c)
		w.redriveAll()
		w.sleep(time.Minute)
		wantData(t, got[0], data)
		wantData(t, got[1], data)
	})
}

func TestADeadLetterOfAnotherKeyKeepsItsReason(t *testing.T) {
	bubble(t, "", func(t *testing.T) {
		w := newPayloadWorld(t)
		defer func() { w.stop() }()
		w.step("http://s0", status(400, "no such order"))
		c := sequence(1, channel.Always, nil)
		w.apply(c...)
		w.publish("c0", ev("1"))
		w.sleep(time.Minute)
		was := w.allLetters()[0]
		w.restartWithKeys(otherKey, c)
		if is := w.allLetters()[0]; is.Reason != was.Reason+" (signed with another key)" || is.Status != 400 || is.Answer != "no such order" {
			t.Errorf("the letter was %+v, and is %+v", was.DeadLetter, is.DeadLetter)
		}
	})
}

func TestALateAnswerToAWaitOfAnotherKeyIsRedriven(t *testing.T) {
	for _, size := range []int{1, 10 * threshold} {
		for name, edit := range map[string]func(int, *channel.Subscription){"no sink": func(int, *channel.Subscription) {}, "a sink": deadLettersToSink} {
			bubble(t, fmt.Sprint(size, " bytes, ", name), func(t *testing.T) {
				w, c := lateWorld(t, func(c []*channel.Channel) { edit(1, c[1].Subscriptions[0]) })
				defer func() { w.stop() }()
				var got [][]byte
				w.step("http://s2", keeping(&got))
				w.step("http://sink", accept)
				w.publish("c0", ev("1"))
				link, answer := w.links("http://s1")[0], ev("late")
				data := randomBytes(1, size)
				if answer.Data = data; size > threshold {
					answer.Data, answer.Payload = nil, w.payload("ns/"+c[1].Name, data)
				}
				w.apply(pausing(c, "u1")...)
				w.sleep(time.Minute)
				w.answer(link, answer)
				w.restartWithKeys(otherKey, c)
				w.wantLettersThatNameTheKey(1)
				w.restartWithKeys(formerKey, c)
				w.redriveAll()
				w.sleep(time.Minute)
				wantData(t, got, data)
			})
		}
	}
}
