package channel_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	flows "github.com/sidestep-dev/sidestep/channel/flow"
)

// TestEventsFindTheirStepInAnySimulatedEdit edits a Sequence or Parallel at random, while its events wait for
// a step that is down or paused, are delayed, are dead letters, are redriven and replayed. Each event has to
// reach each step that the rule of docs/guarantees.md gives it, once.
func TestEventsFindTheirStepInAnySimulatedEdit(t *testing.T) {
	n := uint64(120)
	if raceEnabled || testing.Short() {
		n = 30
	}
	simulate(t, n, func(t *testing.T, seed uint64) {
		e := newEdits(newWorld(t), seed, 5*time.Minute)
		defer func() { e.stop() }()
		for range 4 + e.r.IntN(5) {
			for range 1 + e.r.IntN(2) {
				e.edit()
				e.moment()
			}
			e.something()
			if e.r.IntN(3) > 0 {
				e.settle()
			}
		}
		clear(e.trouble)
		clear(e.paused)
		e.use()
		e.settle()
	})
}

// The parts of a Parallel in which an event may wait. A Sequence has the second alone.
const (
	atFilter = iota
	atStep
)

// branch is a step of a Sequence, or a branch of a Parallel.
type branch struct{ filter, step string }

// spot is where an event waits: for the number n of a flow that had these steps. Without steps it is for
// whichever has the number.
type spot struct {
	part, n int
	steps   []string
}

// journey is the way of an event that has yet to end.
type journey struct {
	id, path string // the steps that it had
	at       spot
	due      time.Time
	ready    bool // it goes on as soon as it may
	replayed bool
}

// edits is a flow that is edited, and what is expected of it.
type edits struct {
	*world
	r        *rand.Rand
	seed     uint64
	pause    time.Duration // before the first retry
	parallel bool
	ordered  bool
	mode     channel.ShortCircuit
	flow     []branch
	former   [][]branch
	removed  []*channel.Subscription // by number, of steps and then of filters
	filters  []*channel.Subscription
	trouble  map[string]int // what a step answers, if that is no success
	paused   map[int]bool   // by number
	gone     map[int]bool   // numbers that the flow no longer has
	posted   int
	did      []string // what has happened, for who reads a failure

	waiting, dead []journey
	delivered     map[spotKey][]journey
	want, got     map[string]int // steps that had an event, with its way
}

type spotKey struct{ part, n int }

func newEdits(w *world, seed uint64, pause time.Duration) *edits {
	e := &edits{
		world: w, pause: pause, r: rand.New(rand.NewPCG(seed, 7)), seed: seed, parallel: seed%3 == 2, ordered: seed%5 == 4,
		trouble: map[string]int{}, gone: map[int]bool{}, paused: map[int]bool{}, delivered: map[spotKey][]journey{}, want: map[string]int{}, got: map[string]int{},
	}
	e.mode = []channel.ShortCircuit{channel.Always, channel.Never}[e.r.IntN(2)]
	for _, name := range strings.Split("abcdefghijFG", "") {
		e.step("http://"+name, e.behave(name))
	}
	for range 1 + e.r.IntN(4) {
		e.flow = append(e.flow, e.fresh())
	}
	e.use()
	return e
}

// fresh returns a step that the flow does not have.
func (e *edits) fresh() branch {
	for {
		b := branch{step: string(rune('a' + e.r.IntN(10)))}
		if e.parallel && e.r.IntN(2) == 0 {
			b.filter = string(rune('F' + e.r.IntN(2)))
		}
		if !slices.ContainsFunc(e.flow, func(has branch) bool { return has.step == b.step }) {
			return b
		}
	}
}

func (e *edits) behave(name string) func(*egress.Request) egress.Result {
	return func(q *egress.Request) egress.Result {
		e.mu.Lock()
		defer e.mu.Unlock()
		if code := e.trouble[name]; code != 0 {
			return status(code, "no")(q)
		}
		out := *q.Event
		out.Type += ">" + name
		e.got[out.ID+out.Type]++
		return egress.Result{Status: 200, Reply: &out}
	}
}

// edit changes the flow, or undoes the last change.
func (e *edits) edit() {
	was := slices.Clone(e.flow)
	at := e.r.IntN(len(e.flow) + 1)
	switch op := e.r.IntN(8); {
	case op == 0 && len(e.former) > 0:
		e.flow = e.former[len(e.former)-1]
	case op == 1 && at < len(e.flow): // a step twice
		e.flow = slices.Insert(slices.Clone(e.flow), e.r.IntN(len(e.flow)+1), e.flow[at])
	case op <= 3 && len(e.flow) < 6:
		e.flow = slices.Insert(slices.Clone(e.flow), at, e.fresh())
	case op <= 5 && at < len(e.flow) && len(e.flow) > 1:
		e.flow = slices.Delete(slices.Clone(e.flow), at, at+1)
	case op == 6 && at < len(e.flow):
		e.flow = slices.Clone(e.flow)
		e.flow[at] = e.fresh()
	default: // to another place
		i := e.r.IntN(len(e.flow))
		e.flow = slices.Clone(e.flow)
		e.flow[0], e.flow[i] = e.flow[i], e.flow[0]
	}
	e.former = append(e.former, was)
	e.note("edit %v to %v", was, e.flow)
	e.use()
}

func (e *edits) note(format string, args ...any) {
	e.did = append(e.did, time.Now().Format("2 15:04:05 ")+fmt.Sprintf(format, args...))
}

func (e *edits) fail() {
	e.t.Helper()
	e.t.Fatalf("seed %d, parallel %t, mode %d, ordered %t:\n%s", e.seed, e.parallel, e.mode, e.ordered, strings.Join(e.did, "\n"))
}

// use applies the flow as files do: a removed step stays in the table for its events.
func (e *edits) use() {
	e.t.Helper()
	front := &channel.Channel{Namespace: "ns", Name: "p", URL: "http://p", Retain: 1000 * time.Hour, KeepDeadLetters: 1000 * time.Hour, Ordered: e.ordered, ShortCircuit: e.mode}
	var table []*channel.Channel
	for n := range max(len(e.flow), len(e.removed)) {
		c := &channel.Channel{Namespace: "ns", Name: fmt.Sprint("c", n), URL: fmt.Sprint("http://c", n), Retain: 1000 * time.Hour, KeepDeadLetters: 1000 * time.Hour, Ordered: e.ordered, ShortCircuit: e.mode}
		table = append(table, c)
		if n >= len(e.flow) {
			last := *e.removed[n]
			last.Paused = false
			c.Draining, c.Subscriptions = true, []*channel.Subscription{&last}
			if e.parallel {
				front.Subscriptions = append(front.Subscriptions, e.filters[n])
			}
			continue
		}
		s, f := e.subscription(n), e.filter(n)
		c.Subscriptions = []*channel.Subscription{s}
		front.Subscriptions = append(front.Subscriptions, f)
		if n == len(e.removed) {
			e.removed, e.filters = append(e.removed, nil), append(e.filters, nil)
		}
		e.removed[n], e.filters[n] = s, f
	}
	if e.parallel {
		table = append(table, front)
	}
	e.apply(table...)
	for n := range e.removed {
		if n >= len(e.flow) && !e.gone[n] {
			e.moveFrom(n, e.dead)
			e.moveFrom(n, e.waiting)
		}
		e.gone[n] = n >= len(e.flow)
	}
}

// moveFrom has the events of a number that is gone be where their step is, due or not.
func (e *edits) moveFrom(n int, all []journey) {
	for i := range all {
		at := &all[i].at
		if at.n != n || at.steps == nil {
			continue
		}
		if to, ok := find(at.steps, n, e.names(at.part)); ok {
			*at = spot{part: at.part, n: to, steps: e.names(at.part)}
		}
	}
}

func (e *edits) subscription(n int) *channel.Subscription {
	s := &channel.Subscription{
		UID: fmt.Sprint("u", n), Namespace: "ns", Name: fmt.Sprint("s", n), Part: channel.Part{Flow: "s", Number: n, Parallel: e.parallel},
		Subscriber: &egress.Target{URL: "http://" + e.flow[n].step}, Paused: e.paused[n],
		Policy: egress.Policy{Retry: 1 << 20, Delay: e.pause, Backoff: egress.Linear},
	}
	if !e.parallel && n+1 < len(e.flow) {
		s.Reply = &channel.Destination{Channel: fmt.Sprint("ns/c", n+1)}
	}
	return s
}

func (e *edits) filter(n int) *channel.Subscription {
	f := &channel.Subscription{
		UID: fmt.Sprint("f", n), Namespace: "ns", Name: fmt.Sprint("f", n), Part: channel.Part{Flow: "s", Number: n, Parallel: true, Filter: true},
		Reply:  &channel.Destination{Channel: fmt.Sprint("ns/c", n)},
		Policy: egress.Policy{Retry: 1 << 20, Delay: e.pause, Backoff: egress.Linear},
	}
	if name := e.flow[n].filter; name != "" {
		f.Subscriber = &egress.Target{URL: "http://" + name}
	}
	return f
}

// something happens to the events of the flow, or to its steps.
func (e *edits) something() {
	for range 1 + e.r.IntN(3) {
		switch e.r.IntN(8) {
		case 0:
			e.redriveAll()
		case 1:
			e.replaySome()
		case 2:
			e.note("restart")
			e.stop()
			e.backend = e.store.Connect()
			e.start()
			clear(e.gone)
			e.use()
		case 3:
			n := e.r.IntN(len(e.flow))
			e.paused[n] = !e.paused[n]
			e.note("paused: %v", e.paused)
			e.use()
		case 4:
			e.mu.Lock()
			clear(e.trouble)
			e.mu.Unlock()
			e.note("no trouble")
		case 5:
			e.mu.Lock()
			e.trouble[e.flow[e.r.IntN(len(e.flow))].step] = []int{500, 500, 400}[e.r.IntN(3)]
			e.mu.Unlock()
			e.note("trouble: %v", e.trouble)
		default:
			for range 1 + e.r.IntN(4) {
				e.post([]time.Duration{0, 0, time.Duration(10+e.r.IntN(3600)) * time.Second}[e.r.IntN(3)])
			}
		}
		e.moment()
	}
}

// moment is enough time for all that does not wait, and too little for another attempt.
func (e *edits) moment() {
	time.Sleep(3 * time.Second)
	synctest.Wait()
	e.turns(func(j journey) bool { return j.ready || !j.due.IsZero() && !time.Now().Before(j.due) })
}

// post posts an event that is due so much later.
func (e *edits) post(later time.Duration) {
	e.posted++
	id := fmt.Sprint(e.posted, ":")
	one, due := ev(id), time.Time{}
	if later > 0 {
		due = time.Now().Add(later)
		one = one.With(event.Attribute{Name: "deliverat", Value: due.Format(time.RFC3339Nano)})
	}
	one = one.With(event.Attribute{Name: "partitionkey", Value: id})
	e.note("post %s due %s", id, due.Format("2 15:04:05"))
	j := journey{id: id, path: "t", due: due}
	if !e.parallel {
		j.at = spot{part: atStep}
		e.publish("c0", one)
		e.run(j)
		return
	}
	e.publish("p", one)
	for n := range e.flow {
		j.at = spot{part: atFilter, n: n, steps: e.names(atFilter)}
		e.run(j)
	}
}

// names are what the steps are known by.
func (e *edits) names(part int) (all []string) {
	for _, b := range e.flow {
		if part == atFilter {
			all = append(all, strings.TrimSpace("http://"+b.filter+" http://"+b.step))
		} else {
			all = append(all, "http://"+b.step)
		}
	}
	return all
}

// find is the rule.
func find(were []string, n int, now []string) (int, bool) {
	if twice(were) || twice(now) {
		return flows.StepsAt(were...).Find(n, flows.StepsAt(now...))
	}
	if i := slices.Index(now, were[n]); i >= 0 {
		return i, true
	}
	return n, n < len(now) && !slices.Contains(were, now[n])
}

func twice(all []string) bool {
	seen := map[string]bool{}
	for _, s := range all {
		seen[s] = true
	}
	return len(seen) < len(all)
}

// run takes an event as far as it comes now.
func (e *edits) run(j journey) {
	at := j.at
	part, n := at.part, at.n
	switch {
	case time.Now().Before(j.due):
		e.waiting = append(e.waiting, j)
		return
	case n < len(e.flow) && part == atStep && e.paused[n]:
		j.ready = true
		e.waiting = append(e.waiting, j)
		return
	case at.steps != nil:
		if to, ok := find(at.steps, n, e.names(part)); ok {
			n = to
		} else if n < len(e.flow) {
			e.dead = append(e.dead, j)
			return
		}
	}
	j.due, j.ready = time.Time{}, false
	stored := true
	for {
		s := e.removed[n]
		if part == atFilter {
			s = e.filters[n]
		}
		gone := n >= len(e.flow)
		here := spot{part: part, n: n, steps: e.names(part)}
		if gone {
			here.steps = nil
			if n == j.at.n && part == j.at.part {
				here.steps = j.at.steps
			}
		}
		if !gone && part == atStep && e.paused[n] {
			j.at, j.ready = here, true
			e.waiting = append(e.waiting, j)
			return
		}
		if s.Subscriber != nil {
			name := strings.TrimPrefix(s.Subscriber.URL, "http://")
			switch e.trouble[name] {
			case 400:
				j.at = here
				e.dead = append(e.dead, j)
				return
			case 500:
				j.at = here
				e.waiting = append(e.waiting, j)
				return
			}
			if stored && !j.replayed {
				was := j
				if was.at = here; gone {
					was.at.steps = nil
				}
				e.delivered[spotKey{part, n}] = append(e.delivered[spotKey{part, n}], was)
			}
			j.path += ">" + name
			e.want[j.id+j.path]++
		} else if stored && !j.replayed {
			was := j
			was.at = here
			e.delivered[spotKey{part, n}] = append(e.delivered[spotKey{part, n}], was)
		}
		if s.Reply == nil {
			return
		}
		stored = e.mode == channel.Never || e.ordered || s.Subscriber == nil
		if part == atFilter {
			part = atStep
		} else {
			n++
		}
	}
}

// turns gives those events their turn that wait and are due.
func (e *edits) turns(due func(journey) bool) {
	waiting := e.waiting
	e.waiting = nil
	for _, j := range waiting {
		if due(j) {
			e.run(j)
		} else {
			e.waiting = append(e.waiting, j)
		}
	}
}

// settle waits until the turn of each event has come, and compares.
func (e *edits) settle() {
	e.t.Helper()
	e.note("settle")
	time.Sleep(150 * time.Minute)
	synctest.Wait()
	e.turns(func(journey) bool { return true })
	e.mu.Lock()
	defer e.mu.Unlock()
	if !maps.Equal(e.want, e.got) {
		for _, way := range slices.Sorted(maps.Keys(e.want)) {
			if e.got[way] != e.want[way] {
				e.t.Errorf("seed %d: %s happened %d times, want %d", e.seed, way, e.got[way], e.want[way])
			}
		}
		for _, way := range slices.Sorted(maps.Keys(e.got)) {
			if e.want[way] == 0 {
				e.t.Errorf("seed %d: %s happened %d times, want none", e.seed, way, e.got[way])
			}
		}
		e.fail()
	}
}

func (e *edits) redriveAll() {
	p := e.redrive(channel.LetterChoice{}, 0)
	if int(p.Done) != len(e.dead) {
		e.t.Errorf("%+v were redriven, want %+v", p, e.dead)
		e.fail()
	}
	e.note("redriven: %+v", e.dead)
	dead := e.dead
	e.dead = nil
	for _, j := range dead {
		e.run(j)
	}
}

func (e *edits) replaySome() {
	key := spotKey{atStep, e.r.IntN(len(e.flow))}
	uid := fmt.Sprint("u", key.n)
	if e.parallel && e.r.IntN(2) == 0 {
		key.part, uid = atFilter, fmt.Sprint("f", key.n)
	}
	p := e.replay(channel.ReplayChoice{Of: func(_ string, s *channel.Subscription) bool { return s.UID == uid }}, nil, 0)
	if int(p.Done) != len(e.delivered[key]) {
		e.t.Errorf("%+v were replayed to %s, want %+v", p, uid, e.delivered[key])
		e.fail()
	}
	e.note("replayed to %s: %+v", uid, e.delivered[key])
	for _, j := range e.delivered[key] {
		j.replayed = true
		e.run(j)
	}
}
