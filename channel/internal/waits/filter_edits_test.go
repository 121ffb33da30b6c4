package waits_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
	"github.com/sidestep-dev/sidestep/channel/join"
)

// filteredParallel returns a Parallel with a branch for each word. The word "wb" is the step b behind the filter w, which answers late.
// The filter n is a nested flow.
func filteredParallel(words string, joins bool) []*channel.Channel {
	var spec *join.Spec
	if joins {
		spec = &join.Spec{Within: time.Hour}
	}
	branches := strings.Fields(words)
	table := Joining(len(branches), spec)
	for i, word := range branches {
		filterName, name := word[:len(word)-1], word[len(word)-1:]
		s := table[i+1].Subscriptions[0]
		s.Step, s.Subscriber.URL = name, "http://"+name
		if filter := table[0].Subscriptions[i]; filterName != "" {
			filter.Subscriber = &egress.Target{URL: "http://" + filterName}
			switch filterName {
			case "w":
				filter.AnswersWithin = 10 * time.Minute
			case "n":
				filter.Subscriber, filter.Calls = nil, "ns/inner"
			}
		}
	}
	return table
}

func newFilterWorld(t *testing.T) *PayloadWorld {
	w := NewPayloadWorld(t)
	for _, name := range []string{"a", "b", "f", "x"} {
		w.Step("http://"+name, AnswerAs(name))
	}
	w.Step("http://w", Accept)
	w.Step("http://reply", Accept)
	return w
}

// wantBranches lets the event finish. Then it checks which steps were called, and what the reply has got.
func wantBranches(t *testing.T, w *PayloadWorld, joins bool, steps, joined string) {
	t.Helper()
	w.Sleep(5 * time.Minute)

	w.WantLetters()
	called := ""
	for _, name := range []string{"a", "b", "x"} {
		called += strings.Repeat(name, len(w.Called("http://"+name)))
	}
	if called != steps {
		t.Errorf("the steps %q were called, want %q", called, steps)
	}
	replies := w.Called("http://reply")
	if !joins {
		if len(replies) != len(steps) {
			t.Errorf("the reply has got %d events, want %d", len(replies), len(steps))
		}
		return
	}
	var parts []string
	for _, c := range replies {
		for _, p := range PartsOf(t, c.Event.Data) {
			parts = append(parts, p.Name+"="+p.Outcome)
		}
	}
	if strings.Join(parts, " ") != joined {
		t.Errorf("the reply has got %q, want %s", parts, joined)
	}
}

// withDrainingBranches returns the Parallel "edited" with the positions that it has lost since "before", as the controller keeps them.
func withDrainingBranches(before, edited []*channel.Channel) []*channel.Channel {
	for i := len(edited); i < len(before); i++ {
		lost := *before[i]
		lost.Draining, edited = true, append(edited, &lost)
		edited[0].Subscriptions = append(edited[0].Subscriptions, before[0].Subscriptions[i-1])
	}
	return edited
}

// The filter w lets the event pass after an edit. The event must reach w's own branch if that still exists, and no other.
func TestJoin_ALateFilterOpensOnlyItsOwnBranchAfterAnEdit(t *testing.T) {
	for _, tt := range []struct {
		name, before, edited string
		undone               bool
		called, parts        string
	}{
		{name: "the first branch is removed", before: "wb a", edited: "a", called: "a", parts: "(removed)=unwanted a=arrived"},
		{name: "the last branch is removed", before: "a wb", edited: "a", called: "a", parts: "a=arrived (removed)=unwanted"},
		{name: "a filtered branch takes its position", before: "wb fa", edited: "fa", called: "a", parts: "(removed)=unwanted a=arrived"},
		{name: "the branch is back at once", before: "a wb", edited: "a", undone: true, called: "ab", parts: "a=arrived b=arrived"},
		{name: "the branch is moved", before: "wb a", edited: "a wb", called: "ab", parts: "b=arrived a=arrived"},
		{name: "the filter is removed", before: "wb a", edited: "b a", called: "ab", parts: "b=arrived a=arrived"},
		{name: "the filter is replaced", before: "wb a", edited: "fb a", called: "ab", parts: "b=arrived a=arrived"},
		{name: "the step is replaced", before: "wb a", edited: "wx a", called: "ax", parts: "x=arrived a=arrived"},
	} {
		for _, joins := range []bool{false, true} {
			Bubble(t, fmt.Sprint(tt.name, ", join ", joins), func(t *testing.T) {
				w := newFilterWorld(t)
				defer w.Stop()
				w.Apply(filteredParallel(tt.before, joins)...)
				w.Publish("p", NewEvent("1"))
				link := w.Links("http://w")[0]
				w.Apply(withDrainingBranches(filteredParallel(tt.before, joins), filteredParallel(tt.edited, joins))...)
				w.Sleep(time.Second)
				w.Answer(link, NewEvent("passed"))
				if w.Sleep(time.Second); tt.undone {
					w.Apply(filteredParallel(tt.before, joins)...)
				}
				wantBranches(t, w, joins, tt.called, tt.parts)
			})
		}
	}
}

// The flow n is the filter of the last branch. An edit removes that position, and with it the subscription that has called n.
func TestJoin_ANestedFilterReturnsToItsOwnBranchAfterAnEdit(t *testing.T) {
	for _, tt := range []struct {
		name          string
		versions      []string
		refuses       bool
		called, parts string
	}{
		{name: "its branch is removed", versions: []string{"a nb", "a"}, called: "a", parts: "a=arrived (removed)=unwanted"},
		{name: "its branch is removed, and it refuses", versions: []string{"a nb", "a"}, refuses: true, called: "a", parts: "a=arrived b=unwanted"},
		{name: "a first branch is removed, and it refuses", versions: []string{"nb a", "a"}, refuses: true, called: "a", parts: "b=unwanted a=arrived"},
		{name: "another branch is removed", versions: []string{"a nb", "nb"}, called: "ab", parts: "a=arrived b=arrived"},
		{name: "its branch is put back", versions: []string{"a nb", "a", "a nb"}, called: "ab", parts: "a=arrived b=arrived"},
		{name: "a new branch gets its position", versions: []string{"a nb", "a", "a x"}, called: "a", parts: "a=arrived (removed)=unwanted"},
		{name: "it moves, and a new branch gets its position", versions: []string{"a nb", "nb", "nb x"}, called: "ab", parts: "a=arrived b=arrived"},
	} {
		for _, joins := range []bool{false, true} {
			Bubble(t, fmt.Sprint(tt.name, ", join ", joins), func(t *testing.T) {
				w := newFilterWorld(t)
				defer w.Stop()
				inner := AnswerAs("inner")
				if tt.refuses {
					inner = Accept
				}
				w.World.Step("http://inner", After(10*time.Second, inner))
				for v, version := range tt.versions {
					table := filteredParallel(version, joins)
					for i, filter := range table[0].Subscriptions {
						if i > 0 { // a position that returns is a new subscription
							filter.UID += fmt.Sprint("-", v)
						}
					}
					w.Apply(append(table, &channel.Channel{Namespace: "ns", Name: "inner", Subscriptions: []*channel.Subscription{
						{UID: "inner", Namespace: "ns", Name: "inner", Subscriber: &egress.Target{URL: "http://inner"}},
					}})...)
					if v == 0 {
						w.Publish("p", NewEvent("1"))
					}
					w.Sleep(time.Second)
				}
				wantBranches(t, w, joins, tt.called, tt.parts)
			})
		}
	}
}
