package channel_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/internal/history"
)

func TestACallUnderWayIsShownAtItsStepAfterAnEdit(t *testing.T) {
	for _, edited := range []string{"xabc", "acb", "bc"} {
		bubble(t, edited, func(t *testing.T) {
			w := newWayWorld(t, 500)
			defer w.stop()
			w.step("http://b", after(10*time.Second, accept))
			w.edit("abc")
			w.publish("c0", ev("1"))
			time.Sleep(time.Second)
			w.edit(edited)
			all, err := w.d.Statuses(t.Context(), everyStep)
			if err != nil {
				t.Fatal(err)
			}
			for _, s := range all {
				if url := s.Subscription.Subscriber.URL; (s.Here() > 0) != (url == "http://b") {
					t.Errorf("%s has %d events", url, s.Here())
				}
			}
		})
	}
}

// The edit gives the unfinished branch b a number that a finished branch has had, or that the run never had.
func TestHistoryFollowsABranchThroughEdits(t *testing.T) {
	for _, waitsFor := range []string{"its filter", "a pause", "a retry", "a redrive"} {
		for _, versions := range []string{"abc xabc", "abc bac", "abc acb abc", "acb cb", "ab xab"} {
			historyTest(t, fmt.Sprint(waitsFor, " ", versions), orderWorkflow("", "a: "+callOf("ok")), func(w *historyWorld) {
				var table []*channel.Channel
				apply := func(letters string, paused bool) {
					former := table
					table = letteredJoin(letters)[:len(letters)+1]
					for _, c := range table {
						c.Join, c.History.Keep = nil, 24*time.Hour
					}
					b := strings.Index(letters, "b")
					filter, branch := table[0].Subscriptions[b], table[b+1].Subscriptions[0]
					filter.Paused, branch.Paused = paused && waitsFor == "its filter", paused && waitsFor == "a pause"
					branch.Policy = egress.Policy{Retry: 100, Delay: time.Minute, Backoff: egress.Linear}
					for n := len(table); n < len(former); n++ {
						lost, filter := *former[n], *former[0].Subscriptions[n-1]
						branch := *lost.Subscriptions[0]
						lost.Draining, lost.Subscriptions, filter.Paused, branch.Paused = true, []*channel.Subscription{&branch}, false, false
						table, table[0].Subscriptions = append(table, &lost), append(table[0].Subscriptions, &filter)
					}
					w.apply(table...)
				}
				for _, name := range []string{"a", "c", "x"} {
					w.step("http://"+name, accept)
				}
				failure, want := 500, history.Unfinished
				if waitsFor == "a redrive" {
					failure, want = 400, history.Dead
				}
				w.step("http://b", status(failure, "no"))
				all := strings.Fields(versions)
				for i, letters := range all {
					if apply(letters, true); i == 0 {
						w.publish("p", ev("1"))
					}
					if got := w.run(5 * time.Minute).Status; got != want {
						w.t.Errorf("in %s the run is %s, want %s", letters, got, want)
					}
				}
				w.step("http://b", accept)
				apply(all[len(all)-1], false)
				w.redriveAll()
				if got := w.run(20 * time.Minute); got.Status != history.Completed {
					w.t.Errorf("at the end the run is %s: %+v", got.Status, got.Progress)
				}
			})
		}
	}
}
