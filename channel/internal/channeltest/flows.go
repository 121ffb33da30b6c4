package channeltest

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/filter"
	"github.com/sidestep-dev/sidestep/channel/join"
)

// Sequence returns the channels c0, c1 … of a chain of n steps at http://s0, http://s1 …
func Sequence(n int, mode channel.ShortCircuit, edit func(i int, s *channel.Subscription)) []*channel.Channel {
	var out []*channel.Channel
	for i := range n {
		s := &channel.Subscription{
			UID: fmt.Sprintf("u%d", i), Namespace: "ns", Name: fmt.Sprintf("seq-%d", i),
			Subscriber: &egress.Target{URL: fmt.Sprintf("http://s%d", i)},
		}
		if i+1 < n {
			s.Reply = &channel.Destination{Channel: fmt.Sprintf("ns/c%d", i+1)}
		}
		if edit != nil {
			edit(i, s)
		}
		out = append(out, &channel.Channel{
			Namespace: "ns", Name: fmt.Sprintf("c%d", i), URL: fmt.Sprintf("http://c%d", i),
			ShortCircuit: mode, Subscriptions: []*channel.Subscription{s},
		})
	}
	return out
}

// Broker returns the channels of the Broker ns/b and its Triggers, given as {NAME, TYPE}. Each Trigger filters for TYPE, calls
// http://NAME, and replies to the Broker.
func Broker(t testing.TB, mode channel.ShortCircuit, triggers ...[2]string) []*channel.Channel {
	t.Helper()
	all := []*channel.Channel{{
		Namespace: "ns", Name: "b", Broker: true, ShortCircuit: mode, URL: "http://b.ns",
		Subscriptions: []*channel.Subscription{{UID: "b", Namespace: "ns", Name: "b"}},
	}}
	for _, tr := range triggers {
		name, eventType := tr[0], tr[1]
		f, err := filter.New(filter.Spec{Attributes: map[string]string{"type": eventType}})
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, &channel.Channel{
			Namespace: "ns", Name: name, ShortCircuit: mode, Trigger: &channel.Trigger{Broker: "ns/b", Filter: f},
			Subscriptions: []*channel.Subscription{{
				UID: name, Namespace: "ns", Name: name,
				Subscriber: &egress.Target{URL: "http://" + name}, Reply: &channel.Destination{Channel: "ns/b"},
				Policy: egress.Policy{Retry: 3, Delay: 2 * time.Second, Backoff: egress.Linear},
			}},
		})
	}
	return all
}

func PausedStep(paused bool) []*channel.Channel {
	return Sequence(1, channel.Always, func(_ int, s *channel.Subscription) { s.Paused = paused })
}

// AsSequence marks the channels as the steps of the named Sequence, and returns them.
func AsSequence(name string, channels []*channel.Channel) []*channel.Channel {
	for i, c := range channels {
		c.Subscriptions[0].Part = channel.Part{Flow: name, Number: i}
	}
	return channels
}

func Carrying(names string, channels []*channel.Channel) []*channel.Channel {
	for _, c := range channels {
		c.Carry = names
	}
	return channels
}

// Steps returns a Sequence with a step at http://<letter> for each letter.
func Steps(letters string, policy egress.Policy) []*channel.Channel {
	return Sequence(len(letters), channel.Never, func(i int, s *channel.Subscription) {
		s.Subscriber.URL, s.Policy = "http://"+letters[i:i+1], policy
		s.Part = channel.Part{Flow: "s", Number: i}
	})
}

// Joining returns a Parallel at the channel p, with branches at http://b0, http://b1 … and its reply at http://reply. For each
// number N in the last argument, branch N gets a filter at http://fN.
func Joining(branches int, spec *join.Spec, filtered ...int) []*channel.Channel {
	front := &channel.Channel{Namespace: "ns", Name: "p", URL: "http://p", ShortCircuit: channel.Always, Join: spec}
	all := []*channel.Channel{front}
	for i := range branches {
		name := fmt.Sprint("p-", i)
		f := &channel.Subscription{
			UID: fmt.Sprint("f", i), Namespace: "ns", Name: fmt.Sprint("filter-", i), Reply: &channel.Destination{Channel: "ns/" + name},
			Part: channel.Part{Flow: "p", Number: i, Parallel: true, Filter: true},
		}
		if slices.Contains(filtered, i) {
			f.Subscriber = &egress.Target{URL: fmt.Sprint("http://f", i)}
		}
		front.Subscriptions = append(front.Subscriptions, f)
		all = append(all, &channel.Channel{
			Namespace: "ns", Name: name, URL: "http://" + name, ShortCircuit: channel.Always, Join: spec,
			Subscriptions: []*channel.Subscription{{
				UID: fmt.Sprint("b", i), Namespace: "ns", Name: name, Step: fmt.Sprint("b", i),
				Subscriber: &egress.Target{URL: fmt.Sprint("http://b", i)}, Reply: &channel.Destination{Target: egress.Target{URL: "http://reply"}},
				Part: channel.Part{Flow: "p", Number: i, Parallel: true},
			}},
		})
	}
	return all
}

// JoiningTrigger returns a Broker whose Trigger joins "paid" and "packed" events by their "order", and calls http://reply.
func JoiningTrigger(spec join.Spec) []*channel.Channel {
	spec.Types, spec.By = []string{"paid", "packed"}, "order"
	return []*channel.Channel{
		{Namespace: "ns", Name: "broker", Broker: true, ShortCircuit: channel.Always, Subscriptions: []*channel.Subscription{{UID: "broker", Namespace: "ns", Name: "broker"}}},
		{
			Namespace: "ns", Name: "ship", URL: "http://ship", ShortCircuit: channel.Always, Join: &spec, Trigger: &channel.Trigger{Broker: "ns/broker"},
			Subscriptions: []*channel.Subscription{{UID: "ship", Namespace: "ns", Name: "ship", Subscriber: &egress.Target{URL: "http://reply"}}},
		},
	}
}

func EveryStep(*channel.Channel, *channel.Subscription) bool { return true }

// LetteredJoin returns a Parallel with a join, and a branch at http://<letter> for each letter. The steps v and w answer late, n
// is a nested flow, and p forwards its events. A capital letter pauses the step or nested flow.
func LetteredJoin(letters string) []*channel.Channel {
	c := Joining(len(letters), &join.Spec{Within: time.Hour})
	for i, letter := range strings.ToLower(letters) {
		s := c[i+1].Subscriptions[0]
		s.Step, s.Subscriber.URL, s.Paused = string(letter), "http://"+string(letter), rune(letters[i]) != letter
		switch letter {
		case 'v', 'w':
			s.AnswersWithin = 10 * time.Minute
		case 'n':
			s.Subscriber, s.Calls, s.Paused = nil, "ns/inner", false
		case 'p':
			s.Subscriber, s.Reply.Target.URL = nil, "http://p"
		}
	}
	return append(c, &channel.Channel{Namespace: "ns", Name: "inner", Subscriptions: []*channel.Subscription{
		{UID: "inner", Namespace: "ns", Name: "inner", Subscriber: &egress.Target{URL: "http://inner"}, Paused: strings.Contains(letters, "N")},
	}})
}

// Nested returns an outer Sequence of s0, the inner Sequence, and s2. The inner one has the steps s3 and s4.
func Nested(w *PayloadWorld, mode channel.ShortCircuit) []*channel.Channel {
	for i := range 5 {
		w.Step(fmt.Sprint("http://s", i), FreshReply(fmt.Sprint("s", i)))
	}
	c := Sequence(5, mode, nil)
	Carrying("order", AsSequence("outer", c[:3]))
	AsSequence("inner", c[3:])
	c[1].Subscriptions[0].Subscriber, c[1].Subscriptions[0].Calls = nil, "ns/c3"
	c[2].Subscriptions[0].Reply = nil
	return c
}

// Pausing returns a copy of table in which exactly the subscriptions with the given UIDs are paused.
func Pausing(table []*channel.Channel, uids ...string) []*channel.Channel {
	out := make([]*channel.Channel, len(table))
	for i, c := range table {
		now := *c
		now.Subscriptions = nil
		for _, s := range c.Subscriptions {
			sub := *s
			sub.Paused = false
			for _, uid := range uids {
				sub.Paused = sub.Paused || uid == s.UID
			}
			now.Subscriptions = append(now.Subscriptions, &sub)
		}
		out[i] = &now
	}
	return out
}

func ToSink(s *channel.Subscription) {
	s.DeadLetter = &channel.Destination{Target: egress.Target{URL: "http://dls"}}
}

func ToURL(name string) *channel.Destination {
	return &channel.Destination{Target: egress.Target{URL: "http://" + name}}
}

// Lettered returns a Sequence with a step at http://<letter> for each letter. The step w answers late, n is a nested
// flow, and p passes its events on.
func Lettered(letters string) []*channel.Channel {
	c := Steps(letters, egress.Policy{})
	for i, letter := range letters {
		switch s := c[i].Subscriptions[0]; letter {
		case 'w':
			s.AnswersWithin = 10 * time.Minute
		case 'n':
			s.Subscriber, s.Calls = nil, "ns/inner"
		case 'p':
			s.Subscriber = nil
		}
	}
	return append(c, &channel.Channel{Namespace: "ns", Name: "inner", Subscriptions: []*channel.Subscription{
		{UID: "inner", Namespace: "ns", Name: "inner", Subscriber: &egress.Target{URL: "http://inner"}},
	}})
}

// Shortened returns the table of a Lettered flow after an edit has shortened it. The channels that the flow has lost are still in
// the table, marked as draining.
func Shortened(from, to string) []*channel.Channel {
	table := Lettered(to)
	for _, c := range Lettered(from)[len(to):len(from)] {
		c.Draining = true
		table = append(table, c)
	}
	return table
}
