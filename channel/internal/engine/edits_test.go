package engine_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend/faultbackend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/internal/testing/testlog"
)

// Test both places where an event can wait for a retry: in memory (short pause) and in a side log (long pause).
func TestEdits_AnEventKeepsItsAttemptsWhenItsStepMoves(t *testing.T) {
	for _, pause := range []time.Duration{time.Second / 2, time.Minute} {
		Bubble(t, fmt.Sprint(pause), func(t *testing.T) {
			w := NewWorld(t)
			defer w.Stop()
			w.Step("http://a", PassOn(0))
			w.Step("http://b", Status(500, "no"))
			w.Step("http://x", PassOn(0))
			p := egress.Policy{Retry: 4, Delay: pause, Backoff: egress.Linear}
			w.Apply(Steps("ab", p)...)
			w.Publish("c0", NewEvent("1"))
			time.Sleep(pause * 4) // time for two retries, at 1 and 3 times the delay
			w.Apply(Steps("xab", p)...)
			time.Sleep(pause * 100)
			if n := len(w.Called("http://b")); n != 5 {
				t.Errorf("the step was called %d times, want once and 4 times more", n)
			}
			if a, x := len(w.Called("http://a")), len(w.Called("http://x")); a != 1 || x != 0 {
				t.Errorf("the steps before it were called %d and %d times, want 1 and 0", a, x)
			}
			w.Publish("c0", NewEvent("2"))
			time.Sleep(time.Second)
			if n := len(w.Called("http://x")); n != 1 {
				t.Errorf("a new event came to the new step %d times, want once", n)
			}
		})
	}
}

func routesOf(w EditWorld) string {
	time.Sleep(time.Hour)
	synctest.Wait()
	var all []string
	for _, c := range w.Called("http://end") {
		all = append(all, c.Event.Type[1:])
	}
	return strings.Join(all, " ")
}

// The flow changes while an event is stuck at step b, awaiting a retry or a redrive. Each letter in the table is a step.
func TestEdits_AWaitingEventKeepsItsRoute(t *testing.T) {
	for _, tt := range []struct{ name, versions, want string }{
		{"its step is removed", "abc ac", "ac"},
		{"its step and all behind it are removed", "abc a", "a"},
		{"its step is removed with its position", "acb ac", "ac"},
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
			Bubble(t, fmt.Sprint(tt.name, ", after ", failure), func(t *testing.T) {
				w, versions := NewEditWorld(t, failure), strings.Fields(tt.versions)
				defer w.Stop()
				w.Edit(versions[0])
				w.Publish("c0", NewEvent("1"))
				time.Sleep(time.Second)
				for _, version := range versions[1:] {
					w.Edit(version)
					synctest.Wait()
				}
				w.Heal("b")
				time.Sleep(time.Second)
				w.Redrive(channel.LetterChoice{SkipRemoved: true}, 0)
				if got := routesOf(w); got != tt.want {
					t.Errorf("%s: the event has gone %q, want %q", tt.versions, got, tt.want)
				}
			})
		}
	}
}

// A retry does not wait at a position that the flow has lost, so it has left before the second edit. A dead letter is still there.
func TestEdits_StepsAreAppendedAfterTheLastStepWasRemoved(t *testing.T) {
	for failure, want := range map[int]string{500: "ac", 400: "acd"} {
		Bubble(t, fmt.Sprint("after ", failure), func(t *testing.T) {
			w := NewEditWorld(t, failure)
			defer w.Stop()
			w.Edit("acb")
			w.Publish("c0", NewEvent("1"))
			for _, version := range []string{"ac", "acd"} {
				time.Sleep(15 * time.Second) // both edits precede the retry, which is due after a minute
				w.Edit(version)
			}
			time.Sleep(time.Second)
			w.Redrive(channel.LetterChoice{SkipRemoved: true}, 0)
			if got := routesOf(w); got != want {
				t.Errorf("the event has gone %q, want %q", got, want)
			}
		})
	}
}

func TestEdits_AnAmbiguousEditCausesADeadLetter(t *testing.T) {
	for name, tt := range map[string]struct{ before, after, want string }{
		"the step that it has called":                   {"abc", "axyc", "axyc"},
		"its step, which may have moved":                {"abc", "xac", "axc"},
		"a step that it owes, while it keeps its order": {"abcd", "bxyda", "abxyd"},
	} {
		Bubble(t, name, func(t *testing.T) {
			w := NewEditWorld(t, 500)
			defer w.Stop()
			w.Edit(tt.before)
			w.Publish("c0", NewEvent("1"))
			time.Sleep(time.Second)
			w.Edit(tt.after)
			w.Heal("b")
			if got, letters := routesOf(w), w.AllLetters(); got != "" || len(letters) != 1 || !strings.Contains(letters[0].Reason, "redrive") {
				t.Fatalf("the event has gone %q, and the dead letters are %+v", got, letters)
			}
			w.Redrive(channel.LetterChoice{}, 0)
			if got := routesOf(w); got != tt.want {
				t.Errorf("the redriven event has gone %q, want %q", got, tt.want)
			}
		})
	}
}

func TestEdits_ADeadLetterOfAnUnclearEditKeepsTheAnswerOfItsStep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewEditWorld(t, 500)
		defer w.Stop()
		w.Step("http://b", After(time.Minute, PassOn(1)))
		w.Edit("abcd")
		w.Publish("c0", NewEvent("1"))
		time.Sleep(time.Second)
		w.Edit("bxyda")
		if got, letters := routesOf(w), w.AllLetters(); got != "" || len(letters) != 1 || !strings.Contains(letters[0].Reason, "redrive") {
			t.Fatalf("the event has gone %q, and the dead letters are %+v", got, letters)
		}
		w.Redrive(channel.LetterChoice{}, 0)
		if got, calls := routesOf(w), len(w.Called("http://b")); got != "a>1xyd" || calls != 1 {
			t.Errorf("the redriven event has gone %q, with %d calls of b", got, calls)
		}
	})
}

func TestEdits_ACallThatOutlastsAnEditContinuesWithTheNewVersion(t *testing.T) {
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
		Bubble(t, name, func(t *testing.T) {
			w := NewEditWorld(t, 500)
			defer w.Stop()
			w.Step("http://b", After(10*time.Minute-time.Second, func(q *egress.Request) egress.Result {
				if tt.status != 200 {
					return Status(tt.status, "no")(q)
				}
				out := *q.Event
				out.Type += "b"
				return egress.Result{Status: 200, Reply: &out}
			}))
			w.Edit("abcd")
			w.Publish("c0", NewEvent("1"))
			time.Sleep(time.Second)
			w.Edit(tt.edit)
			if got, calls := routesOf(w), len(w.Called("http://b")); got != tt.want || calls != 1 {
				t.Errorf("the event has gone %q with %d calls of b, want %q with one", got, calls, tt.want)
			}
		})
	}
}

// A redelivered event must visit its steps in the original order. Otherwise a step would get a known idempotency key with
// different data, and repeat its earlier answer.
func TestEdits_AnEventThatBeginsAgainAfterACrashKeepsItsOrder(t *testing.T) {
	for name, tt := range map[string]struct{ before, during, after, want string }{
		"steps are swapped during the call":                {"abc", "abc", "cba", "abc"},
		"steps are swapped before it, and again during it": {"abc", "cba", "bac", "cba"},
	} {
		Bubble(t, name, func(t *testing.T) {
			w := NewEditWorld(t, 500)
			defer func() { w.Stop() }()
			w.Heal("b")
			w.Step("http://"+tt.during[:1], After(time.Minute, Status(500, "")))
			w.Apply(Pausing(Steps(tt.before, egress.Policy{}), "u0")...)
			w.Publish("c0", NewEvent("1"))
			w.Edit(tt.during)
			time.Sleep(time.Second)
			w.Apply() // simulate a crash: an empty table aborts the call, so its record is redelivered
			w.Heal(tt.during[:1])
			w.Edit(tt.after)
			if got := routesOf(w); got != tt.want {
				t.Errorf("the event has gone %q, want %q", got, tt.want)
			}
		})
	}
}

// A waiting event takes a new order by being stored again. If a crash then loses the ack of its first record, there are two copies.
func TestEdits_CopiesOfAnEventAgreeOnTheOrderOfSteps(t *testing.T) {
	for name, tt := range map[string]struct {
		before, after, want string
		outage              time.Duration
	}{
		"the first copy took the new order":            {"cba", "cba", "cba cba", 0},
		"the steps are reordered again":                {"cba", "bac", "cba cba", 0},
		"the payload store is down":                    {"cba", "cba", "cba cba", time.Hour},
		"the first copy began before the edit":         {"abc", "cba", "abc abc", 0},
		"it began before, and the store is down after": {"abc", "cba", "abc abc", time.Hour},
	} {
		Bubble(t, name, func(t *testing.T) {
			losesAck := faultbackend.Script(faultbackend.Rule{Op: faultbackend.Ack, First: 1, Fault: faultbackend.Fault{Do: faultbackend.Drop}})
			w := NewPayloadWorld(t, func(c *channel.Config) { c.Backend = faultbackend.New(c.Backend, losesAck) })
			defer w.Stop()
			edits := EditWorld{World: w.World}
			edits.Heal("abc")
			w.Step("http://end", Accept)
			w.Apply(Pausing(Steps("abc", egress.Policy{}), "u0")...)
			w.Publish("c0", NewEvent("1"))
			edits.Edit(tt.before)
			w.Sleep(time.Second)
			if w.Crash(); tt.outage > 0 {
				w.Blobs.Down(claimcheck.ErrUnavailable)
			}
			w.Start(func(c *channel.Config) { c.Claims = w.Claims })
			edits.Edit(tt.after)
			w.Sleep(tt.outage)
			w.Blobs.SetPlan(nil)
			if got := routesOf(edits); got != tt.want {
				t.Errorf("the copies have gone %q, want %q", got, tt.want)
			}
		})
	}
}

func TestEdits_ADeadLetterKeepsItsKeyIfItsStepIsRemovedWhileTheSinkFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, keys := NewEditWorld(t, 400), make(map[string]int)
		defer w.Stop()
		w.Step("http://sink", func(q *egress.Request) egress.Result {
			w.Mu.Lock()
			defer w.Mu.Unlock()
			keys[q.IdempotencyKey]++
			return Status(500, "no")(q)
		})
		for _, letters := range []string{"abc", "ac"} {
			table := Steps(letters, egress.Policy{Retry: 100, Delay: time.Minute, Backoff: egress.Linear})
			table[1].Subscriptions[0].DeadLetter = ToURL("sink")
			if w.Apply(table...); letters == "abc" {
				w.Publish("c0", NewEvent("1"))
			}
			time.Sleep(time.Hour)
		}
		w.Mu.Lock()
		defer w.Mu.Unlock()
		if len(keys) != 1 {
			t.Errorf("the sink has got these keys: %v", keys)
		}
	})
}

// On Kubernetes, a Sequence's channels change one at a time. A step that is briefly missing must not count as removed.
func TestEdits_AHalfAppliedVersionRemovesNoStep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewEditWorld(t, 500)
		defer w.Stop()
		w.Edit("abc")
		w.Publish("c0", NewEvent("1"))
		time.Sleep(time.Second)
		w.Heal("b")
		half := Steps("bac", egress.Policy{})[:2]
		half[1].Subscriptions[0].Reply.Channel = "ns/s-2"
		w.Apply(half...)
		if got := routesOf(w); got != "" {
			t.Fatalf("the event has gone %q", got)
		}
		w.Edit("bac")
		if got := routesOf(w); got != "abc" {
			t.Errorf("the event has gone %q", got)
		}
	})
}

// An event that is due in an hour must move now, because the log of a removed step is deleted long before then.
func TestEdits_WaitingEventsLeaveTheLogOfARemovedStepAtOnce(t *testing.T) {
	Bubble(t, "", func(t *testing.T) {
		w := NewWorld(t)
		defer w.Stop()
		w.Step("http://a", PassOn(0))
		w.Step("http://b", PassOn(0))
		w.Step("http://c", Status(500, "no"))
		p := egress.Policy{Retry: 100, Delay: time.Hour, Backoff: egress.Linear}
		was := Steps("abc", p)
		w.Apply(was...)
		w.Publish("c0", NewEvent("1"))
		time.Sleep(time.Minute)
		last := *was[2]
		last.Draining = true
		w.Apply(append(Steps("ac", p), &last)...)
		time.Sleep(10 * time.Second)
		if before, now := w.Lag("c2", "u2"), w.Lag("c1", "u1"); before != 0 || now != 1 {
			t.Errorf("%d events wait in the log of the removed step, and %d in that of the one that is left; want 0 and 1", before, now)
		}
		w.Step("http://c", Accept)
		time.Sleep(2 * time.Hour)
		if n := len(w.Called("http://c")); n != 2 {
			t.Errorf("the step was called %d times, want twice", n)
		}
	})
}

// Shortening a flow deletes its last channel. The dead letters there must follow their step to its new channel.
func TestEdits_DeadLettersLeaveTheLogOfARemovedStep(t *testing.T) {
	Bubble(t, "", func(t *testing.T) {
		w := NewWorld(t)
		defer w.Stop()
		w.Step("http://a", PassOn(0))
		w.Step("http://b", PassOn(0))
		w.Step("http://c", Status(400, "not that one"))
		was := Steps("abc", egress.Policy{})
		w.Apply(was...)
		w.Publish("c0", NewEvent("1"))
		time.Sleep(time.Minute)
		last := *was[2]
		last.Draining = true
		w.Apply(append(Steps("bc", egress.Policy{}), &last)...)
		time.Sleep(10 * time.Second)
		w.Apply(Steps("bc", egress.Policy{})...)
		letters := w.Letters(channel.DeadLetterQuery{})
		if len(letters) != 1 || letters[0].Subscription != "ns/seq-1" || letters[0].Status != 400 || letters[0].Answer != "not that one" {
			t.Fatalf("there are %+v, want one of the step that is left", letters)
		}
		w.Step("http://c", Accept)
		w.Redrive(channel.LetterChoice{}, 0)
		time.Sleep(time.Second)
		if n := len(w.Called("http://c")); n != 2 {
			t.Errorf("the step was called %d times, want twice", n)
		}
	})
}

// Another dispatcher already has the new flow, and stores an event for a step that this dispatcher does not know yet.
func TestEdits_AnEventForANewStepWaitsForTheEditToArrive(t *testing.T) {
	for name, arrives := range map[string]bool{"it arrives": true, "it was undone": false} {
		Bubble(t, name, func(t *testing.T) {
			var log testlog.Buffer
			w := NewWorld(t, func(c *channel.Config) { c.Logger = log.Logger() })
			defer w.Stop()
			for _, letter := range []string{"a", "x", "b"} {
				w.Step("http://"+letter, PassOn(0))
			}
			w.Apply(Steps("ab", egress.Policy{})...)
			r := event.ToRecord(NewEvent("1"))
			r.Header = flow.StepsAt("http://a", "http://x", "http://b").AppendTo(r.Header)
			if err := w.Backend.Publish(t.Context(), "ns/c1", &r); err != nil {
				t.Fatal(err)
			}
			if time.Sleep(9 * time.Second); arrives {
				w.Apply(Steps("axb", egress.Policy{})...)
			}
			time.Sleep(time.Minute)
			if strings.Contains(log.String(), "this process has not read") == arrives {
				t.Errorf("want a warning only if the edit does not arrive; the log has %q", log.String())
			}
			x, b := len(w.Called("http://x")), len(w.Called("http://b"))
			if letters := len(w.Letters(channel.DeadLetterQuery{})); (x == 1) != arrives || x > 1 || b != 1 || letters > 0 {
				t.Errorf("the new step has %d calls, the next one %d, and there are %d dead letters", x, b, letters)
			}
		})
	}
}

// Step v is inserted into the outer flow while the inner flow (n) is finishing. The inner flow's answer must still go to z.
func TestEdits_AFlowThatReturnsDuringAnEditDoesNotGetItsOwnAnswer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		for _, letter := range []string{"v", "x", "z", "inner"} {
			w.Step("http://"+letter, FreshReply(letter))
		}
		w.World.Step("http://reply", After(time.Minute, Accept))
		withReply := func(letters string) []*channel.Channel {
			table := Lettered(letters)
			table[len(letters)].Subscriptions[0].Reply = &channel.Destination{Target: egress.Target{URL: "http://reply"}}
			return table
		}
		w.Apply(withReply("xnz")...)
		w.Publish("c0", NewEvent("1"))
		w.Sleep(time.Second)
		w.Apply(withReply("vxnz")...)
		w.Sleep(time.Hour)
		w.WantAt("http://inner", "x[]")
		w.WantAt("http://z", "inner[]")
	})
}

// The event was stored by another process, which has the branches in reverse order. If we moved the event, the two processes
// would move it back and forth forever.
func TestEdits_ABranchIsCalledInPlaceForAnEventOfAnUnknownVersion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewPayloadWorld(t)
		defer w.Stop()
		w.Step("http://a", Accept)
		w.Step("http://b", Accept)
		table := LetteredJoin("ab")
		for _, c := range table {
			c.Join = nil
		}
		w.Apply(table...)
		r := event.ToRecord(NewEvent("1"))
		r.Header = flow.StepsAt("http://b", "http://a").AppendTo(r.Header)
		if err := w.Backend.Publish(t.Context(), table[1].LogName(), &r); err != nil {
			t.Fatal(err)
		}
		w.Sleep(time.Minute)
		if a, b := len(w.Called("http://a")), len(w.Called("http://b")); a != 0 || b != 1 || slices.Contains(w.Endings(), channel.SetAside) {
			t.Errorf("a has %d calls and b %d, and the endings are %v; want one call of b, without a move", a, b, w.Endings())
		}
	})
}

// On Kubernetes, a change to a flow arrives in parts, so a step may reply to a new channel that has no subscription yet. A task
// that started before its record was stored switches to such a table midway, and must not lose its answer there.
func TestEdits_AHalfAppliedEditLosesNoAnswer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := onSlowStore(t, faultbackend.Fault{Delay: time.Millisecond})
		defer w.Stop()
		w.Step("http://a", func(r *egress.Request) egress.Result {
			time.Sleep(time.Second)
			return PassOn(0)(r)
		})
		w.Step("http://z", Accept)
		w.Step("http://end", Accept)
		before := Steps("az", egress.Policy{})[:1]
		before[0].Subscriptions[0].Reply.Channel, before[0].Subscriptions[0].Reply.Target.URL = "", "http://end"
		w.Apply(before...)
		synctest.Wait()
		if err := tryToPublish(w, "1"); err != nil {
			t.Fatal(err)
		}
		halfWay := Steps("az", egress.Policy{})
		halfWay[0].Subscriptions[0].Paused, halfWay[0].Subscriptions[0].Editing = true, true
		halfWay[1].Subscriptions = nil
		w.Apply(halfWay...)
		time.Sleep(5 * time.Second)
		whole := Steps("az", egress.Policy{})
		whole[1].Subscriptions[0].Reply = ToURL("end")
		w.Apply(whole...)
		time.Sleep(time.Minute)
		if a, end := len(w.Called("http://a")), len(w.Called("http://end")); a != 1 || end != 1 {
			t.Errorf("the step and the reply were called %d and %d times, want once each", a, end)
		}
	})
}
