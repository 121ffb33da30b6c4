package timeline

import (
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
)

func TestTheStoreTellsOfWaitsThatNoHopShows(t *testing.T) {
	t.Parallel()
	done, waiting := adminapi.Now{State: adminapi.Done}, adminapi.Now{State: adminapi.Waiting, Subscription: "n/inner", Text: "for inner"}
	for name, c := range map[string]struct {
		hopAt  string
		byHops adminapi.Now
		after  time.Duration
		waits  bool
	}{
		"an inner flow has not begun":       {"outer", done, time.Minute, true},
		"its answer cannot be stored":       {"inner", done, time.Minute, true},
		"the hops know no cause":            {"outer", waiting, time.Minute, true},
		"its record is about to be settled": {"inner", done, 0, false},
	} {
		e := eventWith(time.Now(), adminapi.Hop{Leg: adminapi.ToStep, Subscription: c.hopAt, Task: "a"})
		e.Now = []adminapi.Now{c.byHops}
		seen := adminapi.Seen{Events: []adminapi.Event{*e}}
		run := adminapi.Run{Subscription: "n/inner", Step: "inner", Reason: adminapi.ForTurn, Because: "the payload store", Since: e.Last()}
		WithStored(&seen, []adminapi.Run{run}, e.Last().Add(c.after))
		if got := seen.Events[0].Now; len(got) != 1 || (got[0].State == adminapi.Waiting && got[0].Because == run.Because) != c.waits {
			t.Errorf("%s: got %+v", name, got)
		}
	}
}

func TestStoredCauses_ReplaceACountOfTheBacklog(t *testing.T) {
	positions := []adminapi.Now{{State: adminapi.Waiting, Because: waits(2) + inBacklog}}
	if withStoredCauses(positions, []adminapi.Now{{Because: "the quota"}}); positions[0].Because != "the quota" {
		t.Error(positions[0].Because)
	}
}

func TestOfLetter_BlamesNoBranchForItsJoin(t *testing.T) {
	n := OfLetter(&adminapi.DeadLetter{Step: "price", Answered: true, Cause: "not-joined"})
	if want := "at the join"; n.Text != want {
		t.Errorf("got %q, want %q", n.Text, want)
	}
}
