package flow

import (
	"fmt"
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/channel/egress"
)

// sequence returns a table with steps s0, s1, … in channels c0, c1, …, each replying to the next. The listed steps are unrepeatable.
func sequence(steps int, mode ShortCircuit, once ...int) *Table {
	t := new(Table)
	for i := range steps {
		s := &Subscription{UID: fmt.Sprintf("s%d", i), Subscriber: &egress.Target{URL: "http://s"}}
		if i+1 < steps {
			s.Reply = &Destination{Channel: fmt.Sprintf("n/c%d", i+1)}
		}
		t.Channels = append(t.Channels, &Channel{
			Namespace: "n", Name: fmt.Sprintf("c%d", i), ShortCircuit: mode, Subscriptions: []*Subscription{s},
		})
	}
	for _, i := range once {
		t.Channels[i].Subscriptions[0].Unrepeatable = true
	}
	return t
}

// runs describes the table's chains: the groups of steps that run back to back without the event being stored.
func runs(t *testing.T, table *Table) string {
	t.Helper()
	v, err := NewView(1, table, nil)
	if err != nil {
		t.Fatal(err)
	}
	passed := make(map[*Step]bool)
	for s := range v.Steps() {
		passed[s.Next] = true
	}
	var out []string
	for _, c := range table.Channels {
		s := v.Step(c.Subscriptions[0].UID)
		if passed[s] {
			continue
		}
		var names []string
		for _, sub := range s.Chain.Steps {
			names = append(names, sub.UID)
		}
		out = append(out, strings.Join(names, " "))
	}
	return strings.Join(out, " | ")
}

func TestAStepThatMustNotBeRepeatedHasARecordOfItsOwn(t *testing.T) {
	for _, tt := range []struct {
		name string
		once []int
		want string
	}{
		{"none", nil, "s0 s1 s2 s3 s4"},
		{"in the middle", []int{2}, "s0 s1 | s2 | s3 s4"},
		{"the first", []int{0}, "s0 | s1 s2 s3 s4"},
		{"the last", []int{4}, "s0 s1 s2 s3 | s4"},
		{"two that follow one another", []int{1, 2}, "s0 | s1 | s2 | s3 s4"},
	} {
		for _, mode := range []ShortCircuit{Always, Colocated} {
			if got := runs(t, sequence(5, mode, tt.once...)); got != tt.want {
				t.Errorf("%s, mode %d: %s, want %s", tt.name, mode, got, tt.want)
			}
		}
	}
}

func TestStoredTablesKeepTheirNumbers(t *testing.T) {
	if Colocated != 0 || Always != 1 || Never != 2 {
		t.Errorf("Colocated is %d, Always %d, Never %d: state files say 0, 1 and 2", Colocated, Always, Never)
	}
	if got := Unsaid.Or(Always); got != Always {
		t.Errorf("who says nothing gets %d", got)
	}
	if got := Never.Or(Always); got != Never {
		t.Errorf("who says Never gets %d", got)
	}
}
