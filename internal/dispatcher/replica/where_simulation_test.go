package replica

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/faultbackend"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/filter"
	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/dispatcher/telemetry"
)

// This test queries the location of events in a Sequence, Parallel or Broker at random moments. Meanwhile steps fail, hang,
// return garbage, answer late and change event IDs, and operators pause steps, redrive and drop dead letters, edit the flow and
// restart the process.
//
// At the end, each reported location is checked against the step calls before and after the query, and against the dead letters
// stored at that time. It must be either correct or "not known".
//
// SIDESTEP_SEED=N runs only seed N, and SIDESTEP_SEEDS=N runs the first N seeds.
func TestWhereAnEventIsIsTrueInAnySimulatedHistory(t *testing.T) {
	first, end := 0, 24
	// These seeds always run, because each hits a rare case: a reply ends its flow after steps were swapped; a Trigger's event
	// waits in memory; a reply with a new ID skips a step; a restart splits an event's timeline.
	seeds := []int{81, 1034, 1041, 1202}
	if n, err := strconv.Atoi(os.Getenv("SIDESTEP_SEEDS")); err == nil {
		end = n
	}
	if seed, err := strconv.Atoi(os.Getenv("SIDESTEP_SEED")); err == nil {
		first, end, seeds = seed, seed+1, nil
	}
	said := make(map[string]int)
	for seed := first; seed < end; seed++ {
		seeds = append(seeds, seed)
	}
	for _, seed := range seeds {
		if t.Failed() {
			break
		}
		synctest.Test(t, func(t *testing.T) {
			h := newHistory(t, seed)
			h.run()
			for i := range h.answers {
				for _, n := range h.answers[i].now {
					said[n.State]++
					said[adminapi.LeftOut] += len(n.LeftOut)
				}
				if wrong := h.judge(&h.answers[i]); wrong != "" {
					t.Fatalf("seed %d: %s\n%s", seed, wrong, h.report(&h.answers[i]))
				}
			}
		})
	}
	t.Log(said)
	for _, state := range []string{adminapi.Waiting, adminapi.AtStep, adminapi.Dead, adminapi.Gone, adminapi.Done, adminapi.NotKnown, adminapi.LeftOut} {
		if said[state] == 0 && end-first >= 100 && !t.Failed() {
			t.Errorf("no event was ever %s: that was not simulated", state)
		}
	}
}

// simulation holds one flow, the actions applied to it, and the locations reported for its events.
type simulation struct {
	t     *testing.T
	r     *rand.Rand
	store *membackend.Store
	conns pipes
	*operator

	kind    string
	mode    channel.ShortCircuit
	steps   []string // step names, which are also their host names
	longest []string // step names by position, including the positions that the flow no longer has
	removed []string
	paused  map[int]bool
	// Each of these flags enables one kind of disruption. If all are false, the location of every event must be known.
	edits, restarts, forgets bool

	events  []string
	dropped map[string]bool
	edited  time.Time // time of the last edit
	answers []answer
	did     []string

	mu      sync.Mutex
	healthy bool
	calls   map[string][]*call // keyed by the event's original ID
}

// call is a request that a step received. Its end is zero while it is in flight.
type call struct {
	step       string
	begin, end time.Time
	did        string
}

// answer is the reported location of an event, together with the store's state at that moment.
type answer struct {
	id      string
	at      time.Time
	now     []adminapi.Now
	letters []string // the steps at which the event was a dead letter
	dropped bool     // one of the event's dead letters had been dropped
}

func newHistory(t *testing.T, seed int) *simulation {
	h := &simulation{
		t: t, r: rand.New(rand.NewPCG(uint64(seed), 1)), store: membackend.NewStore(membackend.Options{}),
		conns: pipes{make(chan net.Conn), make(chan struct{})}, kind: []string{"Sequence", "Parallel", "Broker"}[seed%3],
		edits: seed%4 == 1, restarts: seed%4 == 2, forgets: seed%16 == 3, steps: []string{"a", "b", "c", "d"},
		paused: map[int]bool{}, dropped: map[string]bool{}, calls: map[string][]*call{},
	}
	h.mode = []channel.ShortCircuit{channel.Always, channel.Never}[h.r.IntN(2)]
	return h
}

func (h *simulation) run() {
	server := &http.Server{Handler: h}
	go func() { _ = server.Serve(h.conns) }()
	defer server.Close()
	h.start()
	defer h.stop()
	for range 40 {
		h.something()
		time.Sleep(time.Duration(h.r.Int64N(int64([]time.Duration{time.Second / 10, 2 * time.Second, 20 * time.Second}[h.r.IntN(3)]))))
		h.ask()
	}
	h.mu.Lock()
	h.healthy = true
	h.mu.Unlock()
	clear(h.paused)
	h.apply()
	time.Sleep(10 * time.Minute)
	h.ask()
}

func (h *simulation) must(err error) {
	h.t.Helper()
	if err != nil {
		h.t.Fatal(err)
	}
}

// start starts a replica with an empty in-memory history.
func (h *simulation) start() {
	r := &Replica{
		Config:  Config{Logger: slog.New(slog.DiscardHandler), Registry: prometheus.NewRegistry()},
		history: telemetry.NewHistory(telemetry.HistoryLimits{}),
	}
	// Delay each publish by 1 ms of simulated time, so that an event's deliveries get distinct start times to be sorted by.
	slow := faultbackend.New(h.store.Connect(), faultbackend.Random(1, faultbackend.Chance{
		Op: faultbackend.Publish, Probability: 1, Fault: faultbackend.Fault{Delay: time.Millisecond},
	}))
	h.must(r.Open(Engine{
		Backend: slow, Key: []byte("0123456789abcdef0123456789abcdef"), Egress: egress.Config{Dial: h.conns.dial},
		Settings: Settings{History: telemetry.HistoryLimits{MaxBytes: telemetry.MinHistoryBytes}},
	}))
	h.operator = &operator{Replica: r, life: new(Life)}
	h.apply()
}

func (h *simulation) stop() {
	_ = h.Replica.Close() // ignore the error that Close returns when it aborts calls in flight
	h.must(h.engine.Backend.Close(context.Background()))
}

func (h *simulation) apply() {
	table := map[string]func() []*channel.Channel{"Sequence": h.sequence, "Parallel": h.parallel, "Broker": h.broker}[h.kind]
	if len(h.longest) > len(h.steps) {
		h.longest = append(slices.Clone(h.steps), h.longest[len(h.steps):]...)
	} else {
		h.longest = slices.Clone(h.steps)
	}
	channels := table()
	for _, c := range channels {
		c.Namespace, c.ShortCircuit = "n", h.mode
		_, err := h.engine.Backend.EnsureLog(h.t.Context(), c.Log())
		h.must(err)
		for _, s := range c.Subscriptions {
			s.Namespace, s.UID = "n", s.Name
			h.must(h.engine.Backend.EnsureGroup(h.t.Context(), c.Log().Name, backend.Group{Name: s.UID}))
		}
	}
	_, err := h.Dispatcher.Apply(&channel.Table{Channels: channels})
	h.must(err)
}

// step returns the channel for position n. The channel drains if the flow no longer has that position.
func (h *simulation) step(name string, n int) *channel.Channel {
	return &channel.Channel{Name: name, Draining: n >= len(h.steps), Subscriptions: []*channel.Subscription{{
		Name: name, Step: h.longest[n], Subscriber: &egress.Target{URL: "http://" + h.longest[n]}, Paused: h.paused[n] && n < len(h.steps),
		Policy: egress.Policy{Retry: 2, Delay: []time.Duration{time.Second / 4, 15 * time.Second}[n%2], Timeout: 5 * time.Second},
	}}}
}

func (h *simulation) sequence() (all []*channel.Channel) {
	for n := range h.longest {
		c := h.step(fmt.Sprint("f-kn-sequence-", n), n)
		s := c.Subscriptions[0]
		if s.Part = (channel.Part{Flow: "f", Number: n}); n+1 < len(h.steps) {
			s.Reply = &channel.Destination{Channel: fmt.Sprint("n/f-kn-sequence-", n+1)}
		}
		all = append(all, c)
	}
	return all
}

func (h *simulation) parallel() []*channel.Channel {
	all := []*channel.Channel{{Name: "f-kn-parallel"}}
	for n := range h.longest {
		c := h.step(fmt.Sprint("f-kn-parallel-", n), n)
		c.Subscriptions[0].Part = channel.Part{Flow: "f", Number: n, Parallel: true}
		all[0].Subscriptions = append(all[0].Subscriptions, &channel.Subscription{
			Name: fmt.Sprint("f-kn-parallel-filter-", n), Reply: &channel.Destination{Channel: "n/" + c.Name},
			Part: channel.Part{Flow: "f", Number: n, Parallel: true, Filter: true},
		})
		all = append(all, c)
	}
	return all
}

// broker returns a Broker with four Triggers. Two match the posted events, the third matches the first Trigger's replies, and the
// fourth matches the third's replies.
func (h *simulation) broker() []*channel.Channel {
	all := []*channel.Channel{{Name: "f-kn-broker", Broker: true, Subscriptions: []*channel.Subscription{{Name: "f-kn-broker"}}}}
	for n, wants := range []string{"posted", "posted", "of-a", "of-c"} {
		f, err := filter.New(filter.Spec{Attributes: map[string]string{"type": wants}})
		h.must(err)
		c := h.step(h.steps[n]+"-kn-trigger", n)
		c.Trigger, c.Subscriptions[0].Reply = &channel.Trigger{Broker: "n/f-kn-broker", Filter: f}, &channel.Destination{Channel: "n/f-kn-broker"}
		all = append(all, c)
	}
	return all
}

func (h *simulation) note(format string, args ...any) {
	h.did = append(h.did, clock(time.Now())+" "+fmt.Sprintf(format, args...))
}

func clock(t time.Time) string { return t.Format("04:05.000") }

// something performs one random action of a sender or an operator.
func (h *simulation) something() {
	switch op := h.r.IntN(20); {
	case op < 2:
		n := h.r.IntN(len(h.steps))
		h.paused[n] = !h.paused[n]
		h.note("paused: %v", h.paused)
		h.apply()
	case op == 2:
		h.note("redrive")
		h.must(h.Redrive(h.t.Context(), adminapi.Choice{SkipRemoved: true}, 0, func(adminapi.Progress) {}))
	case op == 3:
		h.note("drop")
		h.must(h.Dispatcher.DropLetters(h.t.Context(), channel.LetterChoice{Fits: func(l *channel.Letter) bool {
			h.dropped[posted(l.ID)] = true
			return true
		}}, func(channel.LetterProgress) {}))
	case op < 6 && h.edits && h.kind != "Broker":
		h.edit()
	case op < 6 && h.restarts:
		h.note("restart")
		h.stop()
		h.start()
	case op < 6 && h.forgets:
		h.note("many other events")
		for i := range 3000 + h.r.IntN(6000) {
			h.history.Accepted(&channel.Channel{Namespace: "other", Name: "c"}, &event.Event{ID: fmt.Sprint("other-", len(h.did), i)}, time.Now())
		}
	case op < 13:
		h.post()
	}
}

func (h *simulation) edit() {
	at, fresh := h.r.IntN(len(h.steps)), fmt.Sprint("x", len(h.did))
	switch op := h.r.IntN(4); {
	case op == 0 && len(h.steps) > 2:
		h.removed = append(h.removed, h.steps[at])
		h.steps = slices.Delete(h.steps, at, at+1)
	case op == 3:
		other := h.r.IntN(len(h.steps))
		h.steps[at], h.steps[other] = h.steps[other], h.steps[at]
	case op == 1:
		h.steps[at] = fresh
	default:
		h.steps = slices.Insert(h.steps, at, fresh)
	}
	h.edited = time.Now()
	h.note("edit to %v", h.steps)
	h.apply()
}

// post publishes a new event, as the ingress would.
func (h *simulation) post() {
	e := &event.Event{SpecVersion: "1.0", ID: fmt.Sprint("e", len(h.events)), Source: "/test", Type: "posted"}
	switch h.r.IntN(8) {
	case 0:
		e = e.With(event.Attribute{Name: "deliverat", Value: time.Now().Add(time.Minute).Format(time.RFC3339Nano)})
	case 1:
		e.Type = "unwanted"
	}
	v, start := h.Dispatcher.Hold(), time.Now()
	defer v.Release()
	c := v.ByName("n", map[string]string{"Sequence": "f-kn-sequence-0", "Parallel": "f-kn-parallel", "Broker": "f-kn-broker"}[h.kind])
	h.must(h.Dispatcher.Publish(h.t.Context(), c, e))
	h.history.Accepted(c, e, start)
	h.events = append(h.events, e.ID)
	h.note("post %s", e.ID)
}

// posted returns an event's original ID, without the suffixes that steps have appended.
func posted(id string) string {
	id, _, _ = strings.Cut(id, ".")
	return id
}

// ServeHTTP implements all steps.
func (h *simulation) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	_, _ = io.Copy(io.Discard, r.Body)
	id, source := r.Header.Get("Ce-Id"), r.Header.Get("Ce-Source")
	c := &call{step: r.Host, begin: time.Now()}
	h.mu.Lock()
	// Seed the step's behaviour from the event and the time, so that it does not depend on the order of concurrent calls.
	dice := rand.New(rand.NewPCG(uint64(c.begin.UnixNano()), uint64(len(id))<<16|uint64(id[len(id)-1])<<8|uint64(c.step[0])))
	c.did = []string{"fails", "fails", "fails", "refuses", "hangs", "nonsense", "late", "ends", "renames", "renames", "", "", "", "", ""}[dice.IntN(15)]
	if h.healthy {
		c.did = ""
	}
	h.calls[posted(id)] = append(h.calls[posted(id)], c)
	h.mu.Unlock()
	select {
	case <-time.After(cmp.Or(map[string]time.Duration{"hangs": time.Hour, "late": 4 * time.Second}[c.did], time.Duration(1+dice.Int64N(int64(time.Second/5))))):
	case <-r.Context().Done():
	}
	h.mu.Lock()
	c.end = time.Now()
	h.mu.Unlock()
	switch c.did {
	case "fails":
		w.WriteHeader(http.StatusInternalServerError)
	case "refuses":
		w.WriteHeader(http.StatusBadRequest)
	case "nonsense":
		w.Header().Set("Ce-Id", id)
	case "ends":
		w.WriteHeader(http.StatusAccepted)
	case "renames":
		id, source = id+"."+c.step, "/"+c.step
		fallthrough
	default:
		for name, value := range map[string]string{"Specversion": "1.0", "Id": id, "Source": source, "Type": "of-" + c.step} {
			w.Header().Set("Ce-"+name, value)
		}
	}
}

// ask queries the location of some events, as "sidestep why" does.
func (h *simulation) ask() {
	synctest.Wait()
	letters, err := h.DeadLetters(h.t.Context(), adminapi.Choice{Limit: adminapi.MaxListed}, false)
	h.must(err)
	for i, id := range h.events {
		if !h.healthy && i < len(h.events)-3 && h.r.IntN(4) > 0 {
			continue
		}
		a := answer{id: id, at: time.Now(), dropped: h.dropped[id]}
		for _, l := range letters {
			if posted(l.ID) == id {
				a.letters = append(a.letters, l.Step)
			}
		}
		seen := historian{h.operator}.Events(adminapi.Choice{ID: id})
		a.now = seen.Stored
		for _, e := range seen.Events {
			a.now = append(a.now, e.Now...)
		}
		h.answers = append(h.answers, a)
	}
	time.Sleep(time.Microsecond) // give the next action a later timestamp than these answers
}

// judge describes what is wrong with a reported location, or returns "" if it is correct.
func (h *simulation) judge(a *answer) string {
	var has, next []*call // calls in flight at the time of the query, and later calls
	for _, c := range h.calls[a.id] {
		switch {
		case c.begin.After(a.at):
			next = append(next, c)
		case c.end.After(a.at):
			has = append(has, c)
		}
	}
	at := func(calls []*call, step string) int {
		return slices.IndexFunc(calls, func(c *call) bool { return c.step == step })
	}
	says := func(state, step string) bool {
		return slices.ContainsFunc(a.now, func(n adminapi.Now) bool { return n.State == state && (step == "" || n.Step == step) })
	}
	exact := !h.edits && !h.restarts && !h.forgets
	for _, n := range a.now {
		switch {
		case slices.ContainsFunc(n.LeftOut, func(step string) bool { return !h.wasRemoved(step) }):
			return fmt.Sprint("it cannot have left out ", n.LeftOut)
		case n.State == adminapi.NotKnown && exact:
			return "nothing was forgotten, and yet it is not known"
		case n.State == adminapi.NotKnown && len(has)+len(next)+len(a.letters) > 0:
			return "it is not over, and yet it is not known"
		case n.State == adminapi.AtStep && strings.HasPrefix(n.Text, "at ") && at(has, strings.Fields(n.Text)[1]) < 0:
			return "the step does not have it: " + n.Text
		case n.State == adminapi.Dead && !slices.Contains(a.letters, n.Step):
			return "it is no dead letter at " + n.Step
		case n.State == adminapi.Dead && at(h.calls[a.id], n.Step) < 0 && n.Because != "step removed":
			return "it did not fail at " + n.Step
		case n.State == adminapi.Gone && !a.dropped:
			return "it was not dropped"
		case n.State != adminapi.Waiting:
		case n.Paused && at(next, n.Step) < 0 && at(h.calls[a.id], n.Step) >= 0 && h.diesLater(a): // accept: the event's last attempt ended while the step was paused
		case len(next) == 0 && !h.leavesOutLater(a):
			return "it waits for nothing"
		case h.edited.After(a.at), len(next) == 0: // accept: the next step could not be known at the time of the query
		case n.Step == "", n.Step == adminapi.RemovedStep, strings.HasPrefix(n.Step, "straight to"):
		case at(next, n.Step) < 0:
			return "it never comes to " + n.Step
		// The call must not come before the reported time. Skip this check with restarts, which cut short retry delays.
		case n.Next != nil && next[at(next, n.Step)].begin.Before(n.Next.Add(-time.Millisecond)) && !h.restarts:
			return "it comes before its time"
		}
	}
	if len(a.now) == 0 {
		if !h.restarts && !h.forgets || len(has)+len(next)+len(a.letters) > 0 {
			return "nothing is said of it"
		}
		return ""
	}
	for _, c := range has {
		if !says(adminapi.AtStep, "") && exact || exact && !says(adminapi.AtStep, c.step) {
			return c.step + " has it"
		}
	}
	for _, step := range a.letters {
		if exact && !says(adminapi.Dead, step) {
			return "it is a dead letter at " + step
		}
	}
	open := says(adminapi.Waiting, "") || says(adminapi.AtStep, "") || says(adminapi.Dead, "") || says(adminapi.NotKnown, "")
	if !open && len(has)+len(next)+len(a.letters) > 0 {
		return "it is not over"
	}
	return ""
}

// wasRemoved reports whether step may have been removed from the flow: some step was removed, and step is no longer listed.
func (h *simulation) wasRemoved(step string) bool {
	return len(h.removed) > 0 && !slices.Contains(h.steps, step)
}

// leavesOutLater reports whether the event skipped a removed step after the given query. In a simulation that edits the flow, it
// also returns true if the event later became a dead letter.
func (h *simulation) leavesOutLater(a *answer) bool {
	return h.edits && h.diesLater(a) || slices.ContainsFunc(h.answers, func(b answer) bool {
		return b.id == a.id && b.at.After(a.at) && slices.ContainsFunc(b.now, func(n adminapi.Now) bool { return len(n.LeftOut) > 0 })
	})
}

// diesLater reports whether the event became a dead letter after the given query.
func (h *simulation) diesLater(a *answer) bool {
	return h.dropped[a.id] || slices.ContainsFunc(h.answers, func(b answer) bool { return b.id == a.id && b.at.After(a.at) && len(b.letters) > 0 })
}

func (h *simulation) report(a *answer) string {
	var b strings.Builder
	fmt.Fprintf(&b, "at %s of %s in a %s, with dead letters at %v:\n", clock(a.at), a.id, h.kind, a.letters)
	for _, n := range a.now {
		fmt.Fprintf(&b, "  %s since %s (%s): %s; %s\n", n.State, clock(n.Since), n.Step, n.Text, n.Because)
	}
	for _, c := range h.calls[a.id] {
		fmt.Fprintf(&b, "%s to %s at %s %s\n", clock(c.begin), clock(c.end), c.step, c.did)
	}
	return b.String() + strings.Join(h.did, "\n")
}

// pipes is a listener for in-memory connections. Real sockets would keep synctest's clock from advancing.
type pipes struct {
	conns  chan net.Conn
	closed chan struct{}
}

func (p pipes) dial(ctx context.Context, _, _ string) (net.Conn, error) {
	ours, theirs := net.Pipe()
	select {
	case p.conns <- theirs:
		return ours, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (p pipes) Accept() (net.Conn, error) {
	select {
	case c := <-p.conns:
		return c, nil
	case <-p.closed:
		return nil, net.ErrClosed
	}
}

func (p pipes) Close() error {
	close(p.closed)
	return nil
}

func (p pipes) Addr() net.Addr { return &net.TCPAddr{} }
