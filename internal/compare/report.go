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

// Report is how a shadow does in comparison with its step. Make it with NewReport. Its methods may
// be called from any goroutine.
type Report struct {
	mu           sync.Mutex
	counts       Counts
	problem      string
	step, shadow times
	places       map[string]*Difference
}

// Counts are how many events a shadow should have got, by outcome.
type Counts struct {
	// Same and Different were answered by both.
	Same, Different int64
	// Failed got no answer from the shadow.
	Failed int64
	// Skipped were not sent to it, for want of room.
	Skipped int64
}

// Difference is a place where answers differ.
type Difference struct {
	At string
	// Events that differ there. The fields below describe the last of them.
	Events     int64
	ID, Source string
	// Step and Shadow are the two values there, or "" for a viewer that may not see them.
	Step, Shadow string

	privacy privacy
}

// Calls are so many that took so long, within 5 %.
type Calls struct {
	Took  time.Duration
	Calls int64
}

// Summary is a snapshot of a Report.
type Summary struct {
	Counts
	// Problem is why the last one failed that did.
	Problem string
	// Step and Shadow are the times of the events that both have answered, the shortest first.
	Step, Shadow []Calls
	// Differences are sorted, the most frequent first.
	Differences []Difference
}

// mostPlaces bounds the places that are told apart. Further differences are counted, and not shown.
const mostPlaces = 24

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
		found = differences(step, shadow) // takes a while for large ones
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if shadow.Status == 0 {
		r.counts.Failed++
		r.problem = cut(shadow.Problem, 2*mostText)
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
		if len(r.places) >= mostPlaces {
			return
		}
		at = &Difference{At: d.at, privacy: d.privacy}
		r.places[d.at] = at
	}
	at.Events++
	at.ID, at.Source, at.Step, at.Shadow = cut(e.ID, mostText), cut(e.Source, mostText), d.step, d.shadow
}

// Counts returns the counts so far.
func (r *Report) Counts() Counts {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.counts
}

// Summary returns a snapshot. With payloads it includes values from events' data.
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

// times counts calls by how long they took, in eighths of a power of two: from 1 us on.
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
