package timeline

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/admin/terminal"
	"github.com/sidestep-dev/sidestep/sequence"
)

// foldFrom is the least number of rounds that are folded.
const foldFrom = 5

// rounds describes the iterations of a run's loops that made calls.
type rounds struct {
	failed, unanswered map[string]bool   // by round
	sent               map[string]string // the round that sent each event
	tasks, flows       map[string]bool   // the tasks that rounds have run, and the flows that they have called
}

func flowOfLog(log string) string {
	flow, _ := sequence.OwnerOf(log)
	return cmp.Or(flow, log)
}

func roundsOf(e *adminapi.Event) rounds {
	r := rounds{map[string]bool{}, map[string]bool{}, map[string]string{}, map[string]bool{}, map[string]bool{}}
	for i := range e.Hops {
		h := &e.Hops[i]
		if h.Round == "" {
			continue
		}
		r.failed[h.Round] = r.failed[h.Round] || h.Round == e.Run.Round || h.Failed() && !h.Abandoned && h.Pause == 0
		r.unanswered[h.Round], r.tasks[h.Task] = h.Abandoned || h.Promised || h.Failed(), true
		if h.Sent != "" {
			r.sent[h.Sent], r.flows[flowOfLog(h.Dest)] = h.Round, true
		}
	}
	return r
}

// fold returns nil if there are too few rounds to fold.
func (r rounds) fold(hops []adminapi.Hop) *adminapi.Folded {
	var well, unanswered int
	for round, failed := range r.failed {
		if !failed && r.unanswered[round] {
			unanswered++
		} else if !failed {
			well++
		}
	}
	if well+unanswered < foldFrom {
		return nil
	}
	text := "the calls of " + terminal.Count(well, "round") + " went well"
	if unanswered > 0 {
		text += fmt.Sprintf(", and %d more had no answer yet", unanswered)
	}
	rest := adminapi.Event{Hops: slices.DeleteFunc(slices.Clone(hops), func(h adminapi.Hop) bool {
		return h.Round != "" && !r.failed[h.Round] || isWait(&h) && r.tasks[h.Task]
	})}
	rest.Shorten()
	return &adminapi.Folded{Hops: rest.Hops, Text: text}
}

// adopt sets e.Inner if a round of r has started e. Pass the id of the event that started e, unless e's first hop has it.
func (r *joined) adopt(e *adminapi.Event, sent string) {
	if e.Inner != nil || len(e.Hops) == 0 || e.IsRepeat() || e.Hops[0].Start.Before(r.Run.Started.Add(-clocksDiffer)) {
		return
	}
	first := &e.Hops[0]
	sent = cmp.Or(sent, first.ID)
	round, known := r.rounds.sent[sent]
	// History may not have the call yet, and a dispatcher may have forgotten the first hop.
	if !known && (e.Run != nil || first.RunID != r.Run.ID || !r.rounds.flows[flowOfLog(channelOf(first))]) {
		return
	}
	e.Inner = &adminapi.Inner{Of: r.Run.Run, Round: round, Sent: sent}
}

// foldCalls folds the many calls of one task whose rounds are unknown: history does not have them yet, is off, or is an older release's.
func foldCalls(e *adminapi.Event) {
	f := cmp.Or(e.Folded, &adminapi.Folded{Hops: slices.Concat(e.Hops, e.UnderWay)})
	isPlain := func(h *adminapi.Hop) bool {
		return h.Task != "" && h.Round == "" && (!h.Failed() || h.Abandoned) && (isTaskCall(h) || h.Late || isWait(h) || h.Ending == adminapi.Answered)
	}
	rows, calls := map[string]int{}, 0
	for i := range f.Hops {
		if h := &f.Hops[i]; isPlain(h) {
			rows[h.Task]++
		}
	}
	rest := slices.DeleteFunc(slices.Clone(f.Hops), func(h adminapi.Hop) bool {
		folds := isPlain(&h) && rows[h.Task] >= foldFrom
		if folds && isTaskCall(&h) {
			calls += 1 + h.Omitted
		}
		return folds
	})
	if calls > 0 {
		e.Folded = &adminapi.Folded{Hops: rest, Text: strings.TrimPrefix(f.Text+"; "+terminal.Count(calls, "more call")+" without a failure", "; ")}
	}
}
