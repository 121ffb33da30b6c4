package timeline

import (
	"slices"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
)

// maxQueries limits how many backlog queries one call to Locate may make.
const maxQueries = 16

// longestQuery is the maximum total size, in bytes, of the event names in one query for dead letters.
const longestQuery = 32 << 10

// Locate finds out where each event in seen is, and stores that in Event.Now. If the event's hops do not show it, Locate calls
// letters() to find stored dead letters, and flows() to get a step's backlog.
func Locate(
	seen *adminapi.Seen, k *Known, c adminapi.Choice,
	letters func(adminapi.Choice) ([]adminapi.DeadLetter, error), flows func(adminapi.Choice) ([]adminapi.Step, error),
) {
	k.Since, k.waits = seen.Since, joinsOnce(k, seen, c.Namespace)
	var inStore []adminapi.DeadLetter
	asked, known := false, false
	k.Letters = func() ([]adminapi.DeadLetter, bool) {
		if !asked { // Fetch the dead letters of all events on the first call, and cache them.
			asked = true
			var names []adminapi.EventName
			for i := range seen.Events {
				if isLetter(&seen.Events[i]) {
					names = append(names, seen.Events[i].Names()...)
				}
			}
			choice := adminapi.Choice{Namespace: c.Namespace, Limit: adminapi.MaxListed}
			if choice.Events.Names = adminapi.Names(names); len(choice.Events.Names) > longestQuery {
				return nil, false
			}
			all, err := letters(choice)
			inStore, known = all, err == nil && len(all) < adminapi.MaxListed
		}
		return inStore, known
	}
	answers := make(map[[3]string][]adminapi.Step)
	ask := func(flow, channel, subscription string) []adminapi.Step {
		key := [3]string{flow, channel, subscription}
		if _, asked := answers[key]; !asked && len(answers) < maxQueries {
			all, err := flows(adminapi.Choice{Namespace: c.Namespace, Flow: flow, Channel: channel, Subscription: subscription})
			if err != nil || slices.ContainsFunc(all, func(s adminapi.Step) bool { return s.Problem != "" }) {
				all = nil
			}
			answers[key] = all
		}
		return answers[key]
	}
	k.Backlog = func(s *adminapi.Step) *adminapi.Step {
		if all := ask("", s.Channel, s.Subscription); len(all) == 1 {
			return &all[0]
		}
		return nil
	}
	k.Left = func(s *adminapi.Step) (left Left, known bool) {
		channel := s.Channel
		if s.Flow != "" {
			channel = ""
		}
		for _, one := range ask(s.Flow, channel, "") {
			left.Waiting, left.DeadLetters, known = left.Waiting+one.Lag+one.Later, left.DeadLetters+one.DeadLetters, true
		}
		return left, known
	}
	for i := range seen.Events {
		seen.Events[i].Now = Where(&seen.Events[i], k)
	}
}

// isLetter reports whether the event was stored as a dead letter because its step has no dead letter sink.
func isLetter(e *adminapi.Event) bool {
	for i := range e.Hops {
		if h := &e.Hops[i]; h.Leg == adminapi.ToDeadLetter && IsKept(h.Dest) {
			return true
		}
	}
	return false
}
