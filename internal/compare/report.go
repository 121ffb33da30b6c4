package compare

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/sidestep-dev/sidestep/channel/event"
)

// Report accumulates how a step's answers compare with the answers of its shadow, a service that gets copies of the step's
// events. Create a Report with NewReport. It is safe for concurrent use.
type Report struct {
	mu           sync.Mutex
	counts       Counts
	problem      string
	step, shadow times
	places       map[string]*Difference
}

// Counts counts the events meant for a shadow, by outcome.
type Counts struct {
	// Same and Different count the events that both the step and the shadow answered.
	Same, Different int64
	// Failed counts the events that the shadow did not answer.
	Failed int64
	// Skipped counts the events that were not copied to the shadow service, because there was no capacity for the extra call.
	Skipped int64
}

// Difference describes one path at which answers differ.
type Difference struct {
	At string
	// Events counts the events whose answers differ at this path. The fields below describe the most recent one.
	Events     int64
	ID, Source string
	// Step and Shadow are the values in the step's answer and in the shadow's. They are "" if the viewer may not see them.
	Step, Shadow string

	privacy privacy
}

// Calls is a histogram bucket: the number of calls whose duration was within 5% of Took.
type Calls struct {
	Took  time.Duration
	Calls int64
}

// Summary is a snapshot of a Report.
type Summary struct {
	Counts
	// Problem is the reason for the shadow's most recent failure.
	Problem string
	// Step and Shadow are latency histograms, shortest first. They cover only the events that both services answered.
	Step, Shadow []Calls
	// Differences are sorted, the most frequent first.
	Differences []Difference
}

// maxPaths limits the distinct paths in a Report. Differences at further paths are counted but not listed.
const maxPaths = 24

// NewReport makes an empty Report.
func NewReport() *Report {
	return &Report{step: make(times), shadow: make(times), places: make(map[string]*Difference)}
}

// Skip counts an event that the shadow did not get.
func (r *Report) Skip() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.counts.Skipped++
}

// Add compares the answers of a step and its shadow to an event.
func (r *Report) Add(e *event.Event, step, shadow *Answer) {
	var found []difference
	if shadow.Status != 0 {
		found = differences(step, shadow) // outside the lock, as this is slow for large answers
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if shadow.Status == 0 {
		r.counts.Failed++
		r.problem = cut(shadow.Problem, 2*maxText)
		return
	}
	r.step.add(step.Took)
	r.shadow.add(shadow.Took)
	if len(found) == 0 {
		r.counts.Same++
		return
	}
	r.counts.Different++
	for i := range found {
		r.note(e, &found[i])
	}
}

func (r *Report) note(e *event.Event, d *difference) {
	at := r.places[d.at]
	if at == nil {
		if len(r.places) >= maxPaths {
			return
		}
		at = &Difference{At: d.at, privacy: d.privacy}
		r.places[d.at] = at
	}
	at.Events++
	at.ID, at.Source, at.Step, at.Shadow = cut(e.ID, maxText), cut(e.Source, maxText), d.step, d.shadow
}

// Counts returns the counts so far.
func (r *Report) Counts() Counts {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.counts
}

// Summary returns a snapshot. It includes values from the events' data only if payloads is set.
func (r *Report) Summary(payloads bool) Summary {
	r.mu.Lock()
	defer r.mu.Unlock()
	s := Summary{Counts: r.counts, Problem: r.problem, Step: r.step.calls(), Shadow: r.shadow.calls()}
	for _, at := range r.places {
		d := *at
		if !payloads {
			switch d.privacy {
			case private:
				continue
			case valueless:
				d.Step, d.Shadow = "", ""
			case public:
			}
		}
		s.Differences = append(s.Differences, d)
	}
	slices.SortFunc(s.Differences, func(a, b Difference) int {
		return cmp.Or(cmp.Compare(b.Events, a.Events), cmp.Compare(a.At, b.At))
	})
	return s
}

// times is a latency histogram with eight buckets per power of two, starting at 1 µs.
type times map[int]int64

func (t times) add(took time.Duration) {
	t[int(math.Round(8*math.Log2(max(1, float64(took)/float64(time.Microsecond)))))]++
}

func (t times) calls() []Calls {
	all := make([]Calls, 0, len(t))
	for _, i := range slices.Sorted(maps.Keys(t)) {
		all = append(all, Calls{time.Duration(math.Exp2(float64(i)/8) * float64(time.Microsecond)), t[i]})
	}
	return all
}
