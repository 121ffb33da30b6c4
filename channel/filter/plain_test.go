package filter

import (
	"encoding/json"
	"math/rand/v2"
	"testing"

	"github.com/sidestep-dev/sidestep/channel/filter/plain"
)

// The conditions from Filter.Plain must match the same events as the filter. If Index.Alone reports a filter as exclusive, no
// other filter may match those events.
func TestPlainConditionsChooseAsTheirFilter(t *testing.T) {
	t.Parallel()
	r := rand.New(rand.NewPCG(5, 6))
	known, unknown, alone := 0, 0, 0
	for range 2000 {
		filters := make([]*Filter, 3)
		for i := range filters {
			s := randomSpec(r, 2)
			if r.IntN(2) == 0 {
				inner := s
				s = Spec{Attributes: map[string]string{"type": values[r.IntN(len(values))], "color": ""}, Not: &inner}
			}
			var err error
			if filters[i], err = New(s); err != nil {
				t.Fatal(err)
			}
		}
		index := NewIndex(filters)
		for i, only := range index.Alone() {
			conditions, ok := filters[i].Plain()
			if !ok {
				unknown++
			}
			for range 20 {
				e := randomEvent(r)
				wants := filters[i].Match(e)
				if ok && plain.All(conditions, e) != wants {
					text, _ := json.Marshal(filters[i])
					t.Fatalf("%s: event %+v: the filter says %v, and %+v do not", text, e, wants, conditions)
				}
				known++
				if !only || !wants {
					continue
				}
				alone++
				index.Match(e, func(place int) {
					if place != i {
						t.Fatalf("event %+v: filter %d wants it as well as %d, which is said to be alone", e, place, i)
					}
				})
			}
		}
	}
	if known < 1000 || unknown < 100 || alone < 1000 {
		t.Errorf("%d events, %d filters without plain conditions, %d events that one wants alone: that proves little", known, unknown, alone)
	}
}

func TestWhatIsNotPlainIsLeftToTheFilter(t *testing.T) {
	t.Parallel()
	for spec, want := range map[string]bool{
		`{"exact": {"type": "a"}, "not": {"prefix": {"source": "/test/"}}}`:    true,
		`{"attributes": {"type": "a", "color": ""}}`:                           true,
		`{"all": [{"exact": {"type": "a"}}, {"suffix": {"source": "x"}}]}`:     true,
		`{"exact": {"type": "a"}, "not": {"exact": {"color": "r", "x": "y"}}}`: false,
		`{"any": [{"exact": {"type": "a"}}]}`:                                  false,
		`{"cesql": "type = 'a'"}`:                                              false,
	} {
		f := new(Filter)
		if err := json.Unmarshal([]byte(spec), f); err != nil {
			t.Fatal(err)
		}
		if _, ok := f.Plain(); ok != want {
			t.Errorf("%s: plain is %v, want %v", spec, ok, want)
		}
	}
}
