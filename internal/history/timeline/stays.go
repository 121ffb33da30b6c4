package timeline

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/admin/terminal"
)

// where.go works out where an event is. This file describes the result in words for the user.

// positions converts s into descriptions of where the event is, and why. An event stored in a channel gets one description for
// each subscription that has not yet received it.
func (w *whereabouts) positions(at string, s *stay) []adminapi.Now {
	channel := s.channel(at)
	switch {
	case s.letter == nil && s.underWay == nil && s.onward == nil && w.moved(at, s):
		return []adminapi.Now{w.afterEdit(channel, s)}
	case at == inChannel+channel:
		return w.inChannel(channel, s)
	}
	n := w.now(at, s)
	if n.Tasks == nil && n.State != adminapi.NotKnown {
		n.Tasks = tasksOf(s.underWay, s.task, s.letter, s.stored, s.failed)
	}
	return []adminapi.Now{n}
}

// now describes the event's state at one subscription.
func (w *whereabouts) now(at string, s *stay) adminapi.Now {
	switch {
	case s.underWay != nil:
		return w.about(at, w.atStep(s.underWay))
	case s.task != nil:
		return w.about(at, w.inWorkflow(at, s))
	case s.letter != nil:
		return w.deadLetter(at, s)
	case s.stored != nil:
		return w.about(at, w.waiting(at, s))
	case s.onward != nil:
		return w.about(at, w.between(s))
	}
	return w.about(at, w.afterFailure(at, s))
}

// atStep describes an event whose delivery attempt h is still in flight.
func (w *whereabouts) atStep(h *adminapi.Hop) adminapi.Now {
	step, took := stepAndTask(h), w.Now.Sub(h.Start)
	n := adminapi.Now{State: adminapi.AtStep, Since: h.Start}
	switch {
	case h.Leg == adminapi.ToReply:
		n.Text = "the answer of " + step + " is being sent to " + Place(h.Dest) + " since " + terminal.Age(took)
		return n
	case h.Leg == adminapi.ToDeadLetter:
		n.Text = "at the dead letter sink " + Place(h.Dest) + " since " + terminal.Age(took)
		if stores(h) {
			n.Text = "failed for good at " + step + ", and is being stored as a dead letter since " + terminal.Age(took)
		}
		return n
	case h.Leg == adminapi.ToSpill:
		n.Text = "being stored for " + step + " since " + terminal.Age(took)
		return n
	case h.Called == nil:
		n.State, n.Text = adminapi.Waiting, "for its turn at "+step+", which has as many events as it takes at a time"
		return n
	}
	n.Since = *h.Called
	n.Text = "at " + step + " since " + terminal.Age(w.Now.Sub(n.Since))
	if h.Steps > 1 {
		n.Text = "at " + step + ", or at a step after it in the same pod, since " + terminal.Age(took)
	}
	if h.Timeout > 0 && h.Steps <= 1 {
		until := n.Since.Add(h.Timeout)
		n.Until = &until
	}
	if h.Attempt > 1 {
		n.Because = fmt.Sprintf("it is attempt %d", h.Attempt)
	}
	return n
}

// certain reports whether the dispatchers still remember every delivery attempt made since the given time.
func (w *whereabouts) certain(since time.Time) bool { return !since.Before(w.Since) }

// lost describes an event's whereabouts as "not known", because its attempts after the given time may no longer be in memory.
func (w *whereabouts) lost(at string, since time.Time) adminapi.Now {
	n := adminapi.Now{State: adminapi.NotKnown, Since: since, Text: "since " + Clock(since, w.Now)}
	s := w.step(at)
	if s == nil || w.Backlog == nil {
		return n
	}
	name := cmp.Or(terminal.Text(s.Name), Place(s.Destination))
	switch s = w.Backlog(s); {
	case s == nil:
	case s.Lag+s.Later == 0:
		n.Text += "; no event waits at " + name
	default:
		n.Text += "; " + waits(s.Lag+s.Later) + " at " + name
	}
	return n
}

func waits(n int64) string {
	if n == 1 {
		return "1 event waits"
	}
	return fmt.Sprintf("%d events wait", n)
}

// waiting describes an event that is stored for a step.
func (w *whereabouts) waiting(at string, s *stay) adminapi.Now {
	n := adminapi.Now{State: adminapi.Waiting, Since: s.since}
	due := s.stored.Due
	if due != nil && due.After(w.Now) {
		n.Text, n.Next = "due at "+Clock(*due, w.Now)+", in "+terminal.Age(due.Sub(w.Now)), due
		n.Because = sleepsIn(tasksOf(s.stored))
		return n
	}
	if !w.certain(s.since) && (due == nil || !w.certain(*due)) {
		return w.lost(at, s.since)
	}
	step := w.step(at)
	if step == nil {
		n.Text = "for " + Place(at) + ", which is removed"
		return n
	}
	name := cmp.Or(terminal.Text(step.Name), Place(step.Destination))
	n.Text = "for " + withTasks(name, tasksOf(s.stored)...)
	if s.stored.Ending == adminapi.Redriven {
		n.Text += ", to which it was sent again"
	}
	w.explain(&n, name, step)
	return n
}

// explain says why an event waits for a step.
func (w *whereabouts) explain(n *adminapi.Now, name string, s *adminapi.Step) {
	switch {
	case s.Paused:
		n.Paused, n.Text, n.Next = true, name+" is paused", nil
		return
	case s.Problem != "":
		n.Because, n.Next = s.Problem, nil
		return
	}
	awaitsPods := s.Limit != nil && s.Limit.PerPod > 0 // with a per-pod limit, retries also wait for a ready pod
	if w.Backlog != nil && (n.Because == "" || awaitsPods) {
		if s = w.Backlog(s); s != nil && adminapi.LacksPod(s.Servers) {
			n.Because = adminapi.NoReadyPod
		} else if s != nil && s.Lag > 1 && n.Because == "" {
			n.Because = waits(s.Lag) + inBacklog
		}
	}
}

// inChannel describes an event that is stored in a channel. It returns one result for each subscription that has yet to receive it.
func (w *whereabouts) inChannel(channel string, s *stay) (all []adminapi.Now) {
	switch at := slices.IndexFunc(w.Steps, func(step adminapi.Step) bool { return step.Channel == channel }); {
	case at < 0:
		lost := w.lost("", s.since)
		lost.Because = "it was stored in " + Place(channel) + ", which is removed or in another namespace"
		if slices.ContainsFunc(w.event.Hops, func(h adminapi.Hop) bool { return channelOf(&h) == channel && h.Start.After(s.stored.Start) }) {
			return nil // the event has already left that channel
		}
		return []adminapi.Now{lost}
	case w.Steps[at].Subscription == "":
		return []adminapi.Now{{State: adminapi.Done, Since: s.since, Text: "it is in " + Place(channel) + ", which has no step"}}
	}
	for _, subscription := range w.unreached(channel, s) {
		all = append(all, w.about(subscription, w.waiting(subscription, s)))
	}
	return all
}

// unreached returns the subscriptions of a channel that have not received the event since it was stored there.
func (w *whereabouts) unreached(channel string, s *stay) (all []string) {
	for i := range w.Steps {
		step := &w.Steps[i]
		if had, ok := w.reached[step.Subscription]; step.Channel == channel && (!ok || had.Before(s.stored.Start)) && !w.passesOver(step, s) {
			all = append(all, step.Subscription)
		}
	}
	return all
}

// between describes an event that has left a step and is not at the next one.
func (w *whereabouts) between(s *stay) adminapi.Now {
	h := s.onward
	if !w.certain(s.since) {
		return w.lost("", s.since)
	}
	n := adminapi.Now{State: adminapi.AtStep, Since: s.since, Text: "the answer of " + stepOf(h) + " goes on"}
	if w.Now.Sub(s.since) > 2*time.Second {
		n.State, n.Text = adminapi.Waiting, "the answer of "+stepOf(h)+" waits until it can go on"
	}
	return n
}

// afterFailure describes an event whose last attempt has failed.
func (w *whereabouts) afterFailure(at string, s *stay) adminapi.Now {
	h := s.failed
	step := stepAndTask(h)
	n := adminapi.Now{State: adminapi.Waiting, Since: s.since, Because: because(h), Text: "for its next attempt at " + step}
	if h.Leg == adminapi.ToReply {
		n.Text = "for its next attempt to send the answer of " + step + " to " + Place(h.Dest)
	}
	next := s.since.Add(h.Pause)
	switch {
	case h.Final:
		n.State, n.Text = adminapi.AtStep, "failed for good at "+step+", and becomes a dead letter"
		if !w.certain(s.since) {
			return w.lost(at, s.since)
		}
		return n
	case !w.certain(next):
		return w.lost(at, s.since)
	case h.Pause > 0:
		n.Next = &next
	}
	if now := w.step(at); now != nil {
		w.explain(&n, step, now)
	}
	return n
}

// Clock formats a time of the day, with the date if that is far from now.
func Clock(t, now time.Time) string {
	t = t.Local()
	switch d := now.Sub(t).Abs(); {
	case d > 180*24*time.Hour:
		return t.Format("2 Jan 2006")
	case d > 12*time.Hour:
		return t.Format("2 Jan 15:04")
	}
	return t.Format(time.TimeOnly)
}
