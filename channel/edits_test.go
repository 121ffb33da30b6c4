package channel_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
)

// steps is a Sequence of steps at http://<letter>.
func steps(letters string, policy egress.Policy) []*channel.Channel {
	return sequence(len(letters), channel.Never, func(i int, s *channel.Subscription) {
		s.Subscriber.URL, s.Policy = "http://"+letters[i:i+1], policy
		s.Part = channel.Part{Flow: "s", Number: i}
	})
}

// The event waits in memory for its next attempt, or in a side log.
func TestAnEventKeepsItsAttemptsWhenItsStepMoves(t *testing.T) {
	for _, pause := range []time.Duration{time.Second / 2, time.Minute} {
		bubble(t, fmt.Sprint(pause), func(t *testing.T) {
			w := newWorld(t)
			defer w.stop()
			w.step("http://a", passOn(0))
			w.step("http://b", status(500, "no"))
			w.step("http://x", passOn(0))
			p := egress.Policy{Retry: 4, Delay: pause, Backoff: egress.Linear}
			w.apply(steps("ab", p)...)
			w.publish("c0", ev("1"))
			time.Sleep(pause * 4) // two attempts more, after 1 and 3 pauses
			w.apply(steps("xab", p)...)
			time.Sleep(pause * 100)
			if n := len(w.called("http://b")); n != 5 {
				t.Errorf("the step was called %d times, want once and 4 times more", n)
			}
			if a, x := len(w.called("http://a")), len(w.called("http://x")); a != 1 || x != 0 {
				t.Errorf("the steps before it were called %d and %d times, want 1 and 0", a, x)
			}
			w.publish("c0", ev("2"))
			time.Sleep(time.Second)
			if n := len(w.called("http://x")); n != 1 {
				t.Errorf("a new event came to the new step %d times, want once", n)
			}
		})
	}
}

// wayWorld has the steps a to e, x and y, which add their letter to an event's type. The step b fails with a status until
// heal is called. ways returns the types of the events that have reached the reply.
type wayWorld struct{ *world }

func newWayWorld(t *testing.T, failure int) wayWorld {
	w := wayWorld{newWorld(t)}
	w.heal("abcdexy")
	w.step("http://b", status(failure, "no"))
	w.step("http://end", accept)
	return w
}

func (w wayWorld) heal(letters string) {
	for _, letter := range letters {
		w.step("http://"+string(letter), reply(func(in *event.Event) *event.Event {
			out := *in
			out.Type += string(letter)
			return &out
		}))
	}
}

// edit applies versions one after the other. Positions that the flow has lost stay in the table.
func (w wayWorld) edit(versions ...string) {
	for _, letters := range versions {
		table := steps(letters, egress.Policy{Retry: 100, Delay: time.Minute, Backoff: egress.Linear})
		table[len(table)-1].Subscriptions[0].Reply = toURL("end")
		v := w.d.Hold()
		former := v.Table().Channels
		v.Release()
		for _, c := range former[min(len(table), len(former)):] {
			lost := *c
			lost.Draining, table = true, append(table, &lost)
		}
		w.apply(table...)
	}
}

func (w wayWorld) ways() string {
	time.Sleep(time.Hour)
	synctest.Wait()
	var all []string
	for _, c := range w.called("http://end") {
		all = append(all, c.event.Type[1:])
	}
	return strings.Join(all, " ")
}

// The event waits for another attempt at b, or is a dead letter there and is redriven, when the flow is edited.
func TestAnEventKeepsItsWay(t *testing.T) {
	for _, tt := range []struct{ name, versions, want string }{
		{"its step is removed", "abc ac", "ac"},
		{"its step and all behind it are removed", "abc a", "a"},
		{"its step is removed with its position", "acb ac", "ac"},
		{"its step is removed, and others are appended", "acb ac acd", "acd"},
		{"the first step is removed", "bac ac", "ac"},
		{"a later step is put in front of it", "abcd acbd", "abcd"},
		{"a step that it has passed is put behind it", "abc bac", "abc"},
		{"the order is reversed", "abcd dcba", "abcd"},
		{"steps behind it are swapped", "abcd abdc", "abcd"},
		{"a step is inserted behind it", "abc abxc", "abxc"},
		{"a step is inserted before it", "abc axbc", "abc"},
		{"its step gets another address, and a new neighbour", "abc ayc axyc", "ayc"},
		{"its step is removed, and another takes the place", "abc ac axc", "axc"},
		{"its step is removed and put back elsewhere", "abc ac bac", "abc"},
		{"its step gets another address while its neighbours are swapped", "abcd cya", "ayc"},
		{"one edit removes a step that it owes, and adds one that it will meet", "abcd abdx", "abdx"},
		{"one edit removes a step that it has passed, and adds one", "abcd bcxd", "abcd"},
		{"its address is there twice", "abca abc", "abc"},
		{"it has passed an address that is there twice", "abca bca", "abca"},
	} {
		for _, failure := range []int{500, 400} {
			bubble(t, fmt.Sprint(tt.name, ", after ", failure), func(t *testing.T) {
				w, versions := newWayWorld(t, failure), strings.Fields(tt.versions)
				defer w.stop()
				w.edit(versions[0])
				w.publish("c0", ev("1"))
				time.Sleep(time.Second)
				w.edit(versions[1:]...)
				w.heal("b")
				time.Sleep(time.Second)
				w.redrive(channel.LetterChoice{SkipRemoved: true}, 0)
				if got := w.ways(); got != tt.want {
					t.Errorf("%s: the event has gone %q, want %q", tt.versions, got, tt.want)
				}
			})
		}
	}
}

func TestAnEventIsADeadLetterIfOneEditLeavesOpenWhichStepIsWhich(t *testing.T) {
	for name, tt := range map[string]struct{ before, after, want string }{
		"the step that it has called":                   {"abc", "axyc", "axyc"},
		"its step, which may have moved":                {"abc", "xac", "axc"},
		"a step that it owes, while it keeps its order": {"abcd", "bxyda", "abxyd"},
	} {
		bubble(t, name, func(t *testing.T) {
			w := newWayWorld(t, 500)
			defer w.stop()
			w.edit(tt.before)
			w.publish("c0", ev("1"))
			time.Sleep(time.Second)
			w.edit(tt.after)
			w.heal("b")
			if got, letters := w.ways(), w.allLetters(); got != "" || len(letters) != 1 || !strings.Contains(letters[0].Reason, "redrive") {
				t.Fatalf("the event has gone %q, and the dead letters are %+v", got, letters)
			}
			w.redrive(channel.LetterChoice{}, 0)
			if got := w.ways(); got != tt.want {
				t.Errorf("the redriven event has gone %q, want %q", got, tt.want)
			}
		})
	}
}

func TestADeadLetterOfAnUnclearEditKeepsTheAnswerOfItsStep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWayWorld(t, 500)
		defer w.stop()
		w.step("http://b", after(time.Minute, passOn(1)))
		w.edit("abcd")
		w.publish("c0", ev("1"))
		time.Sleep(time.Second)
		w.edit("bxyda")
		if got, letters := w.ways(), w.allLetters(); got != "" || len(letters) != 1 || !strings.Contains(letters[0].Reason, "redrive") {
			t.Fatalf("the event has gone %q, and the dead letters are %+v", got, letters)
		}
		w.redrive(channel.LetterChoice{}, 0)
		if got, calls := w.ways(), len(w.called("http://b")); got != "a>1xyd" || calls != 1 {
			t.Errorf("the redriven event has gone %q, with %d calls of b", got, calls)
		}
	})
}

func TestACallThatOutlastsAnEditGoesOnByTheNewVersion(t *testing.T) {
	for name, tt := range map[string]struct {
		status     int
		edit, want string
	}{
		"the next step is removed":             {200, "abd", "abd"},
		"its step is removed":                  {200, "acd", "abcd"},
		"its step is removed, and refuses":     {400, "acd", ""},
		"its step is the last one now":         {200, "acdb", "abcd"},
		"all steps behind it are removed":      {200, "a", "ab"},
		"its position is gone, its step stays": {200, "b", "ab"},
	} {
		bubble(t, name, func(t *testing.T) {
			w := newWayWorld(t, 500)
			defer w.stop()
			w.step("http://b", after(10*time.Minute-time.Second, func(q *egress.Request) egress.Result {
				if tt.status != 200 {
					return status(tt.status, "no")(q)
				}
				out := *q.Event
				out.Type += "b"
				return egress.Result{Status: 200, Reply: &out}
			}))
			w.edit("abcd")
			w.publish("c0", ev("1"))
			time.Sleep(time.Second)
			w.edit(tt.edit)
			if got, calls := w.ways(), len(w.called("http://b")); got != tt.want || calls != 1 {
				t.Errorf("the event has gone %q with %d calls of b, want %q with one", got, calls, tt.want)
			}
		})
	}
}

// In another order a step would get the same key with other data, and answer with what it has made of the first.
func TestAnEventThatBeginsAgainAfterACrashKeepsItsOrder(t *testing.T) {
	for name, tt := range map[string]struct{ before, during, after, want string }{
		"steps are swapped during the call":                {"abc", "abc", "cba", "abc"},
		"steps are swapped before it, and again during it": {"abc", "cba", "bac", "cba"},
	} {
		bubble(t, name, func(t *testing.T) {
			w := newWayWorld(t, 500)
			defer func() { w.stop() }()
			w.heal("b")
			w.step("http://"+tt.during[:1], after(time.Minute, status(500, "")))
			w.apply(pausing(steps(tt.before, egress.Policy{}), "u0")...)
			w.publish("c0", ev("1"))
			w.edit(tt.during)
			time.Sleep(time.Second)
			w.apply() // the call is cut off, and its record comes again
			w.heal(tt.during[:1])
			w.edit(tt.after)
			if got := w.ways(); got != tt.want {
				t.Errorf("the event has gone %q, want %q", got, tt.want)
			}
		})
	}
}

func TestADeadLetterKeepsItsKeyIfItsStepIsRemovedWhileTheSinkFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, keys := newWayWorld(t, 400), make(map[string]int)
		defer w.stop()
		w.step("http://sink", func(q *egress.Request) egress.Result {
			w.mu.Lock()
			defer w.mu.Unlock()
			keys[q.IdempotencyKey]++
			return status(500, "no")(q)
		})
		for _, letters := range []string{"abc", "ac"} {
			table := steps(letters, egress.Policy{Retry: 100, Delay: time.Minute, Backoff: egress.Linear})
			table[1].Subscriptions[0].DeadLetter = toURL("sink")
			if w.apply(table...); letters == "abc" {
				w.publish("c0", ev("1"))
			}
			time.Sleep(time.Hour)
		}
		w.mu.Lock()
		defer w.mu.Unlock()
		if len(keys) != 1 {
			t.Errorf("the sink has got these keys: %v", keys)
		}
	})
}

// On a cluster the channels of a Sequence come and go one by one.
func TestAHalfAppliedVersionRemovesNoStep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWayWorld(t, 500)
		defer w.stop()
		w.edit("abc")
		w.publish("c0", ev("1"))
		time.Sleep(time.Second)
		w.heal("b")
		half := steps("bac", egress.Policy{})[:2]
		half[1].Subscriptions[0].Reply.Channel = "ns/s-2"
		w.apply(half...)
		if got := w.ways(); got != "" {
			t.Fatalf("the event has gone %q", got)
		}
		w.edit("bac")
		if got := w.ways(); got != "abc" {
			t.Errorf("the event has gone %q", got)
		}
	})
}

// The log of a removed step is deleted soon, while the event is due in an hour.
func TestWaitingEventsLeaveTheLogOfARemovedStepAtOnce(t *testing.T) {
	bubble(t, "", func(t *testing.T) {
		w := newWorld(t)
		defer w.stop()
		w.step("http://a", passOn(0))
		w.step("http://b", passOn(0))
		w.step("http://c", status(500, "no"))
		p := egress.Policy{Retry: 100, Delay: time.Hour, Backoff: egress.Linear}
		was := steps("abc", p)
		w.apply(was...)
		w.publish("c0", ev("1"))
		time.Sleep(time.Minute)
		last := *was[2]
		last.Draining = true
		w.apply(append(steps("ac", p), &last)...)
		time.Sleep(10 * time.Second)
		if before, now := w.lag("c2", "u2"), w.lag("c1", "u1"); before != 0 || now != 1 {
			t.Errorf("%d events wait in the log of the removed step, and %d in that of the one that is left; want 0 and 1", before, now)
		}
		w.step("http://c", accept)
		time.Sleep(2 * time.Hour)
		if n := len(w.called("http://c")); n != 2 {
			t.Errorf("the step was called %d times, want twice", n)
		}
	})
}

// The flow has one number less, and the last step has another one.
func TestDeadLettersLeaveTheLogOfARemovedStep(t *testing.T) {
	bubble(t, "", func(t *testing.T) {
		w := newWorld(t)
		defer w.stop()
		w.step("http://a", passOn(0))
		w.step("http://b", passOn(0))
		w.step("http://c", status(400, "not that one"))
		was := steps("abc", egress.Policy{})
		w.apply(was...)
		w.publish("c0", ev("1"))
		time.Sleep(time.Minute)
		last := *was[2]
		last.Draining = true
		w.apply(append(steps("bc", egress.Policy{}), &last)...)
		time.Sleep(10 * time.Second)
		w.apply(steps("bc", egress.Policy{})...)
		letters := w.letters(channel.DeadLetterQuery{})
		if len(letters) != 1 || letters[0].Subscription != "ns/seq-1" || letters[0].Status != 400 || letters[0].Answer != "not that one" {
			t.Fatalf("there are %+v, want one of the step that is left", letters)
		}
		w.step("http://c", accept)
		w.redrive(channel.LetterChoice{}, 0)
		time.Sleep(time.Second)
		if n := len(w.called("http://c")); n != 2 {
			t.Errorf("the step was called %d times, want twice", n)
		}
	})
}
