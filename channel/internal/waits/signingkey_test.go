package waits_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/callers"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/flow"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
	"github.com/sidestep-dev/sidestep/channel/join"
	"github.com/sidestep-dev/sidestep/claimcheck"
)

const (
	formerKey = "0123456789abcdef0123456789abcdef" // the default key of every World
	otherKey  = "another key, which knows nothing of the former one"
)

// restartWith restarts the dispatcher with the given signing key, and lets it work for a minute.
func restartWith(w *PayloadWorld, key string, table []*channel.Channel) {
	w.Sleep(time.Minute)
	w.Stop()
	w.Start(func(c *channel.Config) { c.Claims, c.Key = w.Claims, []byte(key) })
	w.Apply(table...)
	w.Sleep(time.Minute)
}

func wantLettersThatNameTheKey(w *PayloadWorld, n int) {
	w.World.T.Helper()
	all := w.AllLetters()
	for _, l := range all {
		if l.Cause != "other-key" || !strings.Contains(l.Reason, "--key") {
			w.World.T.Errorf("a dead letter says %s: %s", l.Cause, l.Reason)
		}
	}
	if len(all) != n {
		w.World.T.Fatalf("%d dead letters, want %d", len(all), n)
	}
}

func TestSigningKey_ANestedEventOfAnotherKeyIsADeadLetterUntilItIsRedriven(t *testing.T) {
	for key, returned := range map[string][]string{formerKey: {"s4[{order 7}]"}, otherKey: nil} {
		Bubble(t, fmt.Sprint("the key is back: ", key == formerKey), func(t *testing.T) {
			w := NewPayloadWorld(t)
			defer func() { w.Stop() }()
			c := Nested(w, channel.Always)
			w.Apply(Pausing(c, "u3")...)
			w.Publish("c0", WithOrder("1"))
			restartWith(w, otherKey, c)
			wantLettersThatNameTheKey(w, 1)
			w.WantAt("http://s3")
			restartWith(w, key, c)
			w.RedriveAll()
			w.WantAt("http://s4", "s3[]")
			w.WantAt("http://s2", returned...)
			w.WantLetters()
		})
	}
}

func TestSigningKey_PartsAreJoinedOnceTheKeyIsRestored(t *testing.T) {
	Bubble(t, "", func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer func() { w.Stop() }()
		w.Step("http://b0", AnswerAs("b0"))
		w.Step("http://b1", AnswerAs("b1"))
		w.Step("http://reply", Accept)
		c := Joining(2, &join.Spec{Within: time.Hour})
		w.Apply(Pausing(c, "b1")...)
		w.Publish("p", NewEvent("1"))
		restartWith(w, otherKey, c)
		wantLettersThatNameTheKey(w, 1)
		restartWith(w, formerKey, c)
		w.RedriveAll()
		w.WantJoined(time.Minute, "1 b0:1 b1:1")
	})
}

// The joined event inherits a signed context from one of its parts. That signature must stay valid although the event's id differs.
func TestSigningKey_ANestedJoinOfAnotherKeyReturnsOnceTheKeyIsBack(t *testing.T) {
	Bubble(t, "", func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer func() { w.Stop() }()
		c := append(Nested(w, channel.Always), Joining(2, &join.Spec{Within: time.Hour, Continue: true})...)
		c[1].Subscriptions[0].Calls = "ns/p"
		w.Step("http://b0", AnswerAs("b0"))
		w.Step("http://reply", Accept)
		c = Pausing(c, "b1")
		w.Apply(c...)
		w.Publish("c0", NewEvent("1"))
		restartWith(w, otherKey, c)
		w.Sleep(time.Hour)
		wantLettersThatNameTheKey(w, 1)
		restartWith(w, formerKey, c)
		w.RedriveAll()
		w.WantJoined(time.Minute, "s0 b0:s0 b1=missing")
		if calls := w.Called("http://s2"); len(calls) != 1 || calls[0].Event.Type != join.Type {
			t.Errorf("the outer flow's last step got %+v", calls)
		}
	})
}

func TestSigningKey_AJoinOfAnotherKeyAnswersItsCallerAndNotThroughItsReply(t *testing.T) {
	Bubble(t, "", func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer func() { w.Stop() }()
		w.Step("http://b0", AnswerAs("b0"))
		w.Step("http://reply", Accept)
		c := Joining(2, &join.Spec{Within: time.Hour, Continue: true})
		c[0].Name = "c0"
		c = Pausing(c, "b1")
		w.Apply(c...)
		// Give the event an outer join, so that it cannot continue while the signature of its context cannot be verified.
		caller := callers.Of("ns", "1")
		w.Publish("c0", flow.Context{Caller: caller, Joins: "outer"}.On(NewEvent("1")))
		restartWith(w, otherKey, c)
		w.Sleep(time.Hour)
		wantLettersThatNameTheKey(w, 1)
		restartWith(w, formerKey, c)
		w.RedriveAll()
		w.Sleep(time.Minute)
		call := w.Dispatcher.Calls().Resume(caller)
		defer call.Close()
		if a, err := call.Look(t.Context()); err != nil || a.Event == nil {
			t.Errorf("the caller has %+v, %v", a, err)
		}
		if got := w.Called("http://reply"); len(got) != 1 || flow.ContextOf(got[0].Event).Caller.ID != "" {
			t.Errorf("the reply has got %+v, want one event without a caller", got)
		}
	})
}

func TestSigningKey_AWaitOfAnotherKeyNamesTheKeyAndIsRedrivenWithANewLink(t *testing.T) {
	Bubble(t, "", func(t *testing.T) {
		w, c := LateWorld(t)
		defer func() { w.Stop() }()
		w.Publish("c0", NewEvent("1"))
		restartWith(w, otherKey, c)
		w.Sleep(30 * time.Minute)
		wantLettersThatNameTheKey(w, 1)
		restartWith(w, formerKey, c)
		w.RedriveAll()
		w.Answer(w.Links("http://s1")[1], NewEvent("late"))
		w.WantAt("http://s2", "late[]")
	})
}

func TestSigningKey_AnEventThatHasOnlyACallerContinuesWithAnotherKey(t *testing.T) {
	Bubble(t, "", func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer func() { w.Stop() }()
		w.Step("http://s0", Accept)
		c := Sequence(1, channel.Always, nil)
		w.Apply(Pausing(c, "u0")...)
		w.Ask(NewEvent("1"))
		restartWith(w, otherKey, c)
		w.WantAt("http://s0", "1[]")
		w.WantLetters()
	})
}

// restartWithKeys is like restartWith, but also replaces the key that signs payload references and answer links.
func restartWithKeys(w *PayloadWorld, key string, table []*channel.Channel) {
	t := w.World.T
	t.Helper()
	claimKey := key
	if key == formerKey {
		claimKey = strings.Repeat("k", 32) // the default payload key in tests
	}
	keys, err := claimcheck.NewKeys([]byte(claimKey))
	if err == nil {
		w.Checkroom, err = claimcheck.New(claimcheck.Config{Stores: map[string]claimcheck.Store{"main": w.Blobs}, Current: "main", Keys: keys, TTL: PayloadTTL})
	}
	if err == nil {
		w.Claims, err = channel.NewClaims(ClaimsConfig(w.Checkroom, LinkTTL))
	}
	if err != nil {
		t.Fatal(err)
	}
	restartWith(w, key, table)
}

func deadLettersToSink(_ int, s *channel.Subscription) {
	s.DeadLetter = &channel.Destination{Target: egress.Target{URL: "http://sink"}}
}

func TestSigningKey_ALargeEventOfAnotherKeyIsRedrivenWithItsData(t *testing.T) {
	for name, edit := range map[string]func(int, *channel.Subscription){"no sink": nil, "a sink": deadLettersToSink} {
		Bubble(t, name, func(t *testing.T) {
			w := NewPayloadWorld(t)
			defer func() { w.Stop() }()
			var got [][]byte
			w.Step("http://s0", Keeping(&got))
			w.Step("http://sink", Accept)
			c, data := Sequence(1, channel.Always, edit), RandomBytes(1, 10*Threshold)
			w.Apply(Pausing(c, "u0")...)
			w.Publish("c0", w.Large("1", data))
			w.Sleep(time.Minute)
			w.Stop()
			time.Sleep(3 * PayloadTTL) // past its TTL, the payload stays only because a record refers to it
			w.Start()
			restartWithKeys(w, otherKey, c)
			wantLettersThatNameTheKey(w, 1)
			w.RedriveAll()
			wantLettersThatNameTheKey(w, 1)
			w.Sweep(c...)
			restartWithKeys(w, formerKey, c)
			wantLettersThatNameTheKey(w, 1)
			w.RedriveAll()
			w.WantAt("http://sink")
			WantData(t, got, data)
		})
	}
}

func TestSigningKey_ALargeEventOfAnotherKeyReachesTheSinkIfNoLettersAreKept(t *testing.T) {
	Bubble(t, "", func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer func() { w.Stop() }()
		w.Step("http://sink", Accept)
		c := Sequence(1, channel.Always, deadLettersToSink)
		c[0].KeepDeadLetters = -1
		w.Apply(Pausing(c, "u0")...)
		w.Publish("c0", w.Large("1", RandomBytes(1, 10*Threshold)))
		restartWithKeys(w, otherKey, c)
		if calls := w.Called("http://sink"); len(calls) != 1 || calls[0].Event.Size() != 0 {
			t.Fatalf("the sink has got %+v, want the event without its data", calls)
		}
	})
}

func TestSigningKey_ALargeEventOfAnotherKeyIsRedrivenToEachTrigger(t *testing.T) {
	Bubble(t, "", func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer func() { w.Stop() }()
		var got [2][][]byte
		w.Step("http://t0", Keeping(&got[0]))
		w.Step("http://t1", Keeping(&got[1]))
		c := Broker(t, channel.Always, [2]string{"t0", NewEvent("1").Type}, [2]string{"t1", NewEvent("1").Type})
		data := RandomBytes(1, 10*Threshold)
		w.Apply(Pausing(c, "b")...)
		w.Publish("b", w.Large("1", data))
		restartWithKeys(w, otherKey, c)
		wantLettersThatNameTheKey(w, 2)
		restartWithKeys(w, formerKey, c)
		w.RedriveAll()
		w.Sleep(time.Minute)
		WantData(t, got[0], data)
		WantData(t, got[1], data)
	})
}

func TestSigningKey_ADeadLetterOfAnotherKeyKeepsItsReason(t *testing.T) {
	Bubble(t, "", func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer func() { w.Stop() }()
		w.Step("http://s0", Status(400, "no such order"))
		c := Sequence(1, channel.Always, nil)
		w.Apply(c...)
		w.Publish("c0", NewEvent("1"))
		w.Sleep(time.Minute)
		was := w.AllLetters()[0]
		restartWithKeys(w, otherKey, c)
		if is := w.AllLetters()[0]; is.Reason != was.Reason+" (signed with another key)" || is.Status != 400 || is.Answer != "no such order" {
			t.Errorf("the letter was %+v, and is %+v", was.DeadLetter, is.DeadLetter)
		}
	})
}

func TestSigningKey_ALateAnswerToAWaitOfAnotherKeyIsRedriven(t *testing.T) {
	for _, size := range []int{1, 10 * Threshold} {
		for name, edit := range map[string]func(int, *channel.Subscription){"no sink": func(int, *channel.Subscription) {}, "a sink": deadLettersToSink} {
			Bubble(t, fmt.Sprint(size, " bytes, ", name), func(t *testing.T) {
				w, c := LateWorld(t, func(c []*channel.Channel) { edit(1, c[1].Subscriptions[0]) })
				defer func() { w.Stop() }()
				var got [][]byte
				w.Step("http://s2", Keeping(&got))
				w.Step("http://sink", Accept)
				w.Publish("c0", NewEvent("1"))
				link, answer := w.Links("http://s1")[0], NewEvent("late")
				data := RandomBytes(1, size)
				if answer.Data = data; size > Threshold {
					answer.Data, answer.Payload = nil, w.Payload("ns/"+c[1].Name, data)
				}
				w.Apply(Pausing(c, "u1")...)
				w.Sleep(time.Minute)
				w.Answer(link, answer)
				restartWithKeys(w, otherKey, c)
				wantLettersThatNameTheKey(w, 1)
				restartWithKeys(w, formerKey, c)
				w.RedriveAll()
				w.Sleep(time.Minute)
				WantData(t, got, data)
			})
		}
	}
}

func TestSigningKey_ALateAnswerIsDeliveredOnceTheKeyIsRestored(t *testing.T) {
	Bubble(t, "a step", func(t *testing.T) {
		w, c := LateWorld(t)
		defer func() { w.Stop() }()
		answer := w.Ask(NewEvent("1"))
		link := w.Links("http://s1")[0]
		restartWith(w, otherKey, c)
		w.Answer(link, NewEvent("late"))
		w.Sleep(time.Minute)
		wantLettersThatNameTheKey(w, 1)
		restartWith(w, formerKey, c)
		w.RedriveAll()
		w.WantAt("http://s2", "late[]")
		if got := answer(); got != "end" {
			t.Errorf("the caller has %q", got)
		}
	})
	Bubble(t, "a branch", func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer func() { w.Stop() }()
		c := Joining(2, &join.Spec{Within: time.Hour})
		c[2].Subscriptions[0].AnswersWithin = time.Hour
		w.Step("http://b0", AnswerAs("b0"))
		w.Step("http://b1", Accept)
		w.Step("http://reply", Accept)
		w.Apply(c...)
		w.Publish("p", NewEvent("1"))
		link := w.Links("http://b1")[0]
		restartWith(w, otherKey, c)
		w.Answer(link, NewEvent("late"))
		restartWith(w, formerKey, c)
		w.RedriveAll()
		w.WantJoined(time.Minute, "1 b0:1 late")
	})
}
