package timeline

import (
	"slices"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
)

// Journey is the recorded timeline of one event.
type Journey struct {
	// Title and About form the heading above the timeline.
	Title, About string
	// Channel, Posted and Accepted are the target, start time and duration of the request that posted the event. If we did not see that
	// request, Channel is empty and the timeline begins with the first delivery attempt.
	Channel  string
	Posted   time.Time
	Accepted time.Duration
	// Hops in the order in which they began.
	Hops []adminapi.Hop
	// Recorded is true if Hops came from the history database. Hops then does not show when the event was written to a log.
	Recorded bool
	// Folded, if set, is drawn in place of Hops. The totals still come from Hops.
	Folded *adminapi.Folded
}

func (j *Journey) begin() time.Time {
	if j.Channel == "" && len(j.Hops) > 0 {
		return slices.MinFunc(j.Hops, func(a, b adminapi.Hop) int { return a.Start.Compare(b.Start) }).Start
	}
	return j.Posted
}

// end returns the total duration of the timeline.
func (j *Journey) end() time.Duration {
	begin, end := j.begin(), j.Accepted
	for i := range j.Hops {
		end = max(end, j.Hops[i].Start.Add(j.Hops[i].Took).Sub(begin))
	}
	return end
}

// Tally holds the total times and counts of a Journey.
type Tally struct {
	Total  time.Duration
	Steps  time.Duration // time in which at least one step was working
	Cold   time.Duration // time spent only waiting for pods to start
	Pauses time.Duration // time spent only waiting for a retry
	Waits  time.Duration // time spent only waiting for a slot, a person, a join or delayed delivery
	Hidden time.Duration // time spent in calls that the timeline leaves out
	Rest   time.Duration // remaining time, spent in Sidestep and the network

	Writes      int // writes to the log
	Calls       int // attempts to hand the event to a step or a sink
	Short       int // calls that bypassed the log
	InPod       int // calls that came from the step before, within a pod
	Failures    int // calls that failed
	DeadLetters int // dead letters that a sink accepted
}

func (j *Journey) Tally() Tally {
	var t Tally
	t.Total = j.end()
	if j.Channel != "" {
		t.Writes = 1
	}
	begin := j.begin()
	busy := make([]span, 0, len(j.Hops))
	pauses := make([]span, 0, len(j.Hops))
	var hidden, working []span
	tried := make(map[string]time.Duration) // end of the last failure, by destination
	for i := range j.Hops {
		h := &j.Hops[i]
		start := h.Start.Sub(begin)
		if t.Calls += h.Omitted; h.Omitted > 0 && i > 0 {
			hidden = append(hidden, span{min(start, j.Hops[i-1].End().Sub(begin)), start})
		}
		if h.Ending != "" || h.EndsRun() || inMemory(h) {
			continue
		}
		if stores(h) {
			t.Writes++
			continue
		}
		t.Calls++
		if h.Travel == adminapi.ShortCircuited && h.Leg == adminapi.ToStep {
			t.Short++
		} else if h.Travel == adminapi.InPod && h.Leg == adminapi.ToStep {
			t.InPod++
		}
		called := start + h.Queued
		busy, working = append(busy, span{called, start + h.Took}), append(working, span{called + h.ColdStart, start + h.Took})
		if last, again := tried[h.Leg+h.Dest]; again && h.Attempt > 1 {
			pauses = append(pauses, span{last, start})
		}
		if h.Failed() && !h.Abandoned {
			t.Failures++
			tried[h.Leg+h.Dest] = start + h.Took
		} else if h.Leg == adminapi.ToDeadLetter {
			t.DeadLetters++
		}
	}
	t.Steps = union(busy)
	t.Pauses = union(append(pauses, busy...)) - t.Steps
	t.Waits = union(slices.Concat(j.waits(), pauses, busy)) - t.Steps - t.Pauses
	t.Hidden = union(slices.Concat(hidden, j.waits(), pauses, busy)) - t.Steps - t.Pauses - t.Waits
	t.Rest = t.Total - t.Steps - t.Pauses - t.Waits - t.Hidden
	t.Cold = t.Steps - union(working)
	t.Steps -= t.Cold
	return t
}

// waits returns the periods in which the event waited for a join, a concurrency slot, a late answer or a delayed delivery. Time spent
// as a dead letter counts too.
func (j *Journey) waits() (all []span) {
	begin, end := j.begin(), j.end()
	began := make(map[string]time.Duration) // start of each wait, by join key; for dead letters, by subscription or Sequence
	for i := range j.Hops {
		h := &j.Hops[i]
		start, key := h.Start.Sub(begin), h.For
		if !isJoin(h.Dest) {
			if key = subscriptionOf(h); isSequence(channelOf(h)) { // key by Sequence, because an edit may move a dead letter to another subscription
				key, _ = adminapi.FlowOf(channelOf(h))
			}
		}
		if h.Queued > 0 && !stores(h) {
			all = append(all, span{start, start + h.Queued})
		}
		since, waits := began[key]
		switch {
		case j.Recorded:
			if (isWait(h) || h.Ending == adminapi.Dead) && i+1 < len(j.Hops) {
				all = append(all, span{start, j.Hops[i+1].Start.Sub(begin)})
			}
		case h.Failed():
		case strings.HasSuffix(h.Dest, fromJoin), h.Ending == adminapi.Redriven, h.Ending == adminapi.Dropped:
			if delete(began, key); waits {
				all = append(all, span{since, start})
			}
		case isJoin(h.Dest), IsKept(h.Dest):
			if !waits {
				began[key] = start + h.Took
			}
		case h.Due != nil:
			all = append(all, span{start + h.Took, max(start+h.Took, min(h.Due.Sub(begin), end))})
		}
	}
	return all
}

// stores reports whether h published the event to a Sidestep channel, as opposed to calling a step or URL.
func stores(h *adminapi.Hop) bool {
	return !strings.Contains(h.Dest, "://") && !h.IsCall() && !h.EndsRun()
}

type span struct{ from, to time.Duration }

// union returns the time that the spans cover.
func union(spans []span) (sum time.Duration) {
	spans = slices.Clone(spans)
	slices.SortFunc(spans, func(a, b span) int { return int(a.from - b.from) })
	var until time.Duration
	for _, s := range spans {
		if s.to > until {
			sum += s.to - max(s.from, until)
			until = s.to
		}
	}
	return sum
}
