package waits_test

import (
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
	"github.com/sidestep-dev/sidestep/channel/join"
)

// editedJoin applies a joining Parallel, publishes one event, and then changes the Parallel's branches from "before" to "edited".
func editedJoin(t *testing.T, before, edited string, inner func(*egress.Request) egress.Result) *PayloadWorld {
	w := NewPayloadWorld(t)
	for _, name := range []string{"a", "b", "x"} {
		w.Step("http://"+name, AnswerAs(name))
	}
	for _, name := range []string{"v", "w", "p", "reply"} {
		w.Step("http://"+name, Accept)
	}
	w.Step("http://inner", inner)
	w.Apply(LetteredJoin(before)...)
	w.Publish("p", NewEvent("1"))
	w.Sleep(time.Second)
	w.Apply(LetteredJoin(edited)...)
	return w
}

func TestJoin_APartHasTheNameOfTheStepThatMadeItAfterAnEdit(t *testing.T) {
	answers := func(w *PayloadWorld) { w.Answer(w.Links("http://w")[0], NewEvent("late")) }
	for _, tt := range []struct {
		name, before, edited string
		then                 func(*PayloadWorld)
		innerFails           bool
		want                 string
	}{
		{name: "a link of a replaced step", before: "aw", edited: "ax", then: answers, want: "a=arrived w=arrived"},
		{name: "a link of a moved step", before: "aw", edited: "wa", then: answers, want: "a=arrived w=arrived"},
		{name: "a link of a replaced step runs out", before: "aw", edited: "ax", want: "a=arrived w=failed"},
		{name: "a link of a removed step runs out", before: "awb", edited: "ab", want: "a=arrived w=failed b=arrived"},
		{name: "a replaced flow answers", before: "aN", edited: "ax", want: "a=arrived n=arrived"},
		{name: "a moved flow fails", before: "abN", edited: "anb", innerFails: true, want: "a=arrived b=arrived n=failed"},
		{name: "a new step takes a stored event", before: "aB", edited: "ax", want: "a=arrived x=arrived"},
		{name: "a stored event has lost its step", before: "aXb", edited: "ab", want: "a=arrived (removed)=unwanted b=arrived"},
		{name: "a step that passes on has the place of a stored event", before: "aB", edited: "apb", want: "a=arrived b=arrived"},
		{name: "a new step takes a redriven event", before: "Aw", edited: "Ax", want: "a=arrived x=arrived", then: func(w *PayloadWorld) {
			w.Sleep(15 * time.Minute)
			w.Redrive(channel.LetterChoice{}, 0)
			w.Sleep(time.Minute)
			w.Step("http://a", After(5*time.Second, AnswerAs("a"))) // answer slowly, so that the join first reads both parts in its inbox
			w.Apply(LetteredJoin("ax")...)
		}},
	} {
		Bubble(t, tt.name, func(t *testing.T) {
			inner := AnswerAs("inner")
			if tt.innerFails {
				inner = Status(400, "no")
			}
			w := editedJoin(t, tt.before, tt.edited, inner)
			defer w.Stop()
			if tt.then != nil {
				tt.then(w)
			}
			w.Sleep(12 * time.Minute)
			var got []string
			for _, c := range w.Called("http://reply") {
				for _, p := range PartsOf(t, c.Event.Data) {
					got = append(got, p.Name+"="+p.Outcome)
				}
			}
			if strings.Join(got, " ") != tt.want {
				t.Errorf("the reply has got %q, want %s", got, tt.want)
			}
		})
	}
}

func TestJoin_ARunNamesTheBranchThatItWaitsForAfterAnEdit(t *testing.T) {
	for _, edit := range [][2]string{{"aw", "wa"}, {"aw", "xaw"}, {"baw", "aw"}, {"vw", "wv"}, {"vw", "xvw"}} {
		Bubble(t, fmt.Sprint(edit), func(t *testing.T) {
			w := editedJoin(t, edit[0], edit[1], Accept)
			defer w.Stop()
			for _, link := range w.Links("http://v") { // answer only now, so that the join gets its first part after the flow changed
				w.Answer(link, NewEvent("late"))
			}
			w.WantRuns(channel.RunChoice{Fits: func(r *channel.StoredRun) bool { return r.Waits == channel.ForParts }}, "1 "+edit[1][:1]+" join w")
		})
	}
}

// The first branch is removed either before it answers, or after it answers but before the answer is sent to the reply address.
func TestJoin_TheAnswerOfARemovedBranchReachesNoOtherReplyThanItsOwn(t *testing.T) {
	for name, tt := range map[string]struct {
		branches, otherReply string
		joins                bool
	}{
		"a common reply":                    {branches: "ab", otherReply: "reply"},
		"a common reply, and a late answer": {branches: "wb", otherReply: "reply"},
		"a joined event":                    {branches: "ab", otherReply: "reply", joins: true},
		"its own reply":                     {branches: "ab", otherReply: "other"},
		"its own reply, and a late answer":  {branches: "wb", otherReply: "other"},
	} {
		Bubble(t, name, func(t *testing.T) {
			w := NewPayloadWorld(t)
			defer w.Stop()
			apply := func(letters string) {
				table := LetteredJoin(letters)
				for _, c := range table[:len(letters)+1] {
					if !tt.joins {
						c.Join = nil
					}
					s := c.Subscriptions[0]
					if s.Policy = (egress.Policy{Retry: 10, Delay: 5 * time.Minute, Backoff: egress.Linear}); s.Step == "b" {
						s.Reply = ToURL(tt.otherReply)
					}
				}
				w.Apply(table...)
			}
			w.Step("http://a", FreshReply("first"))
			w.Step("http://b", Accept)
			w.Step("http://w", Accept)
			w.Step("http://other", Accept)
			w.Step("http://reply", Status(500, "no"))
			apply(tt.branches)
			w.Publish("p", NewEvent("1"))
			w.Sleep(time.Second)
			apply("b")
			failed := len(w.Called("http://reply"))
			w.Step("http://reply", Accept)
			for _, link := range w.Links("http://w") {
				w.Answer(link, NewEvent("first"))
			}
			w.Sleep(time.Hour)
			if tt.otherReply != "reply" {
				w.RedriveAll()
				w.WantAt("http://other")
				w.WantLetters("step removed, and no branch has its reply: put it back, and redrive")
				apply(tt.branches)
				w.RedriveAll()
				w.Sleep(time.Minute)
			}
			w.WantLetters()
			if n := len(w.Called("http://reply")) - failed; n != 1 {
				t.Errorf("its reply has got %d events, want one", n)
			}
		})
	}
}

func TestJoin_AnEventThatEnteredWithoutAJoinContinuesWithoutOne(t *testing.T) {
	for _, tt := range []struct {
		name   string
		paused []string
	}{{"a branch waits", []string{"b1"}}, {"a filter waits", []string{"f1"}}, {"all wait", []string{"b0", "f1"}}} {
		t.Run(tt.name, func(t *testing.T) {
			JoinTest(t, func(w *World) {
				var keys []string
				var mu sync.Mutex
				w.Step("http://reply", func(r *egress.Request) egress.Result {
					mu.Lock()
					defer mu.Unlock()
					keys = append(keys, r.IdempotencyKey)
					return Accept(r)
				})
				w.Apply(Pausing(Joining(2, nil), tt.paused...)...)
				w.Publish("p", NewEvent("1"))
				time.Sleep(time.Second)
				w.Apply(Joining(2, &join.Spec{Within: time.Minute})...)
				time.Sleep(time.Hour)
				w.WantLetters()
				synctest.Wait()
				got := w.Called("http://reply")
				if len(got) != 2 || got[0].Event.Type == join.Type || keys[0] == keys[1] {
					t.Fatalf("the reply has got %+v, want each answer with a key of its own", got)
				}
				w.Publish("p", NewEvent("2"))
				time.Sleep(time.Second)
				if got = w.Called("http://reply"); len(got) != 3 || got[2].Event.Type != join.Type {
					t.Errorf("after a new event the reply has got %+v, want a joined one more", got)
				}
			})
		})
	}
}

func TestJoin_WaitingPartsFollowEditsOfTheirTriggersTypes(t *testing.T) {
	for name, c := range map[string]struct {
		edits   []string
		then    string
		want    string
		letters []string
	}{
		"reordered":       {[]string{"c b a"}, "c", "7 c b a", nil},
		"one added":       {[]string{"a d b c"}, "c d", "7 a d b c", nil},
		"missing removed": {[]string{"a b"}, "", "7 a b", nil},
		"arrived removed": {[]string{"a c"}, "c", "7 a c", []string{"the Trigger was edited, and no longer joins b"}},
		"undone":          {[]string{"c b a", "a b c", "c b a"}, "c", "7 c b a", nil},
	} {
		t.Run(name, func(t *testing.T) {
			JoinTest(t, func(w *World) {
				edit := func(types string) {
					table := JoiningTrigger(join.Spec{Within: time.Hour})
					table[1].Join.Types = strings.Fields(types)
					w.Apply(table...)
					time.Sleep(2 * time.Second)
				}
				post := func(types string) {
					for typ := range strings.FieldsSeq(types) {
						w.Publish("broker", OfOrder(typ, typ, "7"))
						time.Sleep(time.Second)
					}
				}
				edit("a b c")
				post("a b")
				for _, types := range c.edits {
					edit(types)
				}
				post(c.then)
				w.WantJoined(0, c.want)
				w.WantJoined(2*time.Hour, c.want)
				w.WantLetters(c.letters...)
			})
		})
	}
}

func TestJoin_AMissingBranchKeepsItsNameAfterAnEdit(t *testing.T) {
	for _, order := range []string{"b1 b0", "b2 b0 b1"} {
		t.Run(order, func(t *testing.T) {
			JoinTest(t, func(w *World) {
				spec := &join.Spec{Within: time.Minute}
				w.Step("http://b1", After(5*time.Minute, Accept))
				w.Apply(Joining(2, spec)...)
				w.Publish("p", NewEvent("1"))
				time.Sleep(time.Second)
				edited := Joining(len(strings.Fields(order)), spec)
				for i, name := range strings.Fields(order) {
					s := edited[1+i].Subscriptions[0]
					s.Step, s.Subscriber.URL = name, "http://"+name
				}
				w.Apply(edited...)
				time.Sleep(10 * time.Minute)
				w.WantLetters("the join waited 1m0s in vain for b1")
			})
		})
	}
}
