package timeline

import (
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
)

// A Hop belongs to a join if its Dest ends in one of these suffixes. Its For field then holds the join key.
const (
	toJoin   = "/join-ordered"       // an event (a part) enters the join
	fromJoin = "/join-parts-ordered" // the combined event leaves the join
)

// isJoin reports whether a destination is a side log of a join.
func isJoin(dest string) bool {
	return !strings.Contains(dest, "://") && (strings.HasSuffix(dest, toJoin) || strings.HasSuffix(dest, fromJoin))
}

// inMemory reports whether h entered or left a join without being stored. That applies to the last event to arrive, and to the combined
// event.
func inMemory(h *adminapi.Hop) bool { return isJoin(h.Dest) && h.Status == http.StatusOK }

// sameJoining reports whether hops a and b are duplicates: a join's completion is recorded once for each event that it combined.
func sameJoining(a, b *adminapi.Hop) bool {
	return strings.HasSuffix(a.Dest, fromJoin) && a.Dest == b.Dest && a.For == b.For && a.Start.Equal(b.Start)
}

// followJoin updates the event's positions if h successfully entered or left a join, and reports whether it did.
func (w *whereabouts) followJoin(h *adminapi.Hop) bool {
	if !isJoin(h.Dest) || h.Failed() {
		return false
	}
	if w.parts == nil {
		w.parts = make(map[string]*adminapi.Hop)
	}
	w.last = nil
	if strings.HasSuffix(h.Dest, fromJoin) {
		delete(w.parts, h.For)
		// w.at tracks one position per subscription, and the joined event is about to take this one. If a branch is still running here, we
		// lose sight of it, so mark its position as uncertain.
		if w.isAtHost(h) {
			w.doubt(channelOf(h), h.Start, notJoined)
		}
		return true
	}
	w.arrived(h)
	// The event has moved from its step to the join. If the step failed, keep that position too: a dead letter is still to be stored
	// there.
	if at := subscriptionOf(h); w.at[at] != nil && w.at[at].failed == nil {
		delete(w.at, at)
	}
	w.parts[h.For] = h
	return true
}

// isAtHost reports whether a branch was still running when its join completed. It checks only the branch that shares a subscription
// with the join.
func (w *whereabouts) isAtHost(joined *adminapi.Hop) bool {
	host := subscriptionOf(joined)
	return w.at[host] != nil || slices.ContainsFunc(w.event.UnderWay, func(h adminapi.Hop) bool {
		return subscriptionOf(&h) == host && h.Start.Before(joined.Start)
	})
}

// inJoins returns a location for each join that the event was seen to enter, but not to leave.
func (w *whereabouts) inJoins() (all []adminapi.Now) {
	for _, key := range slices.Sorted(maps.Keys(w.parts)) {
		n := w.inJoin(w.parts[key])
		if n.Tasks = tasksOf(w.parts[key]); n.Tasks != nil && n.State == adminapi.Waiting {
			n = inMailbox(n, stepOf(w.parts[key]))
		}
		all = append(all, n)
	}
	return all
}

func (w *whereabouts) inJoin(h *adminapi.Hop) adminapi.Now {
	n := adminapi.Now{State: adminapi.NotKnown, Since: h.End(), Text: "since " + Clock(h.End(), w.Now) + ", when it came to its join"}
	wait := "its wait in the join"
	if h.Late {
		wait = "its wait for the answer of " + stepOf(h)
		n.Text = "since " + Clock(h.End(), w.Now) + ", when " + wait + " began"
	}
	joins, known := w.joins()
	channel, _, _ := strings.Cut(h.Dest, "//")
	for i := range joins {
		j := &joins[i]
		if j.Channel != channel {
			continue
		}
		if at := slices.IndexFunc(j.Waits, func(one adminapi.Wait) bool { return one.Key == h.For && !one.Since.After(h.End()) }); at >= 0 {
			return OfWait(j, &j.Waits[at])
		}
		if known = known && !j.Unknown; j.Unknown {
			n.Because = "no dispatcher leads the join just now: its first step is paused, or another one takes over"
		}
	}
	if known && w.Now.Sub(h.End()) >= reportingDelay {
		n.Text, n.Because = "since "+wait+" has ended", "it was dropped, or its further way is not remembered"
	}
	return w.about(subscriptionOf(h), n)
}

func (w *whereabouts) joins() ([]adminapi.Join, bool) {
	if w.waits == nil {
		return nil, false
	}
	return w.waits()
}

// joinsOnce returns a function that fetches the joins in which the given events may be waiting. k.Joins is called only once.
func joinsOnce(k *Known, seen *adminapi.Seen, namespace string) func() ([]adminapi.Join, bool) {
	var joins []adminapi.Join
	asked, known := false, false
	return func() ([]adminapi.Join, bool) {
		if asked || k.Joins == nil {
			return joins, known
		}
		asked = true
		keys := make(map[string]bool)
		for i := range seen.Events {
			for _, h := range seen.Events[i].Hops {
				if isJoin(h.Dest) && h.For != "" {
					keys[h.For] = true
				}
			}
		}
		var err error
		joins, err = k.Joins(adminapi.WaitChoice{Choice: adminapi.Choice{Namespace: namespace}, Keys: slices.Sorted(maps.Keys(keys))})
		known = err == nil
		return joins, known
	}
}

const noAnswerYet = "nobody has posted to its link yet"

// OfWait describes the current location of an event that is waiting in a join.
func OfWait(j *adminapi.Join, w *adminapi.Wait) adminapi.Now {
	come, missing := w.Names()
	n := adminapi.Now{
		State: adminapi.Waiting, Since: w.Since, Until: &w.Until, Flow: j.Flow, Subscription: j.Subscription, Wait: w.ID,
		Text: "in the join of " + j.Name + ", for " + missing, Because: "only " + come + " has come",
	}
	switch {
	case w.Late != "":
		n.Late = true
		n.Step, n.Text, n.Because = w.Late, "for the late answer of "+w.Late, noAnswerYet
	case j.By != "":
		n.Step, n.Because = j.Name, "only "+come+" has come with "+j.By+" "+w.ID
	}
	return n
}
