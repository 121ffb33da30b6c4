package flowmodel

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/internal/history"
)

// Recorder is a System that records run history. Options.Recorded requires it.
type Recorder interface {
	// Recorded returns the runs of all flows for the given event ID.
	Recorded(id string) []history.Run
}

// judgeRecords checks the recorded runs against the interpreter. It retries for a while, as entries are written asynchronously.
func (h *History) judgeRecords(orders []*order) (err error) {
	byID := make(map[string][]*order)
	for _, o := range orders {
		byID[o.id] = append(byID[o.id], o)
	}
	for end := time.Now().Add(h.Patience / 4); ; h.Sleep(h.longestPause()) {
		err = nil
		stays := h.system.Runs()
		for id, same := range byID {
			left := slices.DeleteFunc(slices.Clone(stays), func(s Stay) bool { return s.ID != id })
			err = errors.Join(err, h.judgeRuns(same, h.system.(Recorder).Recorded(id), left))
		}
		if err == nil || time.Now().After(end) {
			return err
		}
	}
}

// judgeRuns checks the recorded runs of the test events that have one event ID. The last argument lists those events' unfinished runs.
func (h *History) judgeRuns(orders []*order, runs []history.Run, left []Stay) error {
	var faults []error
	fault := func(format string, args ...any) {
		faults = append(faults, fmt.Errorf("the history of %s %s", orders[0].id, fmt.Sprintf(format, args...)))
	}
	want, outputs, posts, cancelled, letters := make(map[effect]int), []string{}, 0, false, false
	for _, o := range orders {
		m := meaning{history: h, order: o.name, effects: want}
		outputs = append(outputs, m.run(h.tree.root, o.name).data)
		posts, cancelled, letters = posts+o.posts, cancelled || o.cancelled, letters || m.letters
	}
	if h.tree.deduplicate {
		posts = 1
	}
	roots, calls, inputs, hasAllInputs := 0, 0, make(map[string]bool), true
	for _, r := range runs {
		switch {
		case r.Status == history.Completed, r.Status == history.Cancelled && cancelled, r.Status == history.Dead && letters:
		case r.Status == history.Unfinished && slices.ContainsFunc(left, func(s Stay) bool { return s.ForParts }):
		case r.Status == history.Dead && cancelled && len(left) > 0:
		default:
			fault("has a run of %s that is %s (cancelled: %t):%s", r.Flow, r.Status, cancelled, entriesOf(runs))
		}
		isRoot := r.Flow == h.tree.root.name
		if isRoot {
			roots++
		}
		for _, e := range r.Entries {
			for _, s := range e.Steps {
				if s.Kind == history.Call || s.Kind == history.Reply {
					calls++
				}
				if s.Input != nil && !s.Input.Cut {
					inputs[textOf(s.Input.Body)] = true
				} else if s.Kind == history.Call {
					hasAllInputs = false
				}
			}
			if out := e.Output; isRoot && e.Branch == "" && out != nil && !out.Cut && !slices.Contains(outputs, textOf(out.Body)) {
				fault("has the output %.200q, want one of %q", textOf(out.Body), outputs)
			}
		}
	}
	// Expect at least one run per event, and at most one per post. If dead letters are expected there may be more, because a branch that
	// misses its join is recorded as a separate run.
	if roots < len(orders) || roots > posts && !letters {
		fault("has %d runs, want %d to %d", roots, len(orders), posts)
	}
	if !cancelled && slices.ContainsFunc(left, func(s Stay) bool { return s.DeadLetter }) &&
		!slices.ContainsFunc(runs, func(r history.Run) bool { return r.Status == history.Dead }) {
		fault("has no dead run, but there are %v", left)
	}
	for e := range want {
		if n := h.tree.nodes[e.step]; n != nil && n.kind == step && hasAllInputs && !inputs[e.data] && !cancelled {
			fault("has no call with the input of %v", e)
		}
	}
	if calls < len(want) && !cancelled {
		fault("has %d calls, want %d or more", calls, len(want))
	}
	return errors.Join(faults...)
}

// entriesOf lists the entries of all runs, one on each line.
func entriesOf(runs []history.Run) string {
	var text strings.Builder
	for _, r := range runs {
		for _, e := range r.Entries {
			fmt.Fprintf(&text, "\n  %s %s/%s, branch %q: %s, opens %q", e.Ended.Format(time.StampMilli), r.Flow, r.Run, e.Branch, e.Status, e.Opens)
			for _, s := range e.Steps {
				fmt.Fprintf(&text, "; %s %s", s.Kind, s.Task)
			}
		}
	}
	return text.String()
}
