package capacity

import (
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
	"time"
)

// sampleInterval is the time between two samples.
const sampleInterval = 15 * time.Second

var limits = Limits{Min: 2, Max: 10}

// same returns n copies of a report.
func same(n int, r Report) []Report { return slices.Repeat([]Report{r}, n) }

// decide feeds the same sample to the policy repeatedly, and returns the first decision that changes the number of dispatchers.
func decide(l Limits, s Sample, most time.Duration) (d Decision, after time.Duration) {
	var past Past
	begin := time.Unix(1e9, 0)
	for ; after <= most; after += sampleInterval {
		s.At = begin.Add(after)
		if d, past = l.Decide(past, s); d.Number != s.Number {
			return d, after
		}
	}
	return d, after
}

func TestDispatchersFollowWhatTheyHaveToDo(t *testing.T) {
	t.Parallel()
	busy, idle := Report{Cores: BusyToScale, Events: 1000}, Report{Cores: 0.05, Events: 10}
	overrun := Report{Cores: 1, Events: 1000}
	full := Report{Cores: 0.1, Events: 100, Places: 1}
	for name, tt := range map[string]struct {
		limits  Limits
		reports []Report
		number  int
		waiting int64
		want    int
		reason  Reason
	}{
		"enough to do":                               {limits, same(4, busy), 4, 0, 4, Enough},
		"more than that":                             {limits, same(4, overrun), 4, 0, 6, Processor},
		"and much that waits":                        {limits, same(4, overrun), 4, 480_000, 8, Waiting},
		"little waits":                               {limits, same(4, busy), 4, 1000, 4, Enough},
		"much waits for a slow step":                 {limits, same(4, Report{Cores: 0.4, Events: 5}), 4, 1_000_000, 3, Fewer},
		"a step takes more than may be sent":         {limits, same(4, full), 4, 100_000, 6, Places},
		"and nothing waits":                          {limits, same(4, full), 4, 0, 4, Enough},
		"nearly nothing to do":                       {limits, same(4, idle), 4, 0, 3, Fewer},
		"nothing to do, and no fewer are wanted":     {limits, same(2, idle), 2, 0, 2, Enough},
		"too much for all there may be":              {limits, same(10, overrun), 10, 1e9, 10, Enough},
		"one does not answer":                        {limits, same(3, busy), 4, 0, 4, Enough},
		"none answers":                               {limits, nil, 4, 0, 4, Enough},
		"a broker is away":                           {limits, same(4, idle), 4, -1, 4, Enough},
		"fewer than the least":                       {limits, nil, 1, 0, 2, Bounds},
		"more than the most":                         {limits, nil, 11, 0, 10, Bounds},
		"none, as somebody wants it":                 {limits, nil, 0, 1e9, 0, Enough},
		"always the same number":                     {Limits{3, 3}, same(3, overrun), 3, 1e9, 3, Enough},
		"a little more than enough, in many of them": {Limits{1, 100}, same(50, Report{Cores: BusyToScale * 1.05}), 50, 0, 50, Enough},
	} {
		s := Sample{Number: tt.number, Reports: tt.reports, Waiting: tt.waiting}
		d, after := decide(tt.limits, s, 10*time.Minute)
		if d.Number != tt.want || d.Reason != tt.reason {
			t.Errorf("%s: got %d (%s, %s), want %d (%s)", name, d.Number, d.Reason, d.Text, tt.want, tt.reason)
		}
		if d.Number > s.Number && d.Reason != Bounds && (after < sampleInterval || after > 3*sampleInterval) {
			t.Errorf("%s: more after %v", name, after)
		}
		if d.Number < s.Number && d.Reason != Bounds && after < downAfter {
			t.Errorf("%s: fewer after %v", name, after)
		}
		if d.Number != s.Number && d.Text == "" {
			t.Errorf("%s: it does not say why", name)
		}
	}
}

// For any sample, the number stays within the limits and drops by at most one, and the Past passed in is not modified.
func TestNoSampleMakesItLeaveTheBounds(t *testing.T) {
	t.Parallel()
	r := rand.New(rand.NewPCG(1, 2))
	var past Past
	n, at := 3, time.Unix(1e9, 0)
	for range 20_000 {
		at = at.Add(time.Duration(r.IntN(60)) * time.Second)
		s := Sample{At: at, Number: n, Waiting: r.Int64N(1e6) - 1e5}
		for range r.IntN(n + 2) {
			s.Reports = append(s.Reports, Report{Cores: 2 * r.Float64() * r.Float64(), Events: 1000 * r.Float64(), Places: r.Float64()})
		}
		before := slices.Clone(past.wanted)
		d, next := limits.Decide(past, s)
		if !reflect.DeepEqual(before, past.wanted) {
			t.Fatal("the past was changed")
		}
		if again, _ := limits.Decide(past, s); !reflect.DeepEqual(again, d) {
			t.Fatalf("the same decision differs: %+v and %+v", d, again)
		}
		if d.Number < limits.Min || d.Number > limits.Max || d.Number < n-1 {
			t.Fatalf("from %d to %d by %+v", n, d.Number, s)
		}
		n, past = d.Number, next
	}
}
