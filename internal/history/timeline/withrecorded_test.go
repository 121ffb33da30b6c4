package timeline

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/history"
)

func TestHistoryAndRecentCallsTellOneRun(t *testing.T) {
	at := func(s int) time.Time { return time.Unix(1e9+int64(s), 0) }
	call := func(channel string, s int) adminapi.Hop {
		return adminapi.Hop{Start: at(s), ID: "1", Namespace: "n", Channel: channel, Leg: adminapi.ToStep, Task: "pay", Dest: "http://bank", Status: 200}
	}
	post := adminapi.Hop{Start: at(5), ID: "1", Namespace: "n", Channel: "w", Leg: adminapi.FromOutside, Dest: "n/w", Status: 202}
	recent := func(state, flow string, hops ...adminapi.Hop) adminapi.Seen {
		now := adminapi.Now{State: state, Flow: flow, Since: hops[len(hops)-1].Start}
		return adminapi.Seen{Events: []adminapi.Event{{Hops: hops, Now: []adminapi.Now{now}}}}
	}
	stored := func(entry string) adminapi.Seen {
		return adminapi.Seen{Stored: []adminapi.Now{{State: adminapi.Waiting, Flow: "n/w", Entry: entry}}}
	}
	inRound := func(scope string, h adminapi.Hop) adminapi.Hop {
		h.Inner, h.Scope = true, scope
		return h
	}
	storedInRound := func(scope string) adminapi.Seen {
		seen := stored("e")
		seen.Stored[0].Inner, seen.Stored[0].Scope = true, scope
		return seen
	}
	for name, c := range map[string]struct {
		status history.Status
		seen   adminapi.Seen
		want   string // the state and call count of each timeline
	}{
		"another process has ended it":      {history.Completed, recent(adminapi.AtStep, "n/w", call("w", 1)), "done 1"},
		"its end is not recorded yet":       {history.Unfinished, recent(adminapi.Done, "", call("w", 1), call("w", 3)), "done 2"},
		"nor is its redrive":                {history.Dead, recent(adminapi.AtStep, "n/w", call("w", 1), call("w", 3)), "under way 2"},
		"nor is a second post":              {history.Dead, recent(adminapi.Done, "", post, call("w", 6)), "dead 1, done 1"},
		"its outer flow has no history":     {history.Completed, recent(adminapi.Waiting, "n/outer", call("w", 1), call("outer", 3)), "done 1, waiting 2"},
		"it was cancelled at an inner flow": {history.Cancelled, recent(adminapi.Cancelled, "n/inner", call("w", 1)), "cancelled 1"},
		"it has vanished":                   {history.Unknown, recent(adminapi.AtStep, "n/w", call("w", 1)), "not known 1"},
		"the store has it":                  {history.Unfinished, stored("e"), "waiting 1"},
		"its record is not settled yet":     {history.Faulted, stored("e"), "faulted 1"},
		"the store has another with its id": {history.Completed, stored("other"), "done 1, stored"},
		"its round was redriven":            {history.Dead, recent(adminapi.Done, "", inRound("1", call("w", 3))), "done 2"},
		"another round has ended since":     {history.Dead, recent(adminapi.Done, "", inRound("2", call("w", 3))), "dead 1, done 1"},
		"the store has its round":           {history.Unfinished, storedInRound("1"), "waiting 1"},
		"the store has another round":       {history.Dead, storedInRound("2"), "dead 1, stored"},
	} {
		var run adminapi.RecordedRun
		run.Entries = []history.Entry{{
			Key: history.Key{Namespace: "n", Flow: "w", Run: "e.1"}, ID: "1", Kind: WorkflowKind, Began: at(0), Ended: at(2), Status: c.status,
			Steps: []history.Step{{Kind: history.Call, Task: "pay", At: at(1), Target: "http://bank", Attempt: 1, Status: 200}},
		}}
		run.Add(&run.Entries[0])
		WithRecorded(&c.seen, &adminapi.Recorded{Runs: []adminapi.RecordedRun{run}})
		var told []string
		for _, e := range c.seen.Events {
			told = append(told, fmt.Sprint(e.Now[0].State, " ", (&Journey{Hops: e.Hops}).Tally().Calls))
		}
		if got := strings.Join(told, ", ") + strings.Repeat(", stored", len(c.seen.Stored)); got != c.want {
			t.Errorf("%s: told as %q, want %q", name, got, c.want)
		}
	}
}

func TestAPauseIsToldAsLongAsItWas(t *testing.T) {
	var run adminapi.RecordedRun
	attempt := func(n int, at int64) history.Step {
		return history.Step{Kind: history.Call, Task: "pay", At: time.Unix(at, 0), Took: time.Second, Attempt: n, Status: 503, Pause: time.Millisecond}
	}
	run.Entries = []history.Entry{{Steps: []history.Step{attempt(1, 10), attempt(2, 13)}}}
	if hops := OfRecorded(&run).Hops; hops[1].Pause != 2*time.Second || hops[2].Pause != time.Millisecond {
		t.Errorf("got %v and %v, want the real 2s and the planned 1ms", hops[1].Pause, hops[2].Pause)
	}
}

func TestDraw_TellsHowARecordedEventAndItsDataCame(t *testing.T) {
	var run adminapi.RecordedRun
	run.Started = time.Unix(1, 0)
	run.Entries = []history.Entry{{Steps: []history.Step{{Kind: history.Call, Task: "a", At: run.Started, Status: 200, Travel: adminapi.InPod, Reference: true}}}}
	got := new(Drawer).Draw(&Journey{Hops: OfRecorded(&run).Hops, Recorded: true})
	if !strings.Contains(got, "reference") || !strings.Contains(got, adminapi.InPod) && !strings.Contains(got, "in pod") {
		t.Errorf("got\n%s", got)
	}
}

func TestJourney_BeginsWithItsEarliestHop(t *testing.T) {
	if j := (&Journey{Hops: []adminapi.Hop{{Start: time.Unix(2, 0)}, {Start: time.Unix(1, 0)}}}); j.begin().Unix() != 1 {
		t.Errorf("it begins at %v", j.begin())
	}
}

func TestAnInnerCallInTheSameMicrosecondIsNotTheOuterRuns(t *testing.T) {
	at := time.Unix(1e9, 0)
	var outer adminapi.RecordedRun
	outer.Entries = []history.Entry{{
		Key: history.Key{Namespace: "n", Flow: "w", Run: "e.1"}, ID: "1", Kind: WorkflowKind, Began: at, Ended: at, Status: history.Dead,
		Steps: []history.Step{{Kind: history.Call, Task: "read", At: at, Status: 200}},
	}}
	outer.Add(&outer.Entries[0])
	inner := adminapi.Hop{Start: at, ID: "2", RunID: "1", Namespace: "n", Channel: "page", Leg: adminapi.ToStep, Status: 200, Inner: true, Scope: "2"}
	seen := adminapi.Seen{Events: []adminapi.Event{{Hops: []adminapi.Hop{inner}, Now: []adminapi.Now{{State: adminapi.Done}}}}}
	if WithRecorded(&seen, &adminapi.Recorded{Runs: []adminapi.RecordedRun{outer}}); len(seen.Events) != 2 || isInner(&seen.Events[0]) {
		t.Errorf("want the outer run and the inner one, got %d runs, and the first is inner: %v", len(seen.Events), isInner(&seen.Events[0]))
	}
}
