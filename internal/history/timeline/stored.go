package timeline

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/admin/terminal"
	"github.com/sidestep-dev/sidestep/sequence"
)

// There are two sources for where an event is now: its recorded delivery attempts, and the stored events. This file combines them. The
// attempts win, being more detailed and more current. The store fills their gaps, as after a restart or an edit of the flow.

// OfRun describes where a run that was found in the store is now, and what it waits for.
func OfRun(r *adminapi.Run, now time.Time) adminapi.Now {
	step := withTasks(terminal.Text(r.Step), r.Tasks...)
	n := adminapi.Now{
		ID: r.ID, Entry: r.Entry, State: adminapi.Waiting, Text: "for " + step, Since: r.Since, Because: r.Because, Answer: r.Answer, Inner: r.Inner,
		Step: r.Step, Flow: cmp.Or(r.Flow, r.Channel), Subscription: r.Subscription, Wait: r.Wait, Tasks: r.Tasks, Scope: r.Scope,
	}
	switch r.Reason {
	case adminapi.ForStep:
		n.State, n.Text, n.Until = adminapi.AtStep, "at "+step+" since "+terminal.Age(now.Sub(r.Since)), r.Until
	case adminapi.ForRetry:
		n.Text, n.Next = "for its next attempt at "+step, r.Until
	case adminapi.ForLimit:
		n.Text = "for a limit at " + step
	case adminapi.ForDelay:
		n.Because = cmp.Or(n.Because, sleepsIn(r.Tasks))
		if n.Next = r.Until; r.Until != nil {
			n.Text = "due at " + Clock(*r.Until, now) + ", in " + terminal.Age(r.Until.Sub(now))
		}
	case adminapi.ForResume:
		n.Paused, n.Text = true, terminal.Text(r.Step)+" is paused"
	case adminapi.ForFlow:
		n.Text = "for " + step + ", which is removed: it goes on when that returns"
	case adminapi.ForAnswer:
		n.Late, n.Text, n.Because, n.Until = true, "for the late answer of "+step, noAnswerYet, r.Until
	case adminapi.ForParts:
		if n.Text, n.Until = "in the join of "+withTasks(r.Join, r.Tasks...), r.Until; len(r.Missing) > 0 {
			n.Text += ", for " + strings.Join(r.Missing, ", ")
		}
		if strings.HasSuffix(r.Flow, "/"+r.Join) {
			n.Step = "" // a Parallel's join belongs to no step
		}
	case adminapi.AsDeadLetter:
		if n.State, n.Text = adminapi.Dead, "at "+step; r.Event != nil {
			n.Letter, n.LetterSource, n.StepRemoved = r.Event.ID, r.Event.Source, r.StepRemoved
		}
	case adminapi.Cancelled:
		n.State, n.Text = adminapi.Cancelled, "it was stored for "+step+", and goes on no further"
	}
	if broker, kind := sequence.OwnerOf(r.Channel); kind == sequence.BrokerKind && r.Reason == adminapi.ForTurn {
		// We cannot tell which Trigger the event waits for, because the event stays in the Broker's log until all Triggers are done with it.
		n.Text, n.Step = "for a Trigger of "+Place(broker), ""
	}
	if r.LeavesStepOut() {
		n.Text = "to go on without its step, which an edit has removed"
	}
	if r.Reason == adminapi.ForAnswer && len(r.Tasks) > 0 {
		return inMailbox(n, terminal.Text(r.Step))
	}
	return n
}

// clocksDiffer is the tolerated clock skew between the broker and a dispatcher.
const clocksDiffer = time.Second

// WithStored checks the locations that we inferred for seen.Events against the runs with the same id that were found in the store, and
// corrects them. Runs that match no event are added to seen.Stored.
func WithStored(seen *adminapi.Seen, runs []adminapi.Run, now time.Time) {
	seen.Searched = true
	owned := make([][]adminapi.Now, len(seen.Events))
	// Some waits leave no trace in an event's delivery attempts: those for a rate limit, a nested flow or a newer flow version. untold
	// marks the events in such a wait. For them, we report what the store says.
	untold := make([]bool, len(seen.Events))
	someCancelled := false
	for i := range runs {
		n := OfRun(&runs[i], now)
		someCancelled = someCancelled || n.State == adminapi.Cancelled
		mayOwn := func(e *adminapi.Event) bool { return canBeOf(&runs[i], e) }
		if at := seemsDone(seen.Events, &n, now); at >= 0 && mayOwn(&seen.Events[at]) {
			owned[at], untold[at] = append(owned[at], n), true
		} else if at := ownerOf(seen.Events, &n, mayOwn); at >= 0 {
			owned[at] = append(owned[at], n)
			untold[at] = untold[at] || runs[i].Reason == adminapi.ForFlow || runs[i].Reason == adminapi.ForLimit || runs[i].NewerVersion ||
				diedElsewhere(&seen.Events[at], &n)
		} else {
			seen.Stored = append(seen.Stored, n)
		}
	}
	for i, stored := range owned {
		e := &seen.Events[i]
		withStoredTasks(e.Now, stored)
		withStoredCauses(e.Now, stored)
		if len(stored) == 0 && len(runs) > 0 && slices.ContainsFunc(e.Now, func(n adminapi.Now) bool { return !mayBeElsewhere(n) }) {
			// We suspected that the event might also be waiting somewhere else. The store does not have it, so drop that suspicion.
			e.Now = slices.DeleteFunc(e.Now, mayBeElsewhere)
		}
		switch {
		case slices.ContainsFunc(stored, func(n adminapi.Now) bool { return n.State == adminapi.Cancelled }):
		case untold[i]:
		case someCancelled && slices.ContainsFunc(e.Now, isOpen): // Trust the store, as only it knows which run was cancelled.
		case len(stored) > 0 && slices.ContainsFunc(e.Now, func(n adminapi.Now) bool { return inDoubt(n) || isOtherStep(n, stored) }):
		default:
			continue
		}
		for k := range stored {
			if len(e.Now) > 0 {
				stored[k].Seen, stored[k].LeftOut = e.Now[0].Seen, e.Now[0].LeftOut
			}
		}
		e.Now = append(slices.DeleteFunc(e.Now, func(n adminapi.Now) bool {
			return isOpen(n) || n.Letter != "" || n.State == adminapi.Done || isOtherStep(n, stored)
		}), stored...)
	}
}

// inBacklog is the suffix of a reason that only gives the backlog size, as in "3 events wait there".
const inBacklog = " there"

// withStoredCauses copies the reason why an event waits from the store's results to the results that we inferred. If we already have a
// reason, it stays, unless it is as vague as "3 events wait there".
func withStoredCauses(positions, stored []adminapi.Now) {
	for i := range positions {
		for _, s := range stored {
			if n := &positions[i]; n.State == adminapi.Waiting && n.Subscription == s.Subscription && n.Text == s.Text {
				if n.Because == "" || s.Because != "" && strings.HasSuffix(n.Because, inBacklog) {
					n.Because = s.Because
				}
			}
		}
	}
}

// ackedWithin is how long an event's record may remain in the store after its last hop.
const ackedWithin = 3 * time.Second

// seemsDone finds the workflow run that the store reports as waiting (n), although its delivery attempts make it look finished. That
// happens while it waits for a nested flow to start or to store its response. The result is an index into events, or -1.
func seemsDone(events []adminapi.Event, n *adminapi.Now, now time.Time) int {
	told := slices.ContainsFunc(events, func(e adminapi.Event) bool {
		return slices.ContainsFunc(e.Now, func(at adminapi.Now) bool {
			return inDoubt(at) || isUnfinished(at) && at.Subscription == n.Subscription
		})
	})
	if told || n.State != adminapi.Waiting {
		return -1
	}
	return slices.IndexFunc(events, func(e adminapi.Event) bool {
		return !slices.ContainsFunc(e.Now, isUnfinished) && spans(&e, n.Since) && now.Sub(e.Last()) > ackedWithin &&
			slices.ContainsFunc(e.Hops, func(h adminapi.Hop) bool { return h.Task != "" })
	})
}

// spans reports whether a broker timestamp lies between the first and last hop of e, allowing for clock skew.
func spans(e *adminapi.Event, t time.Time) bool {
	return began(e).Before(t.Add(clocksDiffer)) && e.Last().After(t.Add(-clocksDiffer))
}

// diedElsewhere reports whether n is a dead letter of a workflow or its inner run that e's hops do not show, as another dispatcher made it.
func diedElsewhere(e *adminapi.Event, n *adminapi.Now) bool {
	return n.Letter != "" && !slices.ContainsFunc(e.Now, isDead) && (n.Inner || len(n.Tasks) > 0 && n.Since.After(e.Last()))
}

// canBeOf tells a run from its inner runs, and inner runs from each other. They overlap in time, so only their events' names differ.
func canBeOf(r *adminapi.Run, e *adminapi.Event) bool {
	return !r.Inner && !isInner(e) || r.Event != nil && slices.Contains(e.Names(), adminapi.EventName{r.Event.Source, r.Event.ID})
}

// ownerOf matches n, a run found in the store, to one of the events, and returns its index or -1. Pass the events latest first.
func ownerOf(events []adminapi.Event, n *adminapi.Now, mayOwn func(*adminapi.Event) bool) int {
	for _, owns := range []func(adminapi.Event) bool{
		func(e adminapi.Event) bool {
			if n.State == adminapi.Cancelled {
				return began(&e).Before(n.Since) && (slices.ContainsFunc(e.Now, isUnfinished) || !e.Last().Before(n.Since))
			}
			return began(&e).Before(n.Since.Add(clocksDiffer)) && slices.ContainsFunc(e.Now, isUnfinished)
		},
		func(e adminapi.Event) bool { // Second choice: ignore the start time, as the event's first attempts may have been evicted.
			return n.State != adminapi.Cancelled && slices.ContainsFunc(e.Now, func(other adminapi.Now) bool {
				return inDoubt(other) || isUnfinished(other) && other.Subscription == n.Subscription
			})
		},
		func(e adminapi.Event) bool { // Last choice: a finished event whose record has not been acked yet.
			return n.State != adminapi.Cancelled && spans(&e, n.Since)
		},
	} {
		if at := slices.IndexFunc(events, func(e adminapi.Event) bool { return !e.IsRepeat() && owns(e) && mayOwn(&e) }); at >= 0 {
			return at
		}
	}
	return -1
}

// WithCancelled marks an unfinished event as cancelled if a run with its id and source was cancelled after the event began.
func WithCancelled(seen *adminapi.Seen, cancelled []adminapi.Run, now time.Time) {
	for i := range seen.Events {
		e := &seen.Events[i]
		first := slices.Concat(e.Hops, e.UnderWay)[0]
		at := slices.IndexFunc(cancelled, func(r adminapi.Run) bool {
			return r.ID == e.ID() && r.Source == cmp.Or(first.RunSource, first.Source) && first.Start.Before(r.Since)
		})
		if at >= 0 && !e.IsRepeat() && (slices.ContainsFunc(e.Now, isOpen) || !e.Last().Before(cancelled[at].Since)) {
			e.Now = []adminapi.Now{OfRun(&cancelled[at], now)}
		}
	}
}

func began(e *adminapi.Event) time.Time { return (&whereabouts{event: e}).first().Start }

func isOpen(n adminapi.Now) bool {
	return n.State == adminapi.Waiting || n.State == adminapi.AtStep || n.State == adminapi.NotKnown
}

func isUnfinished(n adminapi.Now) bool { return isOpen(n) || n.Letter != "" }

// mayBeElsewhere reports whether n is a "not known" result that does not even name a subscription.
func mayBeElsewhere(n adminapi.Now) bool { return n.State == adminapi.NotKnown && n.Subscription == "" }

func inDoubt(n adminapi.Now) bool { return n.State == adminapi.NotKnown || n.Because == wasEdited }

// isOtherStep reports whether the store names a different step than n for the same subscription. Editing a flow can change which step a
// subscription calls.
func isOtherStep(n adminapi.Now, stored []adminapi.Now) bool {
	return n.State != adminapi.AtStep && n.Wait == "" && slices.ContainsFunc(stored, func(s adminapi.Now) bool {
		return s.Subscription == n.Subscription && s.State == n.State && s.Wait == "" && s.Step != n.Step
	})
}
