package flow

import (
	"strconv"
	"testing"
)

func TestARunIsFoundInAFlowThatOnlyAFormerVersionCalls(t *testing.T) {
	table := func(calls ...string) *Table {
		all := []*Channel{{Namespace: "n", Name: "inner", Subscriptions: []*Subscription{{UID: "inner"}}}}
		for n, address := range calls {
			name := "f-" + strconv.Itoa(n)
			s := &Subscription{UID: name, Namespace: "n", Part: Part{Flow: "f", Number: n}, Calls: address}
			all = append(all, &Channel{Namespace: "n", Name: name, Subscriptions: []*Subscription{s}})
		}
		return &Table{Channels: all}
	}
	v, err := NewView(1, table("n/a", "n/inner"), nil)
	if err != nil {
		t.Fatal(err)
	}
	returns := Returns("").Push(Return{UID: "f-1", Steps: StepsAt("n/a", "n/inner"), Namespace: "n", Flow: "f", Number: 1})
	if v, err = v.Next(table("n/a"), nil); err != nil {
		t.Fatal(err)
	}
	outer := func(s *Step) bool { return s.Part.Flow == "f" }
	if inner := v.InnerSteps(outer); !inner["inner"] || !v.ReturnsTo(returns, outer) {
		t.Errorf("the inner steps are %v; the run returns to the flow: %v", inner, v.ReturnsTo(returns, outer))
	}
}
