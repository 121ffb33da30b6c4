package timeline

import (
	"maps"
	"net/http"
	"slices"
	"strings"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
)

// These suffixes of Hop.Dest show that an event entered or left a join. Hop.For then holds the join key.
const (
	toJoin   = "/join-ordered"       // an event (a part) enters the join
	fromJoin = "/join-parts-ordered" // the combined event leaves the join
)

// isJoin reports whether dest names one of the internal logs in which a join stores events.
func isJoin(dest string) bool {
	return !strings.Contains(dest, "://") && (strings.HasSuffix(dest, toJoin) || strings.HasSuffix(dest, fromJoin))
}

// inMemory reports whether h shows an event entering or leaving a join without being stored. Two events can do that: the one that completes
// the join, and the combined event that the join then sends on.
func inMemory(h *adminapi.Hop) bool { return isJoin(h.Dest) && h.Status == http.StatusOK }

// sameJoining reports whether a and b record the same completion of a join. A join of three events records its completion three times.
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
		// The combined event continues at the join's subscription, which one of the branches also uses. We track only one event per
		// subscription. So if that branch is still running, we lose track of it here, and must say so.
		if w.isAtHost(h) {
			w.doubt(channelOf(h), h.Start, notJoined)
		}
		return true
	}
	w.arrived(h)
	// The event is now in the join, so it is no longer at its step. The exception is a step that failed: the event will also become a dead
	// letter there.
	if at := subscriptionOf(h); w.at[at] != nil && w.at[at].failed == nil {
		delete(w.at, at)
	}
	w.parts[h.For] = h
	return true
}

// isAtHost checks the one branch that uses the same subscription as the join. It reports whether that branch was still running when the
// join completed.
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
