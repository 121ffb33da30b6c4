package channel_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/join"
)

// letteredJoin returns a Parallel that joins, with a branch at http://<letter> for each letter. The steps v and w answer
// late, n is a nested flow, and p passes its events on. A capital letter is a paused step, or flow.
func letteredJoin(letters string) []*channel.Channel {
	c := joining(len(letters), &join.Spec{Within: time.Hour})
	for i, letter := range strings.ToLower(letters) {
		s := c[i+1].Subscriptions[0]
		s.Step, s.Subscriber.URL, s.Paused = string(letter), "http://"+string(letter), rune(letters[i]) != letter
		switch letter {
		case 'v', 'w':
			s.AnswersWithin = 10 * time.Minute
		case 'n':
			s.Subscriber, s.Calls, s.Paused = nil, "ns/inner", false
		case 'p':
			s.Subscriber, s.Reply.Target.URL = nil, "http://p"
		}
	}
	return append(c, &channel.Channel{Namespace: "ns", Name: "inner", Subscriptions: []*channel.Subscription{
		{UID: "inner", Namespace: "ns", Name: "inner", Subscriber: &egress.Target{URL: "http://inner"}, Paused: strings.Contains(letters, "N")},
	}})
}

// editedJoin returns a world in which one event has entered a letteredJoin, which was then edited.
func editedJoin(t *testing.T, before, edited string, inner func(*egress.Request) egress.Result) *payloadWorld {
	w := newPayloadWorld(t)
	for _, name := range []string{"a", "b", "x"} {
		w.step("http://"+name, answerAs(name))
	}
	for _, name := range []string{"v", "w", "p", "reply"} {
		w.step("http://"+name, accept)
	}
	w.step("http://inner", inner)
	w.apply(letteredJoin(before)...)
	w.publish("p", ev("1"))
	w.sleep(time.Second)
	w.apply(letteredJoin(edited)...)
	return w
}

func TestAPartHasTheNameOfTheStepThatMadeItAfterAnEdit(t *testing.T) {
	answers := func(w *payloadWorld) { w.answer(w.links("http://w")[0], ev("late")) }
	for _, tt := range []struct {
		name, before, edited string
		then                 func(*payloadWorld)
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
		{name: "a new step takes a redriven event", before: "Aw", edited: "Ax", want: "a=arrived x=arrived", then: func(w *payloadWorld) {
			w.sleep(15 * time.Minute)
			w.redrive(channel.LetterChoice{}, 0)
			w.sleep(time.Minute)
			w.step("http://a", after(5*time.Second, answerAs("a"))) // so that the join has read both parts in its inbox
			w.apply(letteredJoin("ax")...)
		}},
	} {
		bubble(t, tt.name, func(t *testing.T) {
			inner := answerAs("inner")
			if tt.innerFails {
				inner = status(400, "no")
			}
			w := editedJoin(t, tt.before, tt.edited, inner)
			defer w.stop()
			if tt.then != nil {
				tt.then(w)
			}
			w.sleep(12 * time.Minute)
			var got []string
			for _, c := range w.called("http://reply") {
				for _, p := range partsOf(t, c.event.Data) {
					got = append(got, p.Name+"="+p.Outcome)
				}
			}
			if strings.Join(got, " ") != tt.want {
				t.Errorf("the reply has got %q, want %s", got, tt.want)
			}
		})
	}
}

func TestARunNamesTheBranchThatItWaitsForAfterAnEdit(t *testing.T) {
	for _, edit := range [][2]string{{"aw", "wa"}, {"aw", "xaw"}, {"baw", "aw"}, {"vw", "wv"}, {"vw", "xvw"}} {
		bubble(t, fmt.Sprint(edit), func(t *testing.T) {
			w := editedJoin(t, edit[0], edit[1], accept)
			defer w.stop()
			for _, link := range w.links("http://v") { // the first part comes after the edit
				w.answer(link, ev("late"))
			}
			w.wantRuns(channel.RunChoice{Fits: func(r *channel.StoredRun) bool { return r.Waits == channel.ForParts }}, "1 "+edit[1][:1]+" join w")
		})
	}
}

// The answer of the first branch waits for its reply, or is yet to come by its link, when that branch is removed.
func TestTheAnswerOfARemovedBranchReachesNoOtherReplyThanItsOwn(t *testing.T) {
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
		bubble(t, name, func(t *testing.T) {
			w := newPayloadWorld(t)
			defer w.stop()
			apply := func(letters string) {
				table := letteredJoin(letters)
				for _, c := range table[:len(letters)+1] {
					if !tt.joins {
						c.Join = nil
					}
					s := c.Subscriptions[0]
					if s.Policy = (egress.Policy{Retry: 10, Delay: 5 * time.Minute, Backoff: egress.Linear}); s.Step == "b" {
						s.Reply = toURL(tt.otherReply)
					}
				}
				w.apply(table...)
			}
			w.step("http://a", anew("first"))
			w.step("http://b", accept)
			w.step("http://w", accept)
			w.step("http://other", accept)
			w.step("http://reply", status(500, "no"))
			apply(tt.branches)
			w.publish("p", ev("1"))
			w.sleep(time.Second)
			apply("b")
			failed := len(w.called("http://reply"))
			w.step("http://reply", accept)
			for _, link := range w.links("http://w") {
				w.answer(link, ev("first"))
			}
			w.sleep(time.Hour)
			if tt.otherReply != "reply" {
				w.redriveAll()
				w.wantAt("http://other")
				w.wantLetters("step removed, and no branch has its reply: put it back, and redrive")
				apply(tt.branches)
				w.redriveAll()
				w.sleep(time.Minute)
			}
			w.wantLetters()
			if n := len(w.called("http://reply")) - failed; n != 1 {
				t.Errorf("its reply has got %d events, want one", n)
			}
		})
	}
}
