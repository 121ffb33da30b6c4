package flow

import (
	"fmt"
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/channel/egress"
)

// sequenceOfLetters returns a Sequence with one step per letter.
func sequenceOfLetters(steps string) *Table {
	t := new(Table)
	for n, step := range steps {
		name := fmt.Sprint("f-", n)
		t.Channels = append(t.Channels, &Channel{Namespace: "ns", Name: name, Subscriptions: []*Subscription{{
			UID: name, Namespace: "ns", Name: name, Part: Part{Flow: "f", Number: n}, Subscriber: &egress.Target{URL: "http://" + string(step)},
		}}})
	}
	return t
}

func TestTheAnswerOfARemovedStepMeetsNoStepThatStoodInFrontOfIt(t *testing.T) {
	for edits, want := range map[string]string{"axbc axc": "c", "axbc axc ayxc": "c", "abxc axc": "x", "axbc axc axyc": "y"} {
		v, err := NewView(1, sequenceOfLetters("abc"), nil)
		if err != nil {
			t.Fatal(err)
		}
		b := v.Step("f-1")
		for steps := range strings.FieldsSeq(edits) {
			if v, err = v.Next(sequenceOfLetters(steps), nil); err != nil {
				t.Fatal(err)
			}
		}
		turn, err := v.Turn(Place{Step: b, Steps: b.Steps(), Way: Way{Began: b.Steps()}, Standing: HasAnswer})
		if err != nil {
			t.Fatal(err)
		}
		if got := turn.Step.Subscriber.URL; got != "http://"+want {
			t.Errorf("after abc %s the answer of b goes to %s, want %s", edits, got, want)
		}
	}
}
