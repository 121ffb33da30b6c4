package channel_test

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// limitWorld has the real Sender, and a server that notes the calls of each subject at the host a.
type limitWorld struct {
	*payloadWorld
	client *egress.Client
	takes  time.Duration
	// refuses returns the status line and fields of a refusal, or "". n counts the subject's calls from 1.
	refuses func(subject string, n int) string

	served       sync.Mutex
	times        map[string][]time.Time // by subject, or by another host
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
	w.payloadWorld = newPayloadWorld(t, func(c *channel.Config) { c.Sender, c.Window = w.client, 64 })
	return w
}

// startAnother starts a further process, which becomes w.d.
func (w *limitWorld) startAnother(c *channel.Channel) {
	w.backend = w.store.Connect()
	w.start(func(c *channel.Config) { c.Claims, c.Sender, c.Window = w.claims, w.client, 64 })
	w.apply(c)
}

func (w *limitWorld) close() {
	w.stop()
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
	w.served.Unlock()
	time.Sleep(w.takes)
	w.served.Lock()
	w.active[key]--
	w.served.Unlock()
	_, _ = io.WriteString(c, "HTTP/1.1 "+status+"\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")
}

func (w *limitWorld) post(name, subject string, n int, more ...event.Attribute) {
	for range n {
		w.sent++
		w.publish(name, inputOf(fmt.Sprint(w.sent), `{"customer": "`+subject+`"}`).With(event.Attribute{Name: "subject", Value: subject}).With(more...))
	}
}

// want checks how many calls a subject has had, and the least time between two.
func (w *limitWorld) want(subject string, least, most int, apart time.Duration) {
	w.world.t.Helper()
	w.served.Lock()
	defer w.served.Unlock()
	times := w.times[subject]
	if len(times) < least || len(times) > most {
		w.world.t.Errorf("%.20s has had %d calls, want %d to %d", subject, len(times), least, most)
	}
	for i := 1; i < len(times); i++ {
		if got := times[i].Sub(times[i-1]); got < apart {
			w.world.t.Errorf("call %d of %.20s came after %v, want %v", i, subject, got, apart)
			return
		}
	}
}

func (w *limitWorld) wantWaiting(key string, n int) {
	w.world.t.Helper()
	all, err := w.d.Runs(w.world.t.Context(), channel.RunChoice{Fits: func(r *channel.StoredRun) bool { return r.Waits == channel.ForLimit && r.LimitKey == key }})
	if len(all) != n || err != nil {
		w.world.t.Errorf("%d runs wait for the key %s, want %d; error: %v", len(all), key, n, err)
	}
}

// wantDrained also checks that there is no dead letter.
func (w *limitWorld) wantDrained(c *channel.Channel) {
	w.world.t.Helper()
	w.sleep(3 * time.Minute)
	if left := w.backlog(c.Name, c.Subscriptions[0].UID); left.Unsettled.Records+left.Kept.Records > 0 {
		w.world.t.Errorf("left are %+v", left)
	}
}

const callForCustomer = "{call: event, with: {target: a, event: {type: t, subject: '${ .customer }'}}}"

func limitedTask(rate float64, places int) string {
	fields := "name: api, by: '${ .customer }'"
	if rate > 0 {
		fields += fmt.Sprint(", rate: ", rate)
	}
	if places > 0 {
		fields += fmt.Sprint(", max-in-flight: ", places)
	}
	return withFields("metadata: {sidestep.dev/limit: {"+fields+"}}", callForCustomer)
}

// limitedKind makes a channel whose calls are limited for each subject.
type limitedKind func(t *testing.T, name string, rate float64, places int) *channel.Channel

func limitedStep(_ *testing.T, name string, rate float64, places int) *channel.Channel {
	return &channel.Channel{Namespace: "ns", Name: name, Subscriptions: []*channel.Subscription{{
		UID: name + "-step", Namespace: "ns", Name: name,
		Subscriber: &egress.Target{URL: "http://a", PerKey: egress.KeyLimit{By: "subject", Rate: rate, MaxInFlight: places}},
	}}}
}

func limitedWorkflow(t *testing.T, name string, rate float64, places int) *channel.Channel {
	return workflowChannel(t, "ns", name, "t: "+limitedTask(rate, places), "a")
}

func limitedTarget(t *testing.T, name string, rate float64, places int) *channel.Channel {
	c := workflowChannel(t, "ns", name, "t: "+callForCustomer, "a")
	c.Subscriptions[0].Workflow.Targets["a"] = channel.Destination{Target: *limitedStep(t, name, rate, places).Subscriptions[0].Subscriber}
	return c
}

func eachLimitedKind(t *testing.T, test func(*testing.T, *limitWorld, limitedKind)) {
	for name, kind := range map[string]limitedKind{"step": limitedStep, "task": limitedWorkflow, "target": limitedTarget} {
		bubble(t, name, func(t *testing.T) {
			w := newLimitWorld(t)
			defer w.close()
			test(t, w, kind)
		})
	}
}

func TestLimitByKeyGivesEachKeyItsRate(t *testing.T) {
	eachLimitedKind(t, func(t *testing.T, w *limitWorld, kind limitedKind) {
		c, long := kind(t, "c0", 20, 0), strings.Repeat("k", 300)
		w.apply(c, kind(t, "c1", 20, 0))
		w.post("c0", "large", 150)
		w.post("c1", "large", 50)
		w.sleep(time.Second)
		w.post("c0", long+"1", 10)
		w.post("c0", long+"2", 10)
		w.sleep(600 * time.Millisecond)
		w.want(long+"1", 10, 10, 50*time.Millisecond)
		w.want(long+"2", 10, 10, 50*time.Millisecond)
		w.sleep(9500 * time.Millisecond)
		w.want("large", 200, 200, 50*time.Millisecond)
		w.wantDrained(c)
	})
}

func TestLimitByKeyLeavesPlacesForANewKey(t *testing.T) {
	for places, most := range map[int]int{0: 32, 5: 5} {
		eachLimitedKind(t, func(t *testing.T, w *limitWorld, kind limitedKind) {
			c := kind(t, "c0", 0, places)
			w.takes = 7 * time.Second
			w.apply(c)
			w.post("c0", "large", 200)
			for i := range 3 {
				w.sleep(8 * time.Second)
				w.post("c0", fmt.Sprint("new", i), 1)
				w.sleep(time.Second)
				w.want(fmt.Sprint("new", i), 1, 1, 0)
			}
			w.sleep(5 * time.Minute)
			if w.want("large", 200, 200, 0); w.most["large"] > most || w.most["large"] < most/2 {
				t.Errorf("%d calls were under way at a time, want up to %d", w.most["large"], most)
			}
			w.wantDrained(c)
		})
	}
}

func TestLimitByKeyPausesOneKeyAfterA429(t *testing.T) {
	eachLimitedKind(t, func(t *testing.T, w *limitWorld, kind limitedKind) {
		w.refuses = func(subject string, n int) string {
			if subject == "large" && n == 3 {
				return "429 Too Many Requests\r\nRetry-After: 600"
			}
			return ""
		}
		c := kind(t, "c0", 20, 0)
		w.apply(c)
		w.post("c0", "large", 20)
		w.sleep(2 * time.Second)
		w.post("c0", "small", 10)
		w.sleep(time.Second)
		w.want("small", 10, 10, 0)
		w.crash()
		w.startAnother(c)
		w.sleep(8 * time.Minute)
		w.want("large", 3, 3, 0)
		w.sleep(5 * time.Minute)
		w.want("large", 21, 21, 50*time.Millisecond)
		w.wantDrained(c)
	})
}

func TestLimitByKeyHoldsForTwoProcessesAndAcrossCrashes(t *testing.T) {
	eachLimitedKind(t, func(t *testing.T, w *limitWorld, kind limitedKind) {
		c := kind(t, "c0", 1, 0)
		w.apply(c)
		w.post("c0", "first", 1) // so the process that will crash leads
		w.sleep(time.Second)
		first, itsBackend := w.d, w.backend
		w.startAnother(kind(t, "c0", 1, 0))
		other := w.d
		w.d, w.backend = first, itsBackend
		w.post("c0", "large", 60)
		w.sleep(20 * time.Second)
		w.crash()
		w.startAnother(c)
		w.sleep(10 * time.Second)
		if err := other.Close(t.Context()); err != nil {
			t.Error(err)
		}
		w.sleep(time.Minute)
		w.want("large", 60, 60, time.Second)
		w.wantDrained(c)
	})
}

func TestLimitByKeyListsCancelsPausesAndFollowsEdits(t *testing.T) {
	eachLimitedKind(t, func(t *testing.T, w *limitWorld, kind limitedKind) {
		w.apply(kind(t, "c0", 0.001, 0))
		w.post("c0", "large", 1)
		w.sleep(time.Second)
		w.post("c0", "large", 10)
		w.sleep(time.Minute)
		w.cancelRun("5")
		w.wantWaiting("large", 9)
		if s := w.status("c0"); s.Limited != 9 || s.Unanswered != 0 {
			t.Errorf("%d runs wait for the limit, and %d for an answer", s.Limited, s.Unanswered)
		}
		w.apply(kind(t, "c0", 1, 0))
		w.sleep(3 * time.Second)
		paused := kind(t, "c0", 1, 0)
		paused.Subscriptions[0].Paused = true
		w.apply(paused)
		w.sleep(time.Minute)
		w.want("large", 4, 4, 0)
		w.apply(kind(t, "c0", 1, 0))
		w.sleep(time.Minute)
		w.want("large", 10, 10, time.Second)
		w.wantDrained(paused)
	})
}

func TestLimitByKeyOfAStep(t *testing.T) {
	for name, test := range map[string]func(*testing.T, *limitWorld, *channel.Channel){
		"is turned off": func(t *testing.T, w *limitWorld, c *channel.Channel) {
			w.apply(c)
			w.post("c0", "k", 20)
			w.sleep(time.Second)
			c = limitedStep(t, "c0", 0, 0)
			c.Subscriptions[0].Subscriber.PerKey.By = ""
			w.apply(c)
			w.sleep(time.Second)
			w.want("k", 20, 20, 0)
			w.wantDrained(c)
		},
		"keeps the attempts": func(t *testing.T, w *limitWorld, c *channel.Channel) {
			w.refuses = func(string, int) string { return "500 Oops" }
			c.Subscriptions[0].Policy.Retry = 2
			w.apply(c)
			w.post("c0", "k", 4)
			w.sleep(time.Minute)
			if w.want("k", 12, 12, time.Second); len(w.allLetters()) != 4 {
				t.Errorf("got %d dead letters", len(w.allLetters()))
			}
		},
		"holds on an ordered channel": func(_ *testing.T, w *limitWorld, c *channel.Channel) {
			c.Ordered = true
			w.apply(c)
			w.post("c0", "k", 5, event.Attribute{Name: "partitionkey", Value: "1"})
			w.post("c0", "k", 5, event.Attribute{Name: "partitionkey", Value: "2"})
			w.wantDrained(c)
			w.want("k", 10, 10, time.Second)
		},
		"retains": func(t *testing.T, w *limitWorld, c *channel.Channel) {
			c.Retain = time.Hour
			w.apply(c)
			w.post("c0", "k", 5)
			if w.wantDrained(c); w.backlog("c0", "c0-step").Retained.Records != 5 {
				t.Errorf("got %+v", w.backlog("c0", "c0-step"))
			}
		},
		"leaves no payload": func(_ *testing.T, w *limitWorld, c *channel.Channel) {
			w.apply(c)
			for i := range 5 {
				w.publish("c0", w.large(fmt.Sprint(i), make([]byte, 100<<10)))
			}
			w.wantDrained(c)
			w.want("", 5, 5, time.Second)
			w.wantNoneLeft()
		},
		"is shared with a workflow, also without a key": func(t *testing.T, w *limitWorld, c *channel.Channel) {
			flow := limitedTarget(t, "c1", 0, 0)
			c.Subscriptions[0].Subscriber = &egress.Target{URL: "http://a", Rate: 1}
			flow.Subscriptions[0].Workflow.Targets["a"] = channel.Destination{Target: *c.Subscriptions[0].Subscriber}
			w.apply(c, flow)
			w.post("c0", "k", 10)
			w.post("c1", "k", 10)
			w.wantDrained(flow)
			w.want("k", 20, 20, 980*time.Millisecond)
		},
	} {
		bubble(t, name, func(t *testing.T) {
			w := newLimitWorld(t)
			defer w.close()
			test(t, w, limitedStep(t, "c0", 1, 0))
		})
	}
}

func TestLimitByKeyWithinARun(t *testing.T) {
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
		"a loop with two keys":    {loop(withFields(`input: {from: '{customer: (["k", "l"][$item % 2])}'}`, task)), 0, 15, 0},
		"its own timeout stands":  {withFields("timeout: {after: PT0.05S}", task), 0, 3, 0},
		"an outer timeout runs":   {"{timeout: {after: PT1.8S}, do: [a: " + task + "]}", 0, 2, 1},
		"another branch wins":     {"{fork: {compete: true, branches: [a: " + task + ", b: {wait: PT1.8S}]}}", 0, 2, 0},
		"it must not be repeated": {"{metadata: {sidestep.dev/repeatable: 'false'}, do: [a: " + withFields("output: {as: $input}", task) + ", b: " + task + "]}", 0, 6, 0},
		"the key is no text":      {strings.Replace(task, ".customer", ".", 1), 0, 0, 3},
	} {
		bubble(t, name, func(t *testing.T) {
			w := newLimitWorld(t)
			defer w.close()
			c := workflowChannel(t, "ns", "c0", "t: "+withCatch(tt.task, ""), "a", "caught")
			w.takes = tt.takes
			w.apply(c)
			w.post("c0", "k", 3)
			w.sleep(35 * time.Second)
			w.want("k", tt.calls, tt.calls, time.Second)
			w.want("caught", tt.caught, tt.caught, 0)
			w.wantDrained(c)
		})
	}
}

func TestLimitByKeyLetsEventsFollowTheirStepThroughEdits(t *testing.T) {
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
		bubble(t, to, func(t *testing.T) {
			w := newLimitWorld(t)
			defer w.close()
			w.apply(limited(lettered("bca"))...)
			w.post("c2", "k", 5)
			if w.sleep(time.Second); len(to) < 3 {
				w.apply(limited(shortened("bca", to))...)
				w.sleep(10 * time.Second)
			}
			w.apply(limited(lettered(to))...)
			w.sleep(10 * time.Minute)
			w.want("k", calls, calls, 100*time.Second)
			w.want("c", 0, 0, 0)
			w.wantLetters()
		})
	}
}

func TestLimitByKeyKeepsItsLinesThroughAMove(t *testing.T) {
	t.Parallel()
	const events = 10
	m, hold := newMovingDispatchers(t, 1), make(chan struct{})
	var done sync.Map
	for _, w := range m.worlds {
		w.step("http://s0", func(q *egress.Request) egress.Result {
			select {
			case <-hold:
				done.Store(q.Event.ID, true)
				return accept(q)
			default:
				return egress.Result{Status: http.StatusTooManyRequests, Err: egress.ErrStatus, Busy: true, RetryAfter: 2 * time.Second}
			}
		})
		w.apply(sequence(1, channel.Never, func(_ int, s *channel.Subscription) { s.Reply, s.Subscriber.PerKey.By = nil, "subject" })...)
	}
	for i := range events {
		m.worlds[0].publish("c0", ev(fmt.Sprint(i)))
	}
	await.For(t, "events in the journal", func() bool { return m.worlds[0].backlog("c0", "u0").Journaled >= events/2 })
	m.move("b")
	close(hold)
	for i := range events {
		await.For(t, fmt.Sprint("event ", i), func() bool {
			_, has := done.Load(fmt.Sprint(i))
			return has
		})
	}
}
