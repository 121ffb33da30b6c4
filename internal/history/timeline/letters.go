package timeline

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/admin/terminal"
)

// deadLetter returns the position of an event that was stored as a dead letter because its step has no dead letter sink.
func (w *whereabouts) deadLetter(at string, s *stay) adminapi.Now {
	step := stepAndTask(s.letter)
	n := w.about(at, adminapi.Now{State: adminapi.Dead, Since: s.since, Text: "at " + step, Because: w.because(s, s.letter)})
	if w.Letters == nil {
		return n
	}
	letters, known := w.Letters()
	names := w.event.Names()
	channel := channelOf(s.letter)
	edited := w.edited(channel, s.chain, time.Time{}) // If the flow has changed, the dead letter may be at another subscription.
	for i := range letters {
		l := &letters[i]
		same := l.Subscription == at
		if edited && sameFlow(l.Channel, channel) && s.failed != nil && !l.Answered {
			same = l.Destination == s.failed.Dest || l.Cause == "step-removed"
		}
		if same && slices.Contains(names, adminapi.EventName{l.Source, l.ID}) {
			n = w.about(l.Subscription, OfLetter(l))
			n.Step = cmp.Or(l.Step, n.Step)
			return n
		}
	}
	if known && (edited || !w.certain(s.since)) {
		return w.about(at, w.lost("", s.since)) // Report "not known": the dead letter may have been redriven or moved.
	}
	if known {
		// The dead letter is no longer stored. Report "not known", because a dispatcher may have redriven it without our seeing that.
		n.State, n.Text = adminapi.NotKnown, "since it was a dead letter at "+step+": it was sent again, was dropped or has expired"
	}
	return n
}

// OfLetter describes an event that is a dead letter in the store.
func OfLetter(l *adminapi.DeadLetter) adminapi.Now {
	why := cmp.Or(adminapi.Why(l.Status, l.Reason, l.Answer), l.Cause)
	if l.Attempts > 1 {
		why = fmt.Sprintf("%s, after %d attempts", why, l.Attempts)
	}
	n := adminapi.Now{
		ID: cmp.Or(l.RunID, l.ID), State: adminapi.Dead, Since: l.Time, Step: l.Step, Subscription: l.Subscription, Because: why, Answer: l.Answer,
		Letter: l.ID, LetterSource: l.Source, StepRemoved: l.StepRemoved, Text: "at " + cmp.Or(terminal.Text(l.Step), Place(l.Destination)),
	}
	if l.Task != "" {
		n.Tasks, n.Text = []string{l.Task}, "at "+withTasks(terminal.Text(l.Step), l.Task)
	}
	if l.Answered && l.Cause == "not-joined" { // Blame the join. l.Step is the Parallel's first branch, which only stores the join.
		n.Text = "at the join"
	} else if l.Answered {
		n.Text += ", whose answer " + Place(l.Destination) + " did not take"
	}
	return n
}
