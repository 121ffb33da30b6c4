package timeline

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"unicode"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
)

// A flow that a workflow calls has the id of the workflow's run. This file keeps such inner runs from being taken for the run itself.

func isInner(e *adminapi.Event) bool {
	return e.Inner != nil || (&whereabouts{event: e}).first().Inner
}

func isDead(n adminapi.Now) bool { return n.State == adminapi.Dead }

// NestInner puts inner runs under the run that has called them, also where history does not link them. Unless all is set, a run shows one
// inner run in full, and seen.InnerRuns sums up the others that are unfinished.
func NestInner(seen *adminapi.Seen, all bool) {
	stored := slices.DeleteFunc(slices.Clone(seen.Stored), func(n adminapi.Now) bool { return n.Inner })
	s := innerRuns{outer: slices.Clone(stored)}
	var outer []*adminapi.Event
	for i := range seen.Events {
		if e := &seen.Events[i]; !e.IsRepeat() && isInner(e) {
			s.events = append(s.events, e)
		} else if !e.IsRepeat() {
			outer, s.outer = append(outer, e), append(s.outer, e.Now...)
		}
	}
	count := len(s.events) + len(seen.Stored) - len(stored)
	s.many = count >= foldFrom
	if len(s.outer) == 0 { // the caller is in another namespace, or is no longer known
		return
	}
	// The few inner runs of a finished run hide nothing.
	s.all = all || !s.many && !slices.ContainsFunc(s.outer, func(n adminapi.Now) bool { return isOpen(n) || isDead(n) })
	for _, e := range s.events {
		e.Inner = cmp.Or(e.Inner, new(adminapi.Inner))
		e.Inner.Folded = !s.all
	}
	unfolded := false
	for _, e := range outer {
		if !all && (count > 0 || e.Folded != nil || len(e.UnderWay) >= foldFrom) {
			foldCalls(e)
		}
		unfolded = e.Run != nil && s.unfoldOne(e.Run) || unfolded
	}
	if !unfolded {
		s.unfoldOne(new(adminapi.ToldRun))
	}
	for _, e := range s.events {
		for i, n := range e.Now {
			if e.Now[i] = s.described(n, e.Inner.Round); e.Inner.Folded {
				s.sumUp(n, e.Inner.Round)
			}
		}
	}
	for _, n := range seen.Stored {
		if n.Inner {
			s.sumUp(n, "")
		}
	}
	seen.Stored, seen.InnerRuns = stored, s.lines
}

// innerRuns is the working state of NestInner.
type innerRuns struct {
	outer     []adminapi.Now // the positions of the runs that no workflow has called
	events    []*adminapi.Event
	all, many bool

	lines  []adminapi.Now
	counts []int // how many inner runs each line stands for
}

// unfoldOne unfolds the inner run that best explains the state of r, and reports whether there is such a run.
func (s *innerRuns) unfoldOne(r *adminapi.ToldRun) bool {
	for _, explains := range []func(*adminapi.Event) bool{
		func(e *adminapi.Event) bool { return r.Round != "" && e.Inner.Round == r.Round },
		func(e *adminapi.Event) bool { return slices.ContainsFunc(e.Now, isDead) },
		func(e *adminapi.Event) bool { return !s.many && slices.ContainsFunc(e.Now, isOpen) },
	} {
		for _, e := range s.events {
			if e.Inner.Folded && e.Inner.Of == r.Run && explains(e) {
				if e.Inner.Folded = false; e.Run != nil {
					s.unfoldOne(e.Run)
				}
				return true
			}
		}
	}
	return false
}

// described names the inner run at n, and adds what its failed step has answered.
func (s *innerRuns) described(n adminapi.Now, round string) adminapi.Now {
	if n.Name = "an inner run"; round != "" {
		n.Name = "the inner run of " + round
	}
	if !strings.Contains(n.Because, strings.TrimSpace(n.Answer)) {
		n.Because += fmt.Sprintf(": %.200s", strings.Join(strings.Fields(n.Answer), " "))
	}
	namespace, _, _ := strings.Cut(n.Subscription, "/")
	n.Covered = n.Letter != "" && !n.StepRemoved && slices.ContainsFunc(s.outer, func(outer adminapi.Now) bool {
		return outer.Letter != "" && strings.HasPrefix(outer.Subscription, namespace+"/")
	})
	return n
}

// ownLines is how many dead inner runs get a line of their own.
const ownLines = 2

// sumUp adds the position of an inner run to s.lines, where runs that differ only in times and numbers share a line.
func (s *innerRuns) sumUp(n adminapi.Now, round string) {
	// A dead run no longer waits for its other rounds, so only what would hold up its redrive matters.
	if !s.all && !isDead(n) && !n.Paused && (!isOpen(n) || !slices.ContainsFunc(s.outer, isOpen)) {
		return
	}
	if n.State == adminapi.AtStep {
		n.Text, _, _ = strings.Cut(n.Text, " since ")
	}
	words := func(text string) string { return strings.Join(strings.FieldsFunc(text, unicode.IsDigit), "") }
	for i := range s.lines {
		line := &s.lines[i]
		if s.all || isDead(n) && i < ownLines || line.State != n.State || line.Subscription != n.Subscription || words(line.Text) != words(n.Text) {
			continue
		}
		s.counts[i]++
		line.Name, line.Wait, line.Next, line.Until = fmt.Sprintf("each of %d inner runs", s.counts[i]), "", nil, nil
		if !strings.HasPrefix(line.Because, n.Because) {
			n.Because = ""
		}
		if line.Because = n.Because; line.Letter != "" {
			line.Letter = n.ID // the run's id selects all of its dead letters
		}
		return
	}
	s.lines, s.counts = append(s.lines, s.described(n, round)), append(s.counts, 1)
}
