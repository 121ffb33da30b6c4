package ingress_test

import (
	"fmt"
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
)

// pausedSequence returns the channels ns/NAME-0 to ns/NAME-3, after edit has changed the second step.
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
		pausedSequence("posting", func(s *channel.Subscription) { // as under an EventPolicy with filters
			s.AnswersWithin, s.Reply = time.Hour, &channel.Destination{Target: egress.Target{URL: "http://posting-2.example"}}
		}),
	)
	all[7].Subscriptions[0].Reply = &channel.Destination{Channel: "ns/plain-0"} // the approval's reply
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
			if slices.Contains([]string{"approval-2", "approval-3", "outer-2", "outer-3"}, c.Name) {
				status = http.StatusNotFound
			}
			f.post("order", func(r *http.Request) { r.Host, r.URL.Path = c.Hosts[0], "/" }).want(t, status, "")
			f.post("order", func(r *http.Request) { r.Host, r.URL.Path = "localhost", "/ns/"+c.Name }).want(t, status, "")
		})
	}
}
