package workflows_test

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
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/claimcheck/faultstore"
)

// While the payload store is down, work that needs it waits and logs the reason. Other work continues.

// syncLog is a log buffer that is safe for concurrent use.
type syncLog struct {
	mu   sync.Mutex
	text strings.Builder
}

func (s *syncLog) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.text.Write(p)
}

func (s *syncLog) configure(c *channel.Config) { c.Logger = slog.New(slog.NewTextHandler(s, nil)) }

func (s *syncLog) wantWaiting(t *testing.T) {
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

func TestStoreOutage_AnInnerWorkflowRunsOnlyOnce(t *testing.T) {
	Bubble(t, "", func(t *testing.T) {
		var log syncLog
		w := NewPayloadWorld(t, log.configure)
		defer w.Stop()
		Check(w.Dispatcher.Tune(channel.Tuning{Threshold: 64 << 10}))
		w.Step("http://a", Accept)
		w.Step("http://b", Accept)
		outer := WorkflowChannel(t, "ns", "c0", CallsInner+", "+CallsB, "b")
		outer.Subscriptions[0].Workflow.Targets["inner"] = flow.Destination{Channel: "ns/inner"}
		w.Apply(outer, WorkflowChannel(t, "ns", "inner", CallsA+", nap: {wait: PT2S}", "a"))
		w.Blobs.Down(claimcheck.ErrUnavailable)
		w.Publish("c0", InputOf("1", "{}"))
		w.Sleep(time.Hour)
		if log.wantWaiting(t); w.Lag("inner", "ns-inner") > 1 {
			t.Error("each attempt stores the inner run again")
		}
		runs, err := w.Dispatcher.Runs(t.Context(), channel.RunChoice{Fits: func(r *channel.StoredRun) bool { return r.Step.UID == "ns-inner" }})
		if err != nil || len(runs) != 1 || runs[0].StoreNeed == "" {
			t.Errorf("want one inner run that says what it waits for, got %+v, %v", runs, err)
		}
		w.Blobs.SetPlan(nil)
		w.Sleep(5 * time.Minute)
		w.WantCalls("http://a", 1)
		w.WantCalls("http://b", 1)
	})
}

func TestStoreOutage_IsNotReportedForACallThatWasCutOff(t *testing.T) {
	Bubble(t, "", func(t *testing.T) {
		var log syncLog
		w := NewPayloadWorld(t, log.configure)
		defer w.Stop()
		w.Step("http://a", Accept)
		w.Step("http://b", Accept)
		w.Apply(WorkflowChannel(t, "ns", "c0", "race: {fork: {compete: true, branches: [{"+AsksA+"}, {"+CallsB+"}]}}", "a", "b"))
		w.Blobs.SetPlan(func(_ faultstore.Op, name string) error {
			if !strings.HasPrefix(name, "note/ns/late-") {
				return nil
			}
			time.Sleep(time.Second) // b wins while the note of a's link is being stored
			return context.Canceled
		})
		w.Publish("c0", InputOf("1", "{}"))
		w.Sleep(time.Minute)
		w.WantCalls("http://a", 0)
		w.WantCalls("http://b", 1)
		log.mu.Lock()
		defer log.mu.Unlock()
		if strings.Contains(log.text.String(), "events wait for the payload store") {
			t.Errorf("the log reports an outage:\n%s", &log.text)
		}
	})
}

func TestStoreOutage_NoLinkIsHandedOut(t *testing.T) {
	for name, c := range map[string]*channel.Channel{
		"to a step": Sequence(1, channel.Always, func(_ int, s *channel.Subscription) { s.Subscriber.URL, s.AnswersWithin = "http://a", time.Hour })[0],
		"by a run":  WorkflowChannel(t, "ns", "c0", AsksA, "a"),
	} {
		Bubble(t, name, func(t *testing.T) {
			var log syncLog
			w := NewPayloadWorld(t, log.configure)
			defer w.Stop()
			w.Step("http://a", Accept)
			w.Apply(c)
			w.Blobs.Down(claimcheck.ErrUnavailable)
			w.Publish("c0", InputOf("1", "{}"))
			w.Sleep(time.Hour)
			w.WantCalls("http://a", 0)
			log.wantWaiting(t)
			w.Blobs.SetPlan(nil)
			if links := w.Links("http://a"); len(links) != 1 || w.Open(links[0]).State != channel.LinkOpen {
				t.Errorf("want one open link, got %q", links)
			}
		})
	}
}

func TestStoreOutage_OnlyNamespacesWithCancellationsWaitForThePayloadStoreAtTheStart(t *testing.T) {
	table := func(paused bool) []*channel.Channel {
		return append(PausedStep(paused), &channel.Channel{Namespace: "other", Name: "c", Subscriptions: []*channel.Subscription{{
			UID: "other", Namespace: "other", Name: "c", Subscriber: &egress.Target{URL: "http://other"}, Paused: paused,
		}}})
	}
	for name, byOlderRelease := range map[string]bool{"cancelled by this release": false, "by one that tells the backend nothing": true} {
		Bubble(t, name, func(t *testing.T) {
			w := NewPayloadWorld(t)
			defer w.Stop()
			w.Step("http://s0", Accept)
			w.Step("http://other", Accept)
			first := table(true)
			w.Apply(first...)
			w.Publish("c0", NewEvent("cancelled"))
			w.Publish("c0", NewEvent("old"))
			Check(w.Dispatcher.Publish(t.Context(), first[len(first)-1], NewEvent("other")))
			if w.CancelRun("cancelled"); byOlderRelease {
				Check(w.Backend.DeleteLog(t.Context(), backend.SideLog("ns/c0", "u0", "flag-cancelled")))
				ctx, stop := context.WithTimeout(t.Context(), time.Minute)
				defer stop()
				w.Dispatcher.WatchCancellations(ctx)
			}
			w.Blobs.Down(claimcheck.ErrUnavailable)
			w.Stop()
			var log syncLog
			w.Start(log.configure, func(c *channel.Config) { c.Claims = w.Claims })
			w.Apply(table(false)...)
			w.Sleep(5 * time.Second)
			w.WantCalls("http://other", 1)
			w.Sleep(time.Hour)
			w.WantCalls("http://s0", 0)
			log.wantWaiting(t)
			w.Blobs.SetPlan(nil)
			w.WantAt("http://s0", "old[]")
		})
	}
}
