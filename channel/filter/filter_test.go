package filter

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/sidestep-dev/sidestep/channel/event"
)

func order(attrs ...event.Attribute) *event.Event {
	return &event.Event{
		SpecVersion: "1.0", ID: "1", Source: "/shop/berlin", Type: "order.placed",
		DataContentType: "application/json; charset=utf-8", Attributes: attrs,
	}
}

func TestDialects(t *testing.T) {
	t.Parallel()
	e := order(event.Attribute{Name: "subject", Value: "shoes"}, event.Attribute{Name: "amount", Value: "42"})
	tests := []struct {
		spec string
		want bool
	}{
		{`{}`, true},
		{`{"attributes": {"type": "order.placed"}}`, true},
		{`{"attributes": {"type": "order.placed", "source": "/shop/paris"}}`, false},
		{`{"attributes": {"amount": ""}}`, true},
		{`{"attributes": {"color": ""}}`, false},
		{`{"exact": {"type": "order.placed"}}`, true},
		{`{"exact": {"subject": "boots"}}`, false},
		{`{"exact": {"color": "red"}}`, false},
		{`{"exact": {"datamediatype": "application/json"}}`, true},
		{`{"prefix": {"source": "/shop/"}}`, true},
		{`{"prefix": {"source": "shop"}}`, false},
		{`{"suffix": {"type": ".placed"}}`, true},
		{`{"suffix": {"type": ".paid"}}`, false},
		{`{"all": [{"exact": {"type": "order.placed"}}, {"suffix": {"source": "berlin"}}]}`, true},
		{`{"all": [{"exact": {"type": "order.placed"}}, {"suffix": {"source": "paris"}}]}`, false},
		{`{"any": [{"exact": {"type": "order.paid"}}, {"suffix": {"source": "berlin"}}]}`, true},
		{`{"any": [{"exact": {"type": "order.paid"}}, {"suffix": {"source": "paris"}}]}`, false},
		{`{"not": {"exact": {"type": "order.paid"}}}`, true},
		{`{"not": {"exact": {"type": "order.placed"}}}`, false},
		{`{"cesql": "type LIKE 'order.%' AND subject = 'shoes'"}`, true},
		{`{"cesql": "amount > 41"}`, true},
		{`{"cesql": "amount > 42"}`, false},
		{`{"cesql": "EXISTS color"}`, false},
		{`{"cesql": "color = 'red'"}`, false},
		{`{"cesql": "amount"}`, false},
		{`{"cesql": "source = '/shop/berlin'"}`, true},
	}
	for _, tt := range tests {
		f := new(Filter)
		if err := json.Unmarshal([]byte(tt.spec), f); err != nil {
			t.Errorf("%s: %v", tt.spec, err)
			continue
		}
		if got := f.Match(e); got != tt.want {
			t.Errorf("%s: matches %v, want %v", tt.spec, got, tt.want)
		}
		again, err := json.Marshal(f)
		if err != nil {
			t.Fatal(err)
		}
		if g := new(Filter); json.Unmarshal(again, g) != nil || g.Match(e) != tt.want {
			t.Errorf("%s: written as %s, which does not read back as the same", tt.spec, again)
		}
	}
	if !(*Filter)(nil).Match(e) {
		t.Error("no filter refuses an event")
	}
}

func TestWhatIsWrongIsNamed(t *testing.T) {
	t.Parallel()
	deep := Spec{Exact: map[string]string{"type": "t"}}
	for range maxDepth + 1 {
		deep = Spec{Not: &deep}
	}
	tests := []struct {
		spec Spec
		want string
	}{
		{Spec{Exact: map[string]string{"type": ""}}, `exact: want the name of an attribute and a value, got "type": ""`},
		{Spec{All: []Spec{{}, {Prefix: map[string]string{"": "x"}}}}, `all[1]: prefix: want`},
		{Spec{CESQL: "type ="}, `"type =" is no expression in CloudEvents SQL`},
		{Spec{Not: &Spec{CESQL: "("}}, `not: "(" is no expression`},
		{deep, "more than 64 deep"},
		{Spec{CESQL: "type = '" + strings.Repeat("x", maxExpression) + "'"}, "cesql: the expression has 131081 bytes, want 131072 at most"},
	}
	for _, tt := range tests {
		if _, err := New(tt.spec); err == nil || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("error %v, want one with %s", err, tt.want)
		}
	}
}

var (
	names  = []string{"type", "source", "subject", "color", "datacontenttype"}
	values = []string{"a", "b", "ab", "ba", "abc"}
)

func randomSpec(r *rand.Rand, depth int) Spec {
	name, value := names[r.IntN(len(names))], values[r.IntN(len(values))]
	kinds := 8
	if depth == 0 {
		kinds = 5
	}
	switch r.IntN(kinds) {
	case 0:
		return Spec{Exact: map[string]string{name: value}}
	case 1:
		return Spec{Prefix: map[string]string{name: value}}
	case 2:
		return Spec{Suffix: map[string]string{name: value}}
	case 3:
		return Spec{CESQL: fmt.Sprintf("EXISTS %s AND %s = '%s'", name, name, value)}
	case 4:
		return Spec{Exact: map[string]string{"type": value}}
	case 5:
		return Spec{All: []Spec{randomSpec(r, depth-1), randomSpec(r, depth-1)}}
	case 6:
		return Spec{Any: []Spec{randomSpec(r, depth-1), randomSpec(r, depth-1)}}
	default:
		inner := randomSpec(r, depth-1)
		return Spec{Not: &inner}
	}
}

func randomEvent(r *rand.Rand) *event.Event {
	value := func() string { return values[r.IntN(len(values))] }
	e := &event.Event{SpecVersion: "1.0", ID: "1", Type: value(), Source: value(), DataContentType: value()}
	for _, name := range []string{"subject", "color"} {
		if r.IntN(2) == 0 {
			e.Attributes = append(e.Attributes, event.Attribute{Name: name, Value: value()})
		}
	}
	return e
}

// Any filter must either fail to compile or be safe to evaluate on any event.
func FuzzFilter(f *testing.F) {
	f.Add(`{"cesql": "type LIKE 'a%' OR NOT EXISTS subject"}`, "a", "s")
	f.Add(`{"all": [{"exact": {"type": "a"}}, {"not": {"any": [{"prefix": {"source": "s"}}]}}]}`, "a", "s")
	f.Fuzz(func(t *testing.T, spec, eventType, subject string) {
		var s Spec
		if json.Unmarshal([]byte(spec), &s) != nil {
			return
		}
		compiled, err := New(s)
		if err != nil {
			return
		}
		e := order(event.Attribute{Name: "subject", Value: subject})
		e.Type = eventType
		found := false
		NewIndex([]*Filter{compiled}).Match(e, func(int) { found = true })
		if want := compiled.Match(e); found != want {
			t.Errorf("the index finds it: %v, want %v", found, want)
		}
	})
}

func BenchmarkIndex(b *testing.B) {
	exact := make([]*Filter, 1000)
	queries := make([]*Filter, 100)
	for i := range exact {
		exact[i], _ = New(Spec{Attributes: map[string]string{"type": fmt.Sprintf("order.%d", i), "source": "/shop/berlin"}})
	}
	for i := range queries {
		queries[i], _ = New(Spec{CESQL: fmt.Sprintf("type LIKE 'order.%d%%' AND amount > 41", i)})
	}
	e := order(event.Attribute{Name: "amount", Value: "42"})
	e.Type = "order.7"
	for name, filters := range map[string][]*Filter{"1000 exact": exact, "100 expressions": queries} {
		b.Run(name, func(b *testing.B) {
			x := NewIndex(filters)
			b.ReportAllocs()
			for b.Loop() {
				x.Match(e, func(int) {})
			}
		})
	}
}
