package channel_test

import (
	"context"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/claimcheck"
)

// While the payload store is away, work that needs it waits and says so. Other work goes on.

// sayings is a log that several goroutines may write.
type sayings struct {
	mu   sync.Mutex
	text strings.Builder
}

func (s *sayings) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.text.Write(p)
}

func (s *sayings) configure(c *channel.Config) { c.Logger = slog.New(slog.NewTextHandler(s, nil)) }

func (s *sayings) wantWaiting(t *testing.T) {
	t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	if !strings.Contains(s.text.String(), "events wait for the payload store") {
		t.Errorf("the log does not say why events wait:\n%s", &s.text)
	}
	if strings.Contains(s.text.String(), egress.ErrNoPlace.Error()) {
		t.Errorf("the log blames a server:\n%s", &s.text)
	}
}

func TestAnInnerWorkflowRunsOnceHoweverLongThePayloadStoreIsAway(t *testing.T) {
	bubble(t, "", func(t *testing.T) {
		var log sayings
		w := newPayloadWorld(t, log.configure)
		defer w.stop()
		check(w.d.Tune(channel.Tuning{Threshold: 64 << 10}))
		w.step("http://a", accept)
		w.step("http://b", accept)
		outer := workflowChannel(t, "ns", "c0", callsInner+", "+callsB, "b")
		outer.Subscriptions[0].Workflow.Targets["inner"] = flow.Destination{Channel: "ns/inner"}
		w.apply(outer, workflowChannel(t, "ns", "inner", callsA+", nap: {wait: PT2S}", "a"))
		w.vault.Down(claimcheck.ErrUnavailable)
		w.publish("c0", inputOf("1", "{}"))
		w.sleep(time.Hour)
		if log.wantWaiting(t); w.lag("inner", "ns-inner") > 1 {
			t.Error("each attempt stores the inner run again")
		}
		runs, err := w.d.Runs(t.Context(), channel.RunChoice{Fits: func(r *channel.StoredRun) bool { return r.Step.UID == "ns-inner" }})
		if err != nil || len(runs) != 1 || runs[0].StoreNeed == "" {
			t.Errorf("want one inner run that says what it waits for, got %+v, %v", runs, err)
		}
		w.vault.SetPlan(nil)
		w.sleep(5 * time.Minute)
		w.wantCalls("http://a", 1)
		w.wantCalls("http://b", 1)
	})
}

func TestNoLinkIsHandedOutWhileThePayloadStoreIsAway(t *testing.T) {
	for name, c := range map[string]*channel.Channel{
		"to a step": sequence(1, channel.Always, func(_ int, s *channel.Subscription) { s.Subscriber.URL, s.AnswersWithin = "http://a", time.Hour })[0],
		"by a run":  workflowChannel(t, "ns", "c0", asksA, "a"),
	} {
		bubble(t, name, func(t *testing.T) {
			var log sayings
			w := newPayloadWorld(t, log.configure)
			defer w.stop()
			w.step("http://a", accept)
			w.apply(c)
			w.vault.Down(claimcheck.ErrUnavailable)
			w.publish("c0", inputOf("1", "{}"))
			w.sleep(time.Hour)
			w.wantCalls("http://a", 0)
			log.wantWaiting(t)
			w.vault.SetPlan(nil)
			if links := w.links("http://a"); len(links) != 1 || w.open(links[0]).State != channel.LinkOpen {
				t.Errorf("want one open link, got %q", links)
			}
		})
	}
}

func TestOnlyNamespacesWithCancellationsWaitForThePayloadStoreAtTheStart(t *testing.T) {
	table := func(paused bool) []*channel.Channel {
		return append(pausedStep(paused), &channel.Channel{Namespace: "other", Name: "c", Subscriptions: []*channel.Subscription{{
			UID: "other", Namespace: "other", Name: "c", Subscriber: &egress.Target{URL: "http://other"}, Paused: paused,
		}}})
	}
	for name, byOlderRelease := range map[string]bool{"cancelled by this release": false, "by one that tells the backend nothing": true} {
		bubble(t, name, func(t *testing.T) {
			w := newPayloadWorld(t)
			defer w.stop()
			w.step("http://s0", accept)
			w.step("http://other", accept)
			first := table(true)
			w.apply(first...)
			w.publish("c0", ev("cancelled"))
			w.publish("c0", ev("old"))
			check(w.d.Publish(t.Context(), first[len(first)-1], ev("other")))
			if w.cancelRun("cancelled"); byOlderRelease {
				check(w.backend.DeleteLog(t.Context(), backend.SideLog("ns/c0", "u0", "flag-cancelled")))
				ctx, stop := context.WithTimeout(t.Context(), time.Minute)
				defer stop()
				w.d.WatchCancellations(ctx)
			}
			w.vault.Down(claimcheck.ErrUnavailable)
			w.stop()
			var log sayings
			w.start(log.configure, func(c *channel.Config) { c.Claims = w.claims })
			w.apply(table(false)...)
			w.sleep(5 * time.Second)
			w.wantCalls("http://other", 1)
			w.sleep(time.Hour)
			w.wantCalls("http://s0", 0)
			log.wantWaiting(t)
			w.vault.SetPlan(nil)
			w.wantAt("http://s0", "old[]")
		})
	}
}
