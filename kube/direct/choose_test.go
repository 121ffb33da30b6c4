package direct

import (
	"log/slog"
	"math"
	"testing"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/servers"
)

// peerAt returns a peer that has already passed its probe.
func peerAt(address string) *peer {
	p := &peer{address: address, lost: make(chan struct{}, 1)}
	p.usable.Store(true)
	return p
}

// shared returns a table for one host, with one revision per percentage and the given number of servers per revision.
func shared(each int, percent ...int) (table, [][]*peer) {
	p := path{}
	var all [][]*peer
	for i, n := range percent {
		p.total += n
		s := share{upTo: p.total, groups: []*servers.Group{servers.NewView(slog.Default()).NewGroup()}}
		var pods []servers.Pod
		for j := range each {
			at := peerAt(string(rune('a'+i)) + string(rune('0'+j)))
			s.servers, pods = append(s.servers, at), append(pods, servers.Pod{ID: at.address, Address: at.address, Probe: at})
		}
		s.groups[0].Update(pods)
		p.shares = append(p.shares, s)
		all = append(all, s.servers)
	}
	return table{greetHost: {p}}, all
}

// near reports whether got is within five standard deviations of draws*share. It fails by chance once in two million runs.
func near(got, draws int, share float64) bool {
	return math.Abs(float64(got)-float64(draws)*share) <= 5*math.Sqrt(float64(draws)*share*(1-share))
}

// envoy mimics how Kourier's gateway splits traffic: it picks the first cluster whose cumulative weight exceeds the drawn number.
func envoy(drawn int, weights []int) int {
	for i, w := range weights {
		if drawn < w {
			return i
		}
		drawn -= w
	}
	return -1
}

func TestRevisionsGetTheirShareOfTenThousandEvents(t *testing.T) {
	t.Parallel()
	const events = 10_000
	for _, percent := range [][]int{{100}, {50, 50}, {80, 20}, {1, 99}, {33, 33, 34}, {10, 20, 30, 40}} {
		table, all := shared(2, percent...)
		got := make(map[string]int)
		for range events {
			s := table.choose(greetHost, new(event.Event))
			got[s.Address()[:1]]++
			s.Done(false)
		}
		ingress := make([]int, len(percent)) // Envoy's picks per revision over all possible draws
		for n := range 100 {
			ingress[envoy(n, percent)]++
		}
		for i := range percent {
			name := all[i][0].address[:1]
			if !near(got[name], events, float64(ingress[i])/100) {
				t.Errorf("%v: revision %s got %d events of %d", percent, name, got[name], events)
			}
		}
	}
}

func TestServersGetEventsEvenlyAndSlowOnesFewer(t *testing.T) {
	t.Parallel()
	const events = 10_000
	table, all := shared(4, 100)
	got := make(map[string]int)
	for range events {
		s := table.choose(greetHost, new(event.Event))
		got[s.Address()]++
		s.Done(false)
	}
	for _, s := range all[0] {
		if !near(got[s.address], events, 0.25) {
			t.Errorf("%s got %d events of %d", s.address, got[s.address], events)
		}
	}
	slow := table.choose(greetHost, new(event.Event)).Address()
	for range events {
		if s := table.choose(greetHost, new(event.Event)); s.Address() == slow {
			t.Fatal("one that is busy got an event, while others were not")
		} else {
			s.Done(false)
		}
	}
}

// If one revision is unreachable, all events must go through the ingress. Sending only that revision's events there would skew
// the shares, because the ingress splits them among all revisions again.
func TestARevisionThatCannotBeCalledLeavesAllToTheURL(t *testing.T) {
	t.Parallel()
	table, all := shared(3, 50, 50)
	for _, s := range all[1][:2] {
		s.Lost()
	}
	for range 1000 {
		s := table.choose(greetHost, new(event.Event))
		if s == nil || s.Address() == "b0" || s.Address() == "b1" {
			t.Fatalf("two of a revision's three servers are lost, and %v was chosen", s)
		}
		s.Done(false)
	}
	all[1][2].Lost()
	if s := table.choose(greetHost, new(event.Event)); s != nil {
		t.Errorf("%s was chosen", s.Address())
	}
	if table.choose("other", new(event.Event)) != nil {
		t.Error("an unknown host has a server")
	}
}

func TestAHeaderChoosesTheTaggedRevision(t *testing.T) {
	t.Parallel()
	table, _ := shared(1, 100)
	tagged, _ := shared(1, 0, 100)
	route := tagged[greetHost][0]
	route.match = []event.Attribute{{Name: "knative-serving-tag", Value: "next"}}
	table[greetHost] = append([]path{route}, table[greetHost]...)
	for value, want := range map[string]string{"next": "b0", "former": "a0", "": "a0"} {
		e := &event.Event{Transport: []event.Attribute{{Name: "traceparent", Value: "next"}}}
		if value != "" {
			e.Transport = append(e.Transport, event.Attribute{Name: "knative-serving-tag", Value: value})
		}
		if s := table.choose(greetHost, e); s == nil || s.Address() != want {
			t.Errorf("tag %q: got %v, want %s", value, s, want)
		}
	}
}

func BenchmarkChoose(b *testing.B) {
	table, _ := shared(10, 50, 50)
	e := new(event.Event)
	b.ReportAllocs()
	for b.Loop() {
		table.choose(greetHost, e).Done(false)
	}
}
