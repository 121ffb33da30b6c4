package limits_test

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
	"github.com/sidestep-dev/sidestep/channel/sidelog"
)

// limitWorld is a test dispatcher that makes real HTTP calls to an in-memory server. The server records the time of each call.
type limitWorld struct {
	*PayloadWorld
	client *egress.Client
	takes  time.Duration
	// firstTakes is how much longer the first call of a subject takes.
	firstTakes time.Duration
	// refuses returns the status line and headers with which to refuse a subject's nth call, or "" to accept it. n starts at 1.
	refuses func(subject string, n int) string

	served       sync.Mutex
	times        map[string][]time.Time // call times; the key is the event's subject for calls to the host "a", and otherwise the host
	active, most map[string]int
	sent         int
}

func newLimitWorld(t *testing.T) *limitWorld {
	w := &limitWorld{times: map[string][]time.Time{}, active: map[string]int{}, most: map[string]int{}, refuses: func(string, int) string { return "" }}
	w.client = egress.New(egress.Config{
		Proxy: func(*http.Request) (*url.URL, error) { return nil, nil },
		Dial: func(context.Context, string, string) (net.Conn, error) {
			ours, theirs := net.Pipe()
			go w.serve(theirs)
			return ours, nil
		},
	})
	w.PayloadWorld = NewPayloadWorld(t, func(c *channel.Config) { c.Sender, c.Window = w.client, 64 })
	return w
}

// startAnother starts an additional process, which becomes w.Dispatcher.
func (w *limitWorld) startAnother(c *channel.Channel) {
	w.Backend = w.Store.Connect()
	w.Start(func(c *channel.Config) { c.Claims, c.Sender, c.Window = w.Claims, w.client, 64 })
	w.Apply(c)
}

func (w *limitWorld) close() {
	w.Stop()
	w.client.Close()
	time.Sleep(w.takes)
}

func (w *limitWorld) serve(c net.Conn) {
	defer c.Close()
	r, err := http.ReadRequest(bufio.NewReader(c))
	if err != nil {
		return
	}
	_, _ = io.Copy(io.Discard, r.Body)
	key := r.Header.Get("Ce-Subject")
	if r.Host != "a" {
		key = r.Host
	}
	w.served.Lock()
	w.active[key]++
	w.times[key], w.most[key] = append(w.times[key], time.Now()), max(w.most[key], w.active[key])
	status := cmp.Or(w.refuses(key, len(w.times[key])), "204 No Content")
	takes := w.takes
	if len(w.times[key]) == 1 {
		takes += w.firstTakes
	}
	w.served.Unlock()
	time.Sleep(takes)
	w.served.Lock()
	w.active[key]--
	w.served.Unlock()
	_, _ = io.WriteString(c, "HTTP/1.1 "+status+"\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
}

func (w *limitWorld) post(name, subject string, n int, more ...event.Attribute) {
	for range n {
		w.sent++
		w.Publish(name, InputOf(fmt.Sprint(w.sent), `{"customer": "`+subject+`"}`).With(event.Attribute{Name: "subject", Value: subject}).With(more...))
	}
}

// want checks the number of calls for a subject, and the minimum interval between them.
func (w *limitWorld) want(subject string, least, most int, apart time.Duration) {
	w.World.T.Helper()
	w.served.Lock()
	defer w.served.Unlock()
	times := w.times[subject]
	if len(times) < least || len(times) > most {
		w.World.T.Errorf("%.20s has had %d calls, want %d to %d", subject, len(times), least, most)
	}
	for i := 1; i < len(times); i++ {
		if got := times[i].Sub(times[i-1]); got < apart {
			w.World.T.Errorf("call %d of %.20s came after %v, want %v", i, subject, got, apart)
			return
		}
	}
}

func (w *limitWorld) wantWaiting(key string, n int) {
	w.World.T.Helper()
	all, err := w.Dispatcher.Runs(w.World.T.Context(), channel.RunChoice{Fits: func(r *channel.StoredRun) bool { return r.Waits == channel.ForLimit && r.LimitKey == key }})
	if len(all) != n || err != nil {
		w.World.T.Errorf("%d runs wait for the key %s, want %d; error: %v", len(all), key, n, err)
	}
}

// wantDrained waits, and checks that c has neither unacked records nor dead letters.
func (w *limitWorld) wantDrained(c *channel.Channel) {
	w.World.T.Helper()
	w.Sleep(3 * time.Minute)
	if left := w.Backlog(c.Name, c.Subscriptions[0].UID); left.Unsettled.Records+left.Kept.Records > 0 {
		w.World.T.Errorf("left are %+v", left)
	}
}

const callForCustomer = "{call: event, with: {target: a, event: {type: t, subject: '${ .customer }'}}}"

func limitedTask(rate float64, slots int) string {
	fields := "name: api, by: '${ .customer }'"
	if rate > 0 {
		fields += fmt.Sprint(", rate: ", rate)
	}
	if slots > 0 {
		fields += fmt.Sprint(", max-in-flight: ", slots)
	}
	return WithFields("metadata: {sidestep.dev/limit: {"+fields+"}}", callForCustomer)
}

// limitedKind builds a channel whose calls are limited per subject.
type limitedKind func(t *testing.T, name string, rate float64, slots int) *channel.Channel

func limitedStep(_ *testing.T, name string, rate float64, slots int) *channel.Channel {
	return &channel.Channel{Namespace: "ns", Name: name, Subscriptions: []*channel.Subscription{{
		UID: name + "-step", Namespace: "ns", Name: name,
		Subscriber: &egress.Target{URL: "http://a", PerKey: egress.KeyLimit{By: "subject", Rate: rate, MaxInFlight: slots}},
	}}}
}

func limitedWorkflow(t *testing.T, name string, rate float64, slots int) *channel.Channel {
	return WorkflowChannel(t, "ns", name, "t: "+limitedTask(rate, slots), "a")
}

func limitedTarget(t *testing.T, name string, rate float64, slots int) *channel.Channel {
	c := WorkflowChannel(t, "ns", name, "t: "+callForCustomer, "a")
	c.Subscriptions[0].Workflow.Targets["a"] = channel.Destination{Target: *limitedStep(t, name, rate, slots).Subscriptions[0].Subscriber}
	return c
}

func eachLimitedKind(t *testing.T, test func(*testing.T, *limitWorld, limitedKind)) {
	for name, kind := range map[string]limitedKind{"step": limitedStep, "task": limitedWorkflow, "target": limitedTarget} {
		Bubble(t, name, func(t *testing.T) {
			w := newLimitWorld(t)
			defer w.close()
			test(t, w, kind)
		})
	}
}

func TestLimitByKey_GivesEachKeyItsRate(t *testing.T) {
	eachLimitedKind(t, func(t *testing.T, w *limitWorld, kind limitedKind) {
		c, long := kind(t, "c0", 20, 0), strings.Repeat("k", 300)
		w.Apply(c, kind(t, "c1", 20, 0))
		w.post("c0", "large", 150)
		w.post("c1", "large", 50)
		w.Sleep(time.Second)
		w.post("c0", long+"1", 10)
		w.post("c0", long+"2", 10)
		w.Sleep(600 * time.Millisecond)
		w.want(long+"1", 10, 10, 50*time.Millisecond)
		w.want(long+"2", 10, 10, 50*time.Millisecond)
		w.Sleep(9500 * time.Millisecond)
		w.want("large", 200, 200, 50*time.Millisecond)
		w.wantDrained(c)
	})
}

func TestLimitByKey_LeavesSlotsForANewKey(t *testing.T) {
	for slots, most := range map[int]int{0: 32, 5: 5} {
		eachLimitedKind(t, func(t *testing.T, w *limitWorld, kind limitedKind) {
			c := kind(t, "c0", 0, slots)
			w.takes = 7 * time.Second
			w.Apply(c)
			w.post("c0", "large", 200)
			for i := range 3 {
				w.Sleep(8 * time.Second)
				w.post("c0", fmt.Sprint("new", i), 1)
				w.Sleep(time.Second)
				w.want(fmt.Sprint("new", i), 1, 1, 0)
			}
			w.Sleep(5 * time.Minute)
			if w.want("large", 200, 200, 0); w.most["large"] > most || w.most["large"] < most/2 {
				t.Errorf("%d calls were under way at a time, want up to %d", w.most["large"], most)
			}
			w.wantDrained(c)
		})
	}
}

func TestLimitByKey_PausesOneKeyAfterA429(t *testing.T) {
	eachLimitedKind(t, func(t *testing.T, w *limitWorld, kind limitedKind) {
		w.refuses = func(subject string, n int) string {
			if subject == "large" && n == 3 {
				return "429 Too Many Requests\r\nRetry-After: 600"
			}
			return ""
		}
		c := kind(t, "c0", 20, 0)
		w.Apply(c)
		w.post("c0", "large", 20)
		w.Sleep(2 * time.Second)
		w.post("c0", "small", 10)
		w.Sleep(time.Second)
		w.want("small", 10, 10, 0)
		w.Crash()
		w.startAnother(c)
		w.Sleep(8 * time.Minute)
		w.want("large", 3, 3, 0)
		w.Sleep(5 * time.Minute)
		w.want("large", 21, 21, 50*time.Millisecond)
		w.wantDrained(c)
	})
}

func TestLimitByKey_HoldsForTwoProcessesAndAcrossCrashes(t *testing.T) {
	eachLimitedKind(t, func(t *testing.T, w *limitWorld, kind limitedKind) {
		c := kind(t, "c0", 1, 0)
		w.Apply(c)
		w.post("c0", "first", 1) // sent while only one process runs, so that this process, which crashes later, becomes the leader
		w.Sleep(time.Second)
		first, itsBackend := w.Dispatcher, w.Backend
		w.startAnother(kind(t, "c0", 1, 0))
		other := w.Dispatcher
		w.Dispatcher, w.Backend = first, itsBackend
		w.post("c0", "large", 60)
		w.Sleep(20 * time.Second)
		w.Crash()
		w.startAnother(c)
		w.Sleep(10 * time.Second)
		if err := other.Close(t.Context()); err != nil {
			t.Error(err)
		}
		w.Sleep(time.Minute)
		w.want("large", 60, 60, time.Second)
		w.wantDrained(c)
	})
}

func TestLimitByKey_ListsCancelsPausesAndFollowsEdits(t *testing.T) {
	eachLimitedKind(t, func(t *testing.T, w *limitWorld, kind limitedKind) {
		w.Apply(kind(t, "c0", 0.001, 0))
		w.post("c0", "large", 1)
		w.Sleep(time.Second)
		w.post("c0", "large", 10)
		w.Sleep(time.Minute)
		w.CancelRun("5")
		w.wantWaiting("large", 9)
		if s := w.Status("c0"); s.Limited != 9 || s.Unanswered != 0 {
			t.Errorf("%d runs wait for the limit, and %d for an answer", s.Limited, s.Unanswered)
		}
		w.Apply(kind(t, "c0", 1, 0))
		w.Sleep(3 * time.Second)
		paused := kind(t, "c0", 1, 0)
		paused.Subscriptions[0].Paused = true
		w.Apply(paused)
		w.Sleep(time.Minute)
		w.want("large", 4, 4, 0)
		w.Apply(kind(t, "c0", 1, 0))
		w.Sleep(time.Minute)
		w.want("large", 10, 10, time.Second)
		w.wantDrained(paused)
	})
}

func TestLimit_DoesNotCallForARunThatWasCancelledInTheQueue(t *testing.T) {
	for _, once := range []bool{false, true} {
		Bubble(t, fmt.Sprint("unrepeatable=", once), func(t *testing.T) {
			w := newLimitWorld(t)
			defer w.close()
			w.takes = 10 * time.Second
			both := []*channel.Channel{limitedStep(t, "c0", 0, 0), limitedStep(t, "c1", 0, 0)}
			for _, c := range both {
				c.Subscriptions[0].Subscriber, c.Subscriptions[0].Unrepeatable = &egress.Target{URL: "http://a", MaxInFlight: 1}, once
			}
			w.Apply(both...)
			for _, c := range both {
				w.post(c.Name, "k", 1)
				w.Sleep(time.Second)
			}
			w.CancelRun("2")
			w.wantDrained(both[1])
			w.want("k", 1, 1, 0)
		})
	}
}

func TestAdaptiveLimit_DoesNotCallForARunThatWasCancelledInTheQueue(t *testing.T) {
	step := limitedStep(t, "c0", 0, 0)
	step.Subscriptions[0].Subscriber = &egress.Target{URL: "http://b"}
	plain := WorkflowChannel(t, "ns", "c0", "t: {call: http, with: {method: post, endpoint: 'http://b', body: {a: 1}}}")
	plain.Subscriptions[0].Workflow.Hosts = []string{"b"}
	for name, c := range map[string]*channel.Channel{"step": step, "event": WorkflowChannel(t, "ns", "c0", "t: "+CallOf("b"), "b"), "http": plain} {
		Bubble(t, name, func(t *testing.T) {
			w := newLimitWorld(t)
			defer w.close()
			w.takes = time.Second
			w.Apply(c)
			for range 8 {
				w.post("c0", "k", 1)
				w.Sleep(10 * time.Millisecond)
			}
			w.CancelRun("7")
			w.want("b", 6, 6, 0) // a new host has six slots
			w.wantDrained(c)
			w.want("b", 7, 7, 0)
		})
	}
}

func TestLimitByKey_WorksWithAStepsOtherSettings(t *testing.T) {
	for name, test := range map[string]func(*testing.T, *limitWorld, *channel.Channel){
		"is turned off": func(t *testing.T, w *limitWorld, c *channel.Channel) {
			w.Apply(c)
			w.post("c0", "k", 20)
			w.Sleep(time.Second)
			c = limitedStep(t, "c0", 0, 0)
			c.Subscriptions[0].Subscriber.PerKey.By = ""
			w.Apply(c)
			w.Sleep(time.Second)
			w.want("k", 20, 20, 0)
			w.wantDrained(c)
		},
		"keeps the attempts": func(t *testing.T, w *limitWorld, c *channel.Channel) {
			w.refuses = func(string, int) string { return "500 Oops" }
			c.Subscriptions[0].Policy.Retry = 2
			w.Apply(c)
			w.post("c0", "k", 4)
			w.Sleep(time.Minute)
			if w.want("k", 12, 12, time.Second); len(w.AllLetters()) != 4 {
				t.Errorf("got %d dead letters", len(w.AllLetters()))
			}
		},
		"holds on an ordered channel": func(_ *testing.T, w *limitWorld, c *channel.Channel) {
			c.Ordered = true
			w.Apply(c)
			w.post("c0", "k", 5, event.Attribute{Name: "partitionkey", Value: "1"})
			w.post("c0", "k", 5, event.Attribute{Name: "partitionkey", Value: "2"})
			w.wantDrained(c)
			w.want("k", 10, 10, time.Second)
		},
		"retains": func(t *testing.T, w *limitWorld, c *channel.Channel) {
			c.Retain = time.Hour
			w.Apply(c)
			w.post("c0", "k", 5)
			if w.wantDrained(c); w.Backlog("c0", "c0-step").Retained.Records != 5 {
				t.Errorf("got %+v", w.Backlog("c0", "c0-step"))
			}
		},
		"leaves no payload": func(_ *testing.T, w *limitWorld, c *channel.Channel) {
			w.Apply(c)
			for i := range 5 {
				w.Publish("c0", w.Large(fmt.Sprint(i), make([]byte, 100<<10)))
			}
			w.wantDrained(c)
			w.want("", 5, 5, time.Second)
			w.WantNoneLeft()
		},
		"is shared with a workflow, also without a key": func(t *testing.T, w *limitWorld, c *channel.Channel) {
			flow := limitedTarget(t, "c1", 0, 0)
			c.Subscriptions[0].Subscriber = &egress.Target{URL: "http://a", Rate: 1}
			flow.Subscriptions[0].Workflow.Targets["a"] = channel.Destination{Target: *c.Subscriptions[0].Subscriber}
			w.Apply(c, flow)
			w.post("c0", "k", 10)
			w.post("c1", "k", 10)
			w.wantDrained(flow)
			w.want("k", 20, 20, 980*time.Millisecond)
		},
	} {
		Bubble(t, name, func(t *testing.T) {
			w := newLimitWorld(t)
			defer w.close()
			test(t, w, limitedStep(t, "c0", 1, 0))
		})
	}
}

func TestLimitByKey_WorksWithLoopsForksAndTimeouts(t *testing.T) {
	task := limitedTask(1, 0)
	loop := func(task string) string {
		return "{metadata: {sidestep.dev/parallel: 8}, for: {in: '[range(10)]'}, do: [a: " + task + "]}"
	}
	for name, tt := range map[string]struct {
		task          string
		takes         time.Duration
		calls, caught int
	}{
		"a loop":                  {loop(task), 0, 30, 0},
		"a loop of slow calls":    {loop(task), 5 * time.Second, 30, 0},
		"a loop with two keys":    {loop(WithFields(`input: {from: '{customer: (["k", "l"][$item % 2])}'}`, task)), 0, 15, 0},
		"its own timeout stands":  {WithFields("timeout: {after: PT0.05S}", task), 0, 3, 0},
		"an outer timeout runs":   {"{timeout: {after: PT1.8S}, do: [a: " + task + "]}", 0, 2, 1},
		"another branch wins":     {"{fork: {compete: true, branches: [a: " + task + ", b: {wait: PT1.8S}]}}", 0, 2, 0},
		"it must not be repeated": {"{metadata: {sidestep.dev/repeatable: 'false'}, do: [a: " + WithFields("output: {as: $input}", task) + ", b: " + task + "]}", 0, 6, 0},
		"the key is no text":      {strings.Replace(task, ".customer", ".", 1), 0, 0, 3},
	} {
		Bubble(t, name, func(t *testing.T) {
			w := newLimitWorld(t)
			defer w.close()
			c := WorkflowChannel(t, "ns", "c0", "t: "+WithCatch(tt.task, ""), "a", "caught")
			w.takes = tt.takes
			w.Apply(c)
			w.post("c0", "k", 3)
			w.Sleep(35 * time.Second)
			w.want("k", tt.calls, tt.calls, time.Second)
			w.want("caught", tt.caught, tt.caught, 0)
			w.wantDrained(c)
		})
	}
}

func TestLimitByKey_LetsEventsFollowTheirStepThroughEdits(t *testing.T) {
	limited := func(table []*channel.Channel) []*channel.Channel {
		for _, c := range table {
			for _, s := range c.Subscriptions {
				if s.Subscriber != nil && s.Subscriber.URL == "http://a" {
					s.Subscriber.PerKey = egress.KeyLimit{By: "subject", Rate: 0.01}
				}
			}
		}
		return table
	}
	for to, calls := range map[string]int{"xbca": 5, "bac": 5, "ba": 5, "bc": 1} {
		Bubble(t, to, func(t *testing.T) {
			w := newLimitWorld(t)
			defer w.close()
			w.Apply(limited(Lettered("bca"))...)
			w.post("c2", "k", 5)
			if w.Sleep(time.Second); len(to) < 3 {
				w.Apply(limited(Shortened("bca", to))...)
				w.Sleep(10 * time.Second)
			}
			w.Apply(limited(Lettered(to))...)
			w.Sleep(10 * time.Minute)
			w.want("k", calls, calls, 100*time.Second)
			w.want("c", 0, 0, 0)
			w.WantLetters()
		})
	}
}

// slowLeadership is a backend on which becoming a journal's leader takes seconds.
type slowLeadership struct{ *membackend.Backend }

func (b slowLeadership) Subscribe(ctx context.Context, log, group string, o backend.Options) (backend.Subscription, error) {
	if strings.HasSuffix(log, sidelog.JoinInbox) {
		time.Sleep(3 * time.Second)
	}
	return b.Backend.Subscribe(ctx, log, group, o)
}

func (w *limitWorld) leadSlowly() {
	w.Stop()
	w.Start(func(c *channel.Config) {
		c.Backend, c.Claims, c.Sender = slowLeadership{w.Store.Connect()}, w.Claims, w.client
	})
}

// waitingSince returns the time at which each run began to wait, keyed by run id.
func (w *limitWorld) waitingSince() map[string]time.Time {
	all, err := w.Dispatcher.Runs(w.World.T.Context(), channel.RunChoice{})
	if err != nil {
		w.World.T.Fatal(err)
	}
	since := map[string]time.Time{}
	for _, r := range all {
		since[r.Run.ID] = r.Since
	}
	return since
}

// wantServedInOrder checks that runs leave the queue in posting order. It polls once a second, so use a rate below 1 per second.
func (w *limitWorld) wantServedInOrder(calls int) {
	w.World.T.Helper()
	var served []int
	before := w.waitingSince()
	for range 200 {
		w.Sleep(time.Second)
		after := w.waitingSince()
		for n := 1; n <= w.sent; n++ {
			if id := fmt.Sprint(n); !before[id].IsZero() && after[id].IsZero() {
				served = append(served, n)
			}
		}
		before = after
	}
	if len(served) != calls || !slices.IsSorted(served) {
		w.World.T.Errorf("the line was served as %v, want %d calls in order", served, calls)
	}
}

func (w *limitWorld) postOneByOne(n int) {
	for range n {
		w.post("c0", "k", 1)
		w.Sleep(150 * time.Millisecond)
	}
}

func TestLimitByKey_IsReadyForItsFirstCall(t *testing.T) {
	eachLimitedKind(t, func(t *testing.T, w *limitWorld, kind limitedKind) {
		w.leadSlowly()
		w.Apply(kind(t, "c0", 1, 0))
		w.Sleep(5 * time.Second)
		w.postOneByOne(1)
		w.want("k", 1, 1, 0)
	})
}

func TestLimitByKey_KeepsTheOrderOfCallsThatArrivedBeforeItsLeader(t *testing.T) {
	eachLimitedKind(t, func(t *testing.T, w *limitWorld, kind limitedKind) {
		w.leadSlowly()
		w.Apply(kind(t, "c0", 0.1, 0))
		w.postOneByOne(15)
		w.Sleep(3 * time.Second)
		w.wantServedInOrder(14)
	})
}

func TestLimitByKey_KeepsTheQueuePositionOfAMigratedRun(t *testing.T) {
	Bubble(t, "task", func(t *testing.T) {
		w := newLimitWorld(t)
		defer w.close()
		w.Apply(limitedWorkflow(t, "c0", 0.1, 0))
		w.postOneByOne(6)
		before := w.waitingSince()["3"]
		w.Apply(WorkflowChannel(t, "ns", "c0", "t: "+limitedTask(0.1, 0)+", u: "+CallOf("added"), "a", "added"))
		view := w.Dispatcher.Hold()
		err := w.Dispatcher.Migrate(t.Context(), view.Step("ns-c0"), channel.MigrateOptions{ID: "3"}, func(channel.MigratedRun) {})
		if view.Release(); err != nil {
			t.Fatal(err)
		}
		w.Sleep(3 * time.Second)
		if after := w.waitingSince()["3"]; !after.Equal(before) {
			t.Errorf("it waits since %v, want %v", after, before)
		}
		w.wantServedInOrder(5)
		w.want("added", 1, 1, 0)
	})
}

func TestLimitByKey_TreatsEqualNumbersAsOneKey(t *testing.T) {
	eachLimitedKind(t, func(t *testing.T, w *limitWorld, kind limitedKind) {
		w.Apply(kind(t, "c0", 0.01, 0))
		for _, number := range []string{"1040", "1040.0", "1040.00", "104", "1040.01"} {
			w.Publish("c0", InputOf(number, `{"customer": `+number+`}`).With(event.Attribute{Name: "subject", Value: number}))
			w.Sleep(time.Second)
		}
		if w.wantWaiting("1040", 2); len(w.waitingSince()) != 2 {
			t.Errorf("these wait: %v", w.waitingSince())
		}
	})
}

func TestLimitByKey_ARaisedRateHoldsAtOnceAfterARestart(t *testing.T) {
	eachLimitedKind(t, func(t *testing.T, w *limitWorld, kind limitedKind) {
		w.Apply(kind(t, "c0", 0.001, 0))
		w.post("c0", "ada", 5)
		w.Sleep(20 * time.Second)
		w.Stop()
		w.startAnother(kind(t, "c0", 0.001, 0))
		w.Sleep(5 * time.Second)
		w.Apply(kind(t, "c0", 100, 0))
		w.Sleep(5 * time.Second)
		w.want("ada", 5, 5, 0)
	})
}

func TestLimitByKey_NowDatesFromAfterTheWaitAndStaysForARepeat(t *testing.T) {
	const call = "{metadata: {sidestep.dev/limit: {name: api, max-in-flight: 1}}, call: event, with: {target: a, event: {type: t, data: '${ now | floor }'}}}"
	for runs, task := range map[int]string{2: call, 1: "{fork: {branches: [a: " + call + ", b: " + call + "]}}"} { // a branch waits in memory
		Bubble(t, fmt.Sprint(runs), func(t *testing.T) {
			w := NewPayloadWorld(t)
			defer func() { w.Stop() }()
			var bodies sync.Map
			w.World.Step("http://a", func(q *egress.Request) egress.Result {
				got := string(q.Event.Data)
				want, _ := bodies.LoadOrStore(q.IdempotencyKey, fmt.Sprint(time.Now().Unix()))
				if got != want {
					t.Errorf("now is %s, want %s", got, want)
				}
				return After(8*time.Second, Accept)(q)
			})
			c := WorkflowChannel(t, "ns", "c0", "t: "+task, "a")
			w.Apply(c)
			w.Sleep(time.Minute)
			for i := range runs {
				w.Publish("c0", InputOf(fmt.Sprint(i), "{}"))
			}
			w.Sleep(12 * time.Second)
			w.CrashAndStart(c)
			w.Sleep(5 * time.Minute)
			w.WantCalls("http://a", 3)
		})
	}
}
