package ingress_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// pausedSequence returns a paused Sequence with the channels ns/NAME-0 to ns/NAME-3. It calls edit on the second step.
func pausedSequence(name string, edit func(second *channel.Subscription)) (all []*channel.Channel) {
	for i := range 4 {
		own := fmt.Sprint(name, "-", i)
		all = append(all, &channel.Channel{Namespace: "ns", Name: own, Hosts: []string{own + ".example"}, Subscriptions: []*channel.Subscription{{
			UID: own, Namespace: "ns", Name: own, Paused: true, Part: channel.Part{Flow: name, Number: i},
			Subscriber: &egress.Target{URL: "http://127.0.0.1:0/" + own},
		}}})
		if i > 0 {
			all[i-1].Subscriptions[0].Reply = &channel.Destination{Channel: "ns/" + own}
		}
	}
	edit(all[1].Subscriptions[0])
	return all
}

func TestASenderCannotSkipAStepThatAnswersLate(t *testing.T) {
	t.Parallel()
	calls := func(flow string) func(*channel.Subscription) {
		return func(s *channel.Subscription) { s.Subscriber, s.Calls = nil, "ns/"+flow+"-0" }
	}
	all := slices.Concat(
		pausedSequence("plain", func(*channel.Subscription) {}),
		pausedSequence("approval", func(s *channel.Subscription) { s.AnswersWithin = time.Hour }),
		pausedSequence("outer", calls("approval")),
		pausedSequence("outer-plain", calls("plain")),
		pausedSequence("circle", calls("circle")),
		pausedSequence("posting", func(s *channel.Subscription) { // replies by HTTP, as with an EventPolicy that has filters
			s.AnswersWithin, s.Reply = time.Hour, &channel.Destination{Target: egress.Target{URL: "http://posting-2.example"}}
		}),
	)
	all[7].Subscriptions[0].Reply = &channel.Destination{Channel: "ns/plain-0"} // the flow "approval" replies to "plain"
	f := newFixture(t).serve()
	for _, c := range all {
		if _, err := f.memory.EnsureLog(t.Context(), c.Log()); err != nil {
			t.Fatal(err)
		}
	}
	f.apply(all...)
	for _, c := range all {
		t.Run(c.Name, func(t *testing.T) {
			status := http.StatusAccepted
			if slices.Contains([]string{"approval-2", "approval-3", "outer-2", "outer-3", "posting-2", "posting-3"}, c.Name) {
				status = http.StatusNotFound
			}
			f.post("order", func(r *http.Request) { r.Host, r.URL.Path = c.Hosts[0], "/" }).want(t, status, "")
			f.post("order", func(r *http.Request) { r.Host, r.URL.Path = "localhost", "/ns/"+c.Name }).want(t, status, "")
		})
	}
}

func TestHandler_OnlyItsOwnFlowPostsToAChannelBehindAnApproval(t *testing.T) {
	t.Parallel()
	for name, parts := range map[string][2]channel.Part{
		"Sequence": {{Flow: "f"}, {Flow: "f", Number: 1}},
		"Parallel": {{Flow: "f", Parallel: true, Filter: true}, {Flow: "f", Parallel: true}},
	} {
		t.Run(name, func(t *testing.T) {
			called := make(chan string, 8)
			steps := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				for _, name := range []string{"Ce-Specversion", "Ce-Id", "Ce-Source", "Ce-Type"} {
					w.Header().Set(name, r.Header.Get(name))
				}
				called <- r.URL.Path
			}))
			defer steps.Close()
			f, all := newFixture(t).serve(), pausedSequence("f", func(s *channel.Subscription) { s.Reply = nil })[:2]
			for i, c := range all {
				s := c.Subscriptions[0]
				s.Paused, s.Part, s.Subscriber.URL = false, parts[i], steps.URL+"/"+s.Name
				f.makeGroup(c.LogName(), s.UID)
			}
			approval := all[0].Subscriptions[0]
			approval.AnswersWithin, approval.Reply = time.Hour, &channel.Destination{Target: egress.Target{URL: f.url + "/ns/f-1"}}
			f.apply(all...)
			post := func(name, context string) answer {
				return f.post("order", func(r *http.Request) {
					r.Host, r.URL.Path = "localhost", "/ns/"+name
					r.Header.Set(flow.ContextHeader, context)
				})
			}
			post("f-1", "").want(t, http.StatusNotFound, "")
			post("f-1", "run=1;c2lnbmVk").want(t, http.StatusBadRequest, "")
			post("f-0", "").want(t, http.StatusAccepted, "")
			await.For(t, "both steps to be called", func() bool { return len(called) >= 2 })
			if got := <-called + <-called; got != "/f-0/f-1" {
				t.Errorf("the calls were %s", got)
			}
		})
	}
}
