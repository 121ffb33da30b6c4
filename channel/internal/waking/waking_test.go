package waking_test

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	ct "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
	"github.com/sidestep-dev/sidestep/channel/join"
)

// serving runs each step at http://NAME as a Knative Service that needs 4 s to start. The step "slow" works for ten minutes,
// "drop" gives no answer, "fail" fails, "warm" needs no start, "deaf" cannot be woken, and
// Kubernetes lists the pod of "unlisted" as ready 8 s after it has begun to take calls.
type serving struct {
	*ct.World
	mu     sync.Mutex
	scales map[string]channel.Scale
	ready  map[string]time.Time
	began  time.Time
	woken  []string // "name@time"
	cold   []string // "name=wait"
}

func newServing(t *testing.T, table []*channel.Channel) *serving {
	s := &serving{scales: map[string]channel.Scale{}}
	s.World = ct.NewWorld(t, func(c *channel.Config) { c.Sender, c.Observer, c.Pods = s, s, s })
	t.Cleanup(s.Stop)
	add := func(to *egress.Target) {
		if to == nil || to.URL == "" || strings.HasPrefix(to.Wake, "/") {
			return
		}
		if !strings.Contains(to.URL, ".") {
			to.URL += ".ns"
		}
		s.scales[to.URL[len("http://"):]] = channel.Scale{}
	}
	for _, c := range table {
		for _, sub := range c.Subscriptions {
			if add(sub.Subscriber); sub.Reply != nil {
				add(&sub.Reply.Target)
			}
			if sub.Workflow != nil {
				for name, to := range sub.Workflow.Targets {
					add(&to.Target)
					sub.Workflow.Targets[name] = to
				}
			}
		}
	}
	s.Apply(table...)
	return s
}

// start returns how long the target still needs to start.
func (s *serving) start(t *egress.Target) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	host := t.URL[len("http://"):]
	if s.ready[host].IsZero() && host != "warm.ns" {
		s.ready[host] = time.Now().Add(4 * time.Second)
		listed := 4 * time.Second
		if host == "unlisted.ns" {
			listed += 8 * time.Second
		}
		time.AfterFunc(listed, func() {
			s.mu.Lock()
			defer s.mu.Unlock()
			if _, knative := s.scales[host]; knative {
				s.scales[host] = channel.Scale{Host: host, Awake: 1}
				s.Dispatcher.SetScales(maps.Clone(s.scales))
			}
		})
	}
	return max(0, time.Until(s.ready[host]))
}

func (s *serving) note(list *[]string, url, sign string, d time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	*list = append(*list, strings.TrimSuffix(url[len("http://"):], ".ns")+sign+d.Round(time.Second).String())
}

func (s *serving) Wake(_ context.Context, t *egress.Target, _ egress.Activator) error {
	if s.note(&s.woken, t.URL, "@", time.Since(s.began)); strings.Contains(t.URL, "deaf") {
		return egress.ErrDial
	}
	if left := s.start(t); t.Wake != "" {
		time.Sleep(left)
	}
	return nil
}

func (s *serving) Send(_ context.Context, r *egress.Request, _ egress.Format, _ time.Duration) (res egress.Result) {
	if r.Target.MaxInFlight > 0 {
		res.Waited = time.Minute
		time.Sleep(res.Waited)
	}
	r.Called.Store(time.Now().UnixNano())
	time.Sleep(s.start(r.Target) + time.Millisecond)
	switch r.Target.URL {
	case "http://drop.ns":
		return ct.Accept(r)
	case "http://fail.ns":
		return ct.IsDown(r)
	case "http://slow.ns":
		time.Sleep(10 * time.Minute)
	}
	res.Status, res.Reply = 200, ct.InputOf(r.Event.ID, "{}")
	return res
}

// Run runs two steps in the stand-in one.ns, if the first step has a stand-in.
func (s *serving) Run(_ context.Context, r *channel.PodRun) channel.PodResult {
	s.mu.Lock()
	standIn := s.scales[r.Chain.Steps[0].Subscriber.URL[len("http://"):]].StandIn
	s.mu.Unlock()
	if standIn == "" {
		return channel.PodResult{}
	}
	time.Sleep(s.start(&egress.Target{URL: "http://" + standIn}))
	return channel.PodResult{Outcome: channel.PodCompleted, Pod: standIn, Ran: 2, Event: r.Event, Took: make([]time.Duration, 2)}
}

func (s *serving) Hop(h *channel.Hop) {
	if h.ColdStart > 0 {
		s.note(&s.cold, h.Dest, "=", h.ColdStart)
	}
}

// fromZero posts events to steps that are all asleep. It returns when steps were woken, and how long calls waited for pods.
func (s *serving) fromZero(to string, events int, delay time.Duration) string {
	s.mu.Lock()
	for host := range s.scales {
		s.scales[host] = channel.Scale{Host: host, Asleep: 1, StandIn: s.scales[host].StandIn}
	}
	s.Dispatcher.SetScales(maps.Clone(s.scales))
	s.began, s.ready, s.woken, s.cold = time.Now(), map[string]time.Time{}, nil, nil
	s.mu.Unlock()
	for i := range events {
		due := time.Now().Add(delay).Format(time.RFC3339Nano)
		s.Publish(to, ct.InputOf(fmt.Sprint(due, i), "{}").With(event.Attribute{Name: "deliverat", Value: due}))
	}
	time.Sleep(12 * time.Minute)
	s.mu.Lock()
	defer s.mu.Unlock()
	slices.Sort(s.woken)
	slices.Sort(s.cold)
	return strings.Join(append(s.woken, slices.Compact(s.cold)...), " ")
}

// sleepingSteps returns a Sequence of the named steps. Some names give their step a setting.
func sleepingSteps(names string) []*channel.Channel {
	all := strings.Fields(names)
	return ct.AsSequence("s", ct.Sequence(len(all), channel.Always, func(i int, s *channel.Subscription) {
		s.Subscriber.URL, s.Paused, s.Policy = "http://"+all[i], all[i] == "paused", egress.Policy{Retry: 2, Delay: 2 * time.Minute}
		switch all[i] {
		case "person":
			s.AnswersWithin = time.Hour
		case "limited":
			s.Subscriber.MaxInFlight = 1
		case "never":
			s.Subscriber.Wake = egress.NoWake
		case "lambda":
			s.Subscriber.Wake = "/healthz"
		case "p", "w":
			s.Subscriber, s.Calls = nil, "ns/"+all[i]
		}
	}))
}

func TestWaker_WakesWhatTheEventWillCallInTime(t *testing.T) {
	t.Parallel()
	calls := strings.NewReplacer("A", ct.CallsA, "B", ct.CallsB, "C", "c: "+ct.CallOf("c"), "SLOW", "slow: "+ct.CallOf("slow"))
	tasks := func(text string) []*channel.Channel {
		c := ct.WorkflowChannel(t, "ns", "w", calls.Replace(text), "a", "b", "c", "slow")
		c.Subscriptions[0].Workflow.Targets["inner"] = flow.Destination{Channel: "ns/c0"}
		c.Subscriptions[0].Workflow.Wakes = map[string]string{"lambda:80": "/healthz"}
		return []*channel.Channel{c}
	}
	parallel := func(filter, branch string) []*channel.Channel {
		c := ct.Joining(2, &join.Spec{Within: time.Hour}, 1)
		c[0].Subscriptions[1].Subscriber.URL, c[2].Subscriptions[0].Subscriber.URL = "http://"+filter, "http://"+branch
		return c
	}
	const choice = "A, s: {switch: [rare: {when: .rare, then: b}, usual: {then: c}]}, B, C"
	for name, c := range map[string]struct {
		table []*channel.Channel
		learn int // events that have passed before
		delay time.Duration
		want  string
	}{
		"a Sequence":        {sleepingSteps("a b c"), 0, 0, "b@0s c@0s a=4s"},
		"a quick step":      {sleepingSteps("warm b c"), 0, 0, "c@0s b=4s"},
		"late readiness":    {sleepingSteps("unlisted b c"), 1, 0, "b@0s c@0s unlisted=4s"},
		"a slow step":       {sleepingSteps("a slow c"), 1, 0, "c@9m58s slow@0s a=4s"},
		"a delay":           {sleepingSteps("a b"), 1, 10 * time.Minute, "a@9m54s b@9m54s"},
		"a paused step":     {sleepingSteps("a b paused c"), 0, 0, "b@0s a=4s"},
		"a person":          {sleepingSteps("drop person c"), 0, 0, "person@0s drop=4s"},
		"a limit":           {sleepingSteps("a limited c"), 0, 0, "c@1m4s a=4s limited=4s"},
		"a filter":          {sleepingSteps("a drop c"), 20, 0, "drop@0s a=4s"},
		"retries":           {sleepingSteps("fail lambda"), 0, 0, "lambda@0s fail=4s"},
		"opted out":         {sleepingSteps("a never c"), 0, 0, "c@0s a=4s never=4s"},
		"another namespace": {sleepingSteps("a b.other c"), 0, 0, "c@0s a=4s"},
		"a path":            {sleepingSteps("slow lambda"), 1, 0, "lambda@9m54s slow=4s"},
		"a nested Parallel": {append(sleepingSteps("a p c"), parallel("f", "b1")...), 0, 0, "b0@0s b1@0s c@0s f@0s reply@0s a=4s"},
		"a slow branch":     {parallel("f", "slow"), 1, 0, "reply@9m58s slow@0s b0=4s f=4s"},
		"a rare branch":     {parallel("drop", "b1"), 20, 0, "reply@0s b0=4s drop=4s"},
		"a nested workflow": {append(sleepingSteps("w c"), tasks("A, B")...), 0, 0, "b@0s c@0s a=4s"},
		"an inner flow":     {append(tasks("A, "+ct.CallsInner+", B"), sleepingSteps("c")...), 0, 0, "b@0s c@0s a=4s"},
		"call: http":        {tasks("A, h: {if: .rare, call: http, with: {method: get, endpoint: 'http://lambda/x'}}"), 0, 0, "lambda@0s a=4s"},
		"a wait":            {tasks("A, w: {wait: PT10M}, B, C"), 1, 0, "b@9m58s c@9m58s a=4s"},
		"listen":            {tasks("A, f: {fork: {branches: [B, " + ct.ListensVain + "]}}, C"), 0, 0, "b@0s a=4s"},
		"a fork":            {tasks("f: {fork: {branches: [A, SLOW]}}, C"), 1, 0, "c@9m54s a=4s slow=4s"},
		"a new switch":      {tasks(choice), 0, 0, "b@0s c@0s a=4s"},
		"a known switch":    {tasks(choice), 20, 0, "c@0s a=4s"},
		"if":                {tasks("A, d: {if: .rare, do: [B]}, C"), 20, 0, "c@0s a=4s"},
		"catch":             {tasks("t: {try: [A], catch: {do: [B]}}, C"), 0, 0, "c@0s a=4s"},
		"a long loop":       {tasks("l: {for: {in: '[range(100)]'}, do: [A]}, C"), 1, 0, "a=4s c=4s"},
		"a flow in itself":  {tasks("A, d: {if: .rare, do: [w: " + ct.CallOf("w") + "]}, C"), 0, 0, "c@0s a=4s"},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := newServing(t, c.table)
				if c.learn > 0 {
					s.fromZero(c.table[0].Name, c.learn, 0)
				}
				if got := s.fromZero(c.table[0].Name, 1, c.delay); got != c.want {
					t.Errorf("got %q, want %q", got, c.want)
				}
			})
		})
	}
}

func TestWaker_WakesAStandInAndNotItsSteps(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newServing(t, sleepingSteps("a b c d"))
		s.scales["one.ns"], s.scales["b.ns"], s.scales["c.ns"] = channel.Scale{}, channel.Scale{StandIn: "one.ns"}, channel.Scale{StandIn: "one.ns"}
		for to, want := range map[string]string{"c0": "d@0s one@0s a=4s", "c1": "d@0s b=4s"} {
			if got := s.fromZero(to, 1, 0); got != want {
				t.Errorf("from %s: got %q, want %q", to, got, want)
			}
		}
	})
}

func TestWaker_WakesOnceCountsAndCanBeTurnedOff(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newServing(t, sleepingSteps("a deaf drop z"))
		s.fromZero("c0", 100, 0)
		want := []channel.Wakings{
			{Namespace: "ns", Host: "a.ns", ColdStarts: 100, Waited: 400 * time.Second},
			{Namespace: "ns", Host: "deaf.ns", Wakings: 1, Failed: 1, ColdStarts: 100, Waited: 400 * time.Second},
			{Namespace: "ns", Host: "drop.ns", Wakings: 1},
			{Namespace: "ns", Host: "z.ns", Wakings: 1, Unused: 1},
		}
		if got := s.Dispatcher.Wakings(); !slices.Equal(got, want) {
			t.Errorf("got %+v, want %+v", got, want)
		}
		ct.Check(s.Dispatcher.Tune(channel.Tuning{NoWake: true}))
		if got := s.fromZero("c0", 1, 0); got != "a=4s deaf=4s drop=4s" {
			t.Errorf("got %q with waking off", got)
		}
	})
}

func TestWaker_CountsAllPathsOfAHostTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		table := sleepingSteps("slow lambda lambda")
		table[2].Subscriptions[0].Subscriber.Wake = "/other"
		s := newServing(t, table)
		s.fromZero("c0", 1, 0)
		if got := s.Dispatcher.Wakings(); len(got) != 2 || got[0].Host != "lambda" || got[0].Wakings < 2 {
			t.Errorf("got %+v", got)
		}
	})
}
