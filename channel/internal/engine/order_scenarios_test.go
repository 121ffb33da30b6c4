package engine_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/faultbackend"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
)

// ordered is a world with one ordered step. While refuse is set, the step fails events whose key starts with "bad".
type ordered struct {
	*World
	table  []*channel.Channel
	refuse bool
	last   map[string]int // number of the last accepted event, by key
	done   int
	// killed allows duplicates, because killed processes may not have acked their finished events.
	killed bool
}

func newOrdered(t *testing.T, edit ...func(*channel.Config)) *ordered {
	o := &ordered{World: NewWorld(t, edit...), refuse: true, last: map[string]int{}}
	o.Step("http://s0", func(q *egress.Request) egress.Result {
		key, n := q.Event.Get("partitionkey"), 0
		o.Mu.Lock()
		defer o.Mu.Unlock()
		if o.refuse && strings.HasPrefix(key, "bad") {
			return Status(503, "")(q)
		}
		if _, err := fmt.Sscan(q.Event.ID, &n); err != nil {
			t.Error(err)
		}
		if n <= o.last[key] {
			if !o.killed {
				t.Errorf("event %d of key %s came after %d", n, key, o.last[key])
			}
			// Do not count an out-of-order event. Unless it is a duplicate, the total will then be too low, which fails the test.
			return Accept(q)
		}
		o.last[key] = n
		o.done++
		return Accept(q)
	})
	o.table = Sequence(1, channel.Never, func(_ int, s *channel.Subscription) {
		s.Policy = egress.Policy{Retry: 1000, Delay: time.Minute, Backoff: egress.Linear}
	})
	o.table[0].Ordered = true
	o.Apply(o.table...)
	time.Sleep(2 * time.Second)
	o.Publish("c0", Keyed("1", "first")) // warm up: the first event with a key makes the engine load its per-key queues
	time.Sleep(time.Second)
	o.Mu.Lock()
	o.done = 0
	o.Mu.Unlock()
	return o
}

// count returns the number of events that the step has accepted.
func (o *ordered) count() int {
	o.Mu.Lock()
	defer o.Mu.Unlock()
	return o.done
}

func (o *ordered) accept() {
	o.Mu.Lock()
	defer o.Mu.Unlock()
	o.refuse = false
}

// On an ordered channel, waiting events must not block other keys or stay in memory, however many there are. Once the step
// recovers, they arrive in order.
func TestOrder_EventsThatWaitBlockNoOtherKey(t *testing.T) {
	n, keys := 100_000, 1000
	if RaceEnabled || testing.Short() {
		n, keys = 3_000, 100
	}
	synctest.Test(t, func(t *testing.T) {
		o := newOrdered(t, func(c *channel.Config) { c.Window = 16 })
		defer o.Stop()
		before := goroutines()
		for i := range n {
			o.Publish("c0", Keyed(fmt.Sprint(i+1), fmt.Sprint("bad", i%keys)))
			if i%1000 != 999 {
				continue
			}
			began, done := time.Now(), o.count()
			o.Publish("c0", Keyed(fmt.Sprint(i+1), "good"))
			synctest.Wait()
			if o.count() != done+1 || time.Since(began) > 0 {
				t.Fatalf("with %d events waiting, one of another key did not get to the step at once", i)
			}
		}
		if left := o.Lag("c0", "u0"); left != int64(n) {
			t.Errorf("%d events wait, want %d", left, n)
		}
		if used := o.Dispatcher.Budget.Used(); used > 1<<20 {
			t.Errorf("%d bytes of the budget are used", used)
		}
		if more := goroutines() - before; more > 64 {
			t.Errorf("%d goroutines more than before", more)
		}
		o.accept()
		time.Sleep(10 * time.Minute)
		if left, want := o.Lag("c0", "u0"), n+n/1000; o.count() != want || left != 0 {
			t.Errorf("%d events were taken, and %d are left; want %d and 0", o.count(), left, want)
		}
	})
}

// Processes replace one another while events wait. No handover may lose or reorder an event.
func TestOrder_SurvivesRestartsAndKills(t *testing.T) {
	for _, kill := range []bool{false, true} {
		Bubble(t, fmt.Sprint("killed: ", kill), func(t *testing.T) {
			o := newOrdered(t, func(c *channel.Config) { c.Window = 8 })
			o.killed = kill
			n := 0
			for round := range 12 {
				for range 40 {
					n++
					o.Publish("c0", Keyed(fmt.Sprint(n), fmt.Sprint("bad", n%5)))
				}
				time.Sleep(time.Duration(round) * 17 * time.Second)
				former, connection := o.Dispatcher, o.Backend
				o.Backend = o.Store.Connect()
				o.Start(func(c *channel.Config) { c.Window = 8 })
				o.Apply(o.table...) // the old and the new process overlap for a while
				time.Sleep(time.Duration(round%4) * time.Second)
				if kill {
					connection.(*membackend.Backend).Kill()
				}
				if err := former.Close(t.Context()); err != nil {
					t.Error(err)
				}
			}
			o.accept()
			time.Sleep(time.Hour)
			if left := o.Lag("c0", "u0"); o.count() != n || left != 0 {
				t.Errorf("%d events were taken, and %d are left; want %d and 0", o.count(), left, n)
			}
			o.Stop()
		})
	}
}

// While an older release without side logs is running, new events overtake same-key events that wait in a side log. A process
// that starts during that time must deliver events without first reading the side log.
func TestOrder_IgnoresSideLogsBesideAnOlderRelease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newOrdered(t)
		for i := range 20 {
			o.Publish("c0", Keyed(fmt.Sprint(i+1), fmt.Sprint("bad", i%2)))
		}
		time.Sleep(10 * time.Second)
		o.Dispatcher.SetBesideOlderRelease(true)
		o.accept()
		o.Publish("c0", Keyed("21", "bad0"))
		time.Sleep(10 * time.Second)
		if o.count() != 1 {
			t.Errorf("%d events were taken, want the one that came since", o.count())
		}
		o.Stop()
		o.Backend = o.Store.Connect()
		o.Start()
		o.Dispatcher.SetBesideOlderRelease(true)
		o.Apply(o.table...)
		o.Publish("c0", Keyed("22", "bad0"))
		time.Sleep(10 * time.Second)
		if o.count() != 2 {
			t.Errorf("%d events were taken after a restart, want 2", o.count())
		}
		o.Stop()
	})
}

// A rollback moves waiting events to plain logs for an older release, and preserves each key's order.
func TestOrder_SurvivesARollback(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newOrdered(t, func(c *channel.Config) { c.Window = 8 })
		const n = 500
		for i := range n {
			o.Publish("c0", Keyed(fmt.Sprint(i+1), fmt.Sprint("bad", i*i%7)))
			time.Sleep(time.Second) // give the engine time to scan the side log and requeue its records between events
		}
		o.Dispatcher.SetBesideOlderRelease(true)
		time.Sleep(time.Second)
		sub := *o.table[0].Subscriptions[0]
		sub.UID, sub.Name = "plain", "plain"
		plain := &channel.Channel{Namespace: "ns", Name: "plain", Ordered: true, Subscriptions: []*channel.Subscription{&sub}}
		o.Apply(append(o.table, plain)...)
		other, err := channel.New(channel.Config{Backend: o.Store.Connect(), Sender: o, Key: o.Dispatcher.Key})
		if err != nil {
			t.Fatal(err)
		}
		to := func(context.Context, string, string, bool) (*channel.Channel, error) { return plain, nil }
		if waited, _, err := other.RollBack(t.Context(), channel.Rollback{Log: to}); waited != n || err != nil {
			t.Errorf("%d waited, %v; want %d", waited, err, n)
		}
		if err := other.Close(t.Context()); err != nil {
			t.Error(err)
		}
		o.accept()
		time.Sleep(time.Hour)
		if o.count() != n || o.Lag("plain", "plain") != 0 {
			t.Errorf("%d events were taken, want %d", o.count(), n)
		}
		o.Stop()
	})
}

// breakable is a connection on which a test can break the subscriptions to channel logs, but not those to side logs.
type breakable struct {
	*membackend.Backend
	end atomic.Pointer[context.CancelFunc] // breaks the latest subscription
}

type breakableSubscription struct {
	backend.Leader
	life context.Context // cancelled to break the subscription
}

func (b *breakable) Subscribe(ctx context.Context, log, group string, o backend.Options) (backend.Subscription, error) {
	s, err := b.Backend.Subscribe(ctx, log, group, o)
	if err != nil || strings.Contains(log, "//") {
		return s, err
	}
	life, end := context.WithCancel(context.Background())
	b.end.Store(&end)
	return &breakableSubscription{s.(backend.Leader), life}, nil
}

func (s *breakableSubscription) Receive(ctx context.Context) (*backend.Delivery, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(s.life, cancel)()
	d, err := s.Leader.Receive(ctx)
	if s.life.Err() != nil {
		return nil, backend.ErrUnavailable
	}
	return d, err
}

// Leadership of the log passes back and forth between two running processes. Waiting events must keep their order, and must not
// block other keys.
func TestOrder_SurvivesHandoversBetweenRunningProcesses(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newOrdered(t)
		o.Stop()
		came, last := map[string]bool{}, map[string]int{}
		o.Step("http://s0", func(q *egress.Request) egress.Result {
			key, n := q.Event.Get("partitionkey"), 0
			_, _ = fmt.Sscan(q.Event.ID, &n)
			o.Mu.Lock()
			defer o.Mu.Unlock()
			if o.refuse && strings.HasPrefix(key, "bad") {
				o.Mu.Unlock()
				time.Sleep(2 * time.Second)
				o.Mu.Lock()
				return Status(503, "")(q)
			}
			if !came[q.Event.ID] && n < last[key] {
				t.Errorf("event %d of key %s came after %d", n, key, last[key])
			}
			came[q.Event.ID], last[key] = true, max(n, last[key])
			return Accept(q)
		})
		var processes []*channel.Dispatcher
		var connections []*breakable
		for range 2 {
			b := &breakable{Backend: o.Store.Connect()}
			o.Backend = b
			o.Start(func(c *channel.Config) { c.Window = 8 })
			o.Apply(o.table...)
			processes, connections = append(processes, o.Dispatcher), append(connections, b)
			time.Sleep(time.Second)
		}
		n := 0
		for round := range 10 {
			for range 20 {
				n++
				o.Publish("c0", Keyed(fmt.Sprint(n), fmt.Sprint("bad", n%5)))
			}
			time.Sleep(time.Duration(61+round/2) * time.Second)
			(*connections[round%2].end.Load())()
			n++
			o.Publish("c0", Keyed(fmt.Sprint(n), "good"))
			time.Sleep(20 * time.Second)
			o.Mu.Lock()
			if !came[fmt.Sprint(n)] {
				t.Errorf("round %d: an event of another key does not come", round)
			}
			o.Mu.Unlock()
		}
		o.accept()
		time.Sleep(2 * time.Hour)
		o.Mu.Lock()
		all := len(came)
		o.Mu.Unlock()
		if left := o.Lag("c0", "u0"); all != n || left != 0 {
			t.Errorf("%d events came, and %d are left; want %d and 0", all, left, n)
		}
		for _, d := range processes {
			if err := d.Close(t.Context()); err != nil {
				t.Error(err)
			}
		}
	})
}

// An attempt fails just as its process loses leadership, so the event waits in memory and later events fill the window. The
// process must still hand the side log over to the next leader.
func TestOrder_AFullWindowDoesNotKeepTheWaitingEventsFromTheNextProcess(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newOrdered(t)
		o.Stop()
		first := &breakable{Backend: o.Store.Connect()}
		for _, b := range []backend.Backend{first, o.Store.Connect()} {
			o.Backend = b
			o.Start(func(c *channel.Config) { c.Window = 8 })
			defer func(d *channel.Dispatcher) {
				if err := d.Close(t.Context()); err != nil {
					t.Error(err)
				}
			}(o.Dispatcher)
			o.Apply(o.table...)
			time.Sleep(time.Second)
		}
		var attempts atomic.Int64
		var came atomic.Bool
		lost := make(chan struct{})
		o.Step("http://s0", func(q *egress.Request) egress.Result {
			if q.Event.ID == "other" {
				came.Store(true)
				return Accept(q)
			}
			if attempts.Add(1) == 3 {
				time.Sleep(time.Second) // let events pile up until the in-flight window is full
				(*first.end.Load())()
				time.Sleep(time.Millisecond)
				close(lost)
			}
			return Status(503, "")(q)
		})
		for n := range 20 {
			o.Publish("c0", Keyed(fmt.Sprint(n), "bad"))
		}
		<-lost
		o.Publish("c0", Keyed("other", "good"))
		time.Sleep(20 * time.Second)
		if !came.Load() {
			t.Error("an event of another key does not come")
		}
	})
}

func TestOrder_AnEventThatHasWaitedBehindItsKeyMayStillAnswerToItsBroker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewWorld(t)
		defer w.Stop()
		c := Broker(t, channel.Always, [2]string{"first", "t"}, [2]string{"second", "next"})
		c[1].Ordered = true
		w.Step("http://first", Status(500, "not yet"))
		w.Step("http://second", Accept)
		w.Apply(c...)
		w.Publish("b", Keyed("1", "k"))
		time.Sleep(time.Second)
		w.Publish("b", Keyed("2", "k"))
		synctest.Wait()
		w.Step("http://first", Answering("next"))
		time.Sleep(time.Minute)
		w.WantLetters()
		if n := len(w.Called("http://second")); n != 2 {
			t.Errorf("%d of 2 answers have gone on", n)
		}
	})
}

func TestOrder_EventsOfOneKeyStartInLogOrderAndOthersPassThem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewWorld(t)
		defer w.Stop()
		w.Step("http://s0", func(r *egress.Request) egress.Result {
			if r.Event.Get("partitionkey") == "slow" {
				time.Sleep(time.Second)
			}
			return egress.Result{Status: 202}
		})
		seq := Sequence(1, channel.Never, nil)
		seq[0].Ordered = true
		w.Apply(seq...)
		for i := range 5 {
			for _, key := range []string{"slow", "quick"} {
				w.Publish("c0", NewEvent(fmt.Sprintf("%s%d", key, i)).With(event.Attribute{Name: "partitionkey", Value: key}))
			}
		}
		time.Sleep(time.Minute)
		got := map[string]string{}
		last := map[string]time.Time{}
		for _, c := range w.Called("http://s0") {
			key := c.Event.Get("partitionkey")
			got[key] += strings.TrimPrefix(c.Event.ID, key)
			if key == "slow" && c.At.Before(last[key].Add(time.Second)) {
				t.Errorf("event %s of the slow key began before the one before it had ended", c.Event.ID)
			}
			last[key] = c.At
		}
		if got["slow"] != "01234" || got["quick"] != "01234" {
			t.Errorf("orders %v", got)
		}
		if !last["quick"].Before(last["slow"].Add(-3 * time.Second)) {
			t.Error("the quick key waited for the slow one")
		}
	})
}

// wantInOrder checks that a step got each key's events in the order of their numbers, and returns how many events it got.
func wantInOrder(w *World, step string, skip int) (n int) {
	w.T.Helper()
	last := map[string]string{}
	for _, c := range w.Called("http://" + step)[skip:] {
		key, id := c.Event.Get("partitionkey"), c.Event.ID
		if id < last[key] {
			w.T.Errorf("%s got event %s of key %s after %s", step, id, key, last[key])
		} else if id > last[key] {
			last[key], n = id, n+1
		}
	}
	return n
}

// orderedEdits returns a function that applies a version of an ordered Sequence, given as its steps' letters.
func orderedEdits(w EditWorld, chained bool) func(letters string) {
	var table []*channel.Channel
	return func(letters string) {
		next := Steps(letters, egress.Policy{Retry: 100, Delay: 5 * time.Second, Backoff: egress.Linear})
		next[len(next)-1].Subscriptions[0].Reply = ToURL("end")
		for _, c := range next {
			if c.Ordered = true; chained {
				c.ShortCircuit = channel.Always
			}
		}
		for _, c := range table[min(len(next), len(table)):] {
			lost := *c
			lost.Draining, next = true, append(next, &lost)
		}
		table = next
		w.Apply(table...)
	}
}

// The edit comes while steps take seconds, so older events of a key are at later steps, and have to move first.
func TestOrder_AnEditDiscardsNoAnswer(t *testing.T) {
	edits := []string{"ad", "a", "d", "ab", "abd", "cd", "ae", "de", "dc"}
	Simulate(t, uint64(12*len(edits)), func(t *testing.T, seed uint64) {
		w, r := NewEditWorld(t, 500), rand.New(rand.NewPCG(seed, 0))
		defer w.Stop()
		for _, letter := range "abcde" {
			w.Step("http://"+string(letter), After(time.Duration(r.IntN(4000))*time.Millisecond, Reply(func(in *event.Event) *event.Event {
				out := *in
				out.Type += string(letter)
				return &out
			})))
		}
		apply, n := orderedEdits(w, r.IntN(2) == 0), 1+r.IntN(12)
		apply("abcde")
		for i := range n {
			w.Publish("c0", Keyed(fmt.Sprintf("%03d", i), fmt.Sprint(r.IntN(2))))
			time.Sleep(time.Duration(r.IntN(3000)) * time.Millisecond)
		}
		apply(edits[int(seed)%len(edits)])
		time.Sleep(10 * time.Minute)
		if got := wantInOrder(w.World, "end", 0); got != n {
			t.Errorf("%d of %d events have ended in order", got, n)
		}
		called := make(map[string]string)
		for _, c := range w.Calls {
			if step := strings.TrimPrefix(c.URL, "http://"); step != "end" {
				called[c.Event.ID] += step
			} else if got := c.Event.Type[1:]; got != called[c.Event.ID] {
				t.Errorf("event %s has ended with the answers of %q, after calls of %q", c.Event.ID, got, called[c.Event.ID])
			}
		}
	})
}

func TestOrder_SurvivesEdits(t *testing.T) {
	edits := []string{"xabc", "axbc", "abxc", "bc", "ac", "ab", "c", "axc", "acb", "cab", "bac", "cba", "xabc abc", "xabc yxabc", "bc c", "bc abc"}
	Simulate(t, uint64(3*len(edits)), func(t *testing.T, seed uint64) {
		w, r, n := NewEditWorld(t, 500), rand.New(rand.NewPCG(seed, 0)), 0
		defer func() { w.Stop() }()
		apply := orderedEdits(w, seed%3 == 0)
		post := func() {
			for range 6 {
				n++
				w.Publish("c0", Keyed(fmt.Sprintf("%03d", n), fmt.Sprint(r.IntN(2))))
			}
			time.Sleep(3 * time.Second)
		}
		w.Heal("b")
		apply("abc")
		for _, step := range []string{"http://c", "http://b", "http://a"} { // events queue at each step, which fails or is slow
			if w.Step(step, Status(500, "")); r.IntN(2) == 0 {
				w.Step(step, After(4*time.Second, PassOn(0)))
			}
			post()
		}
		for letters := range strings.FieldsSeq(edits[int(seed)%len(edits)]) {
			if r.IntN(3) == 0 {
				w.Stop()
				w.Backend = w.Store.Connect()
				w.Start()
			}
			apply(letters)
			post()
			time.Sleep(time.Minute)
		}
		for _, i := range r.Perm(3) {
			w.Heal("abc"[i : i+1])
			post()
		}
		time.Sleep(10 * time.Minute)
		for _, step := range "abcxy" {
			wantInOrder(w.World, string(step), 0)
		}
		if got := wantInOrder(w.World, "end", 0); got != n {
			t.Errorf("%d of %d events have ended in order", got, n)
		}
	})
}

func TestOrder_SurvivesARedriveByAnotherProcess(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newOrdered(t)
		defer o.Dispatcher.Close(t.Context())
		o.Start(func(c *channel.Config) { c.Backend = o.Store.Connect() })
		defer o.Stop()
		o.Apply(o.table...)
		for round := range 3 { // the second time, the leader has seen its side log empty; the third time, it dies
			o.Step("http://s0", Status(400, ""))
			for i := range 20 {
				o.Publish("c0", Keyed(fmt.Sprintf("%02d", i), "k"))
			}
			time.Sleep(time.Second)
			before := len(o.Called("http://s0"))
			o.Step("http://s0", Status(503, ""))
			o.Publish("c0", Keyed("00", fmt.Sprint("other", round))) // makes the leader look just before the redrive
			synctest.Wait()
			o.RedriveAll()
			o.Publish("c0", Keyed("20", "k"))
			if synctest.Wait(); round == 2 {
				o.Backend.(*membackend.Backend).Kill()
			}
			time.Sleep(30 * time.Second)
			o.Step("http://s0", Accept)
			time.Sleep(100 * time.Second)
			if n := wantInOrder(o.World, "s0", before); n != 22 {
				t.Errorf("%d events came in order, want 22", n)
			}
		}
	})
}

func TestOrder_NoRepeatFollowsANewerEventIfTheSideLogLosesAcks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newOrdered(t, func(c *channel.Config) {
			c.Backend = faultbackend.New(c.Backend, func(c faultbackend.Call) (f faultbackend.Fault) {
				if c.Op == faultbackend.Ack && strings.HasSuffix(c.Log, backend.OrderedSuffix) {
					f.Do = faultbackend.Drop
				}
				return f
			})
		})
		o.Publish("c0", Keyed("1", "bad"))
		time.Sleep(time.Second)
		o.Step("http://s0", Accept)
		for before := len(o.Called("http://s0")); len(o.Called("http://s0")) == before; {
			time.Sleep(time.Second)
		}
		o.Publish("c0", Keyed("2", "bad"))
		time.Sleep(time.Second)
		o.Stop()
		o.Start()
		defer o.Stop()
		o.Apply(o.table...)
		time.Sleep(time.Minute)
		if n := wantInOrder(o.World, "s0", 1); n != 2 {
			t.Errorf("%d events came in order, want 2", n)
		}
	})
}

func TestOrder_AKeyWithASteadySenderCatchesUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := newOrdered(t, func(c *channel.Config) { c.Window = 16 })
		defer o.Stop()
		o.Step("http://s0", After(300*time.Millisecond, o.Steps["http://s0"]))
		time.AfterFunc(10*time.Second, o.accept)
		for i := range 1000 {
			o.Publish("c0", Keyed(fmt.Sprint(i+1), "bad"))
			time.Sleep(500 * time.Millisecond)
		}
		if n := o.count(); n != 1000 {
			t.Errorf("the step has taken %d of 1000 events", n)
		}
	})
}

// Each rewrite of the side log takes minutes here, so new events arrive during it.
func TestOrder_ABusyKeyCatchesUpOnASlowBackend(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const events = 4000
		o := newOrdered(t, func(c *channel.Config) {
			c.Window = 16
			c.Backend = faultbackend.New(c.Backend, func(c faultbackend.Call) (f faultbackend.Fault) {
				if c.Op == faultbackend.Publish && strings.HasSuffix(c.Log, backend.OrderedSuffix) {
					f.Delay = 200 * time.Millisecond
				}
				return f
			})
		})
		defer o.Stop()
		o.Step("http://s0", After(20*time.Millisecond, o.Steps["http://s0"]))
		time.AfterFunc(200*time.Second, o.accept)
		for i := range events {
			o.Publish("c0", Keyed(fmt.Sprint(i+1), "bad"))
			time.Sleep(300 * time.Millisecond)
		}
		if n := o.count(); n != events {
			t.Errorf("the step has taken %d of %d events", n, events)
		}
	})
}
