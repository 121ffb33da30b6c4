package timeline

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
)

func TestADispatcherThatSawOnlyInnerRunsTellsTheDeadRunFirst(t *testing.T) {
	now := time.Now()
	var seen adminapi.Seen
	runs := []adminapi.Run{{Subscription: "n/scan", Reason: adminapi.AsDeadLetter, Since: now, Event: &adminapi.StoredEvent{ID: "doc"}}}
	for i := range 10 {
		id, state := fmt.Sprint(i), adminapi.Done
		if i >= 4 {
			state, runs = adminapi.Waiting, append(runs, adminapi.Run{
				Subscription: "n/ocr", Reason: adminapi.AsDeadLetter, Since: now, Inner: true, Because: "answered 422", Answer: "smudged\n" + id,
				Event: &adminapi.StoredEvent{ID: id},
			})
		}
		seen.Events = append(seen.Events, adminapi.Event{Hops: []adminapi.Hop{{ID: id, Start: now, Inner: true}}, Now: []adminapi.Now{{State: state}}})
	}
	WithStored(&seen, runs, now)
	NestInner(&seen, false)
	if len(seen.Stored) != 1 || seen.Stored[0].Letter != "doc" {
		t.Errorf("got %+v, want the run's dead letter", seen.Stored)
	}
	var got []string
	for _, n := range append(seen.Events[4].Now, seen.InnerRuns...) {
		got = append(got, fmt.Sprint(n.Name, ", ", n.Because, ", ", n.Covered))
	}
	want := []string{
		"an inner run, answered 422: smudged 4, true", "an inner run, answered 422: smudged 5, true", "an inner run, answered 422: smudged 6, true",
		"each of 3 inner runs, answered 422, true",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
