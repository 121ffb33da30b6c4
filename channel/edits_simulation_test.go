package channel_test

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
)

// This test changes a Sequence or Parallel at random while events are in it: in slow calls, waiting for a failing or paused step,
// delayed, dead-lettered, redriven or replayed. It checks only the rule of docs/flows/sequences.md. An event must pass each step that
// stayed in the flow exactly once, with one idempotency key. It must pass the steps in an order that the flow had during its run.
func TestEdits_EventsFindTheirStepInAnySimulatedEdit(t *testing.T) {
	n := uint64(200)
	if RaceEnabled || testing.Short() {
		n = 30
	}
	Simulate(t, n, func(t *testing.T, seed uint64) {
		e := newEdits(NewWorld(t), seed, 5*time.Minute)
		defer func() { e.Stop() }()
		for range 4 + e.r.IntN(5) {
			for range 1 + e.r.IntN(3) {
				e.something()
				time.Sleep(3 * time.Second)
			}
			for range 1 + e.r.IntN(2) {
				e.edit()
				time.Sleep([]time.Duration{0, 3 * time.Second, 20 * time.Minute}[e.r.IntN(3)])
			}
		}
		e.finish(10*time.Minute, 24*time.Hour)
	})
}

// branch is a step of a Sequence, or a branch of a Parallel. Its role is a letter that identifies it even if its address changes.
type branch struct {
	filter  string
	role    byte
	address int
}

func (b branch) String() string { return fmt.Sprintf("%s%c%d", b.filter, b.role, b.address) }

const (
	roles       = "abcdefghijklmnopqrstuvwxyz"
	maxReplaced = 4
	slowStep    = -1 // a pseudo status that makes a step slow
)

// journey is the history of a posted event.
type journey struct {
	first, last int               // the flow versions in force when the event was posted and when it ended
	paths       []string          // one entry per arrival at the flow's reply: the steps passed, one letter each
	keys        map[byte][]string // the idempotency keys that each step saw, by the step's letter
}

// edits is the state of a test that keeps changing one flow: the flow's versions, and each event's history.
type edits struct {
	*World
	r        *rand.Rand
	seed     uint64
	pause    time.Duration // delay before the first retry
	parallel bool
	ordered  bool
	mode     channel.ShortCircuit
	flow     []branch
	roles    int                     // number of step letters handed out so far
	removed  []*channel.Subscription // the latest subscription at each position, kept to drain it if the flow shrinks
	filters  []*channel.Subscription
	table    *channel.Table
	paused   map[int]bool // the paused steps, by position in the flow
	did      []string     // log of actions, printed on failure

	// World.Mu guards the fields below.
	versions [][]branch
	trouble  map[byte]int // the HTTP status that each failing step returns, by the step's letter
	journeys map[string]*journey
	replays  int // replayed events that have not yet reached a Sequence's reply
}

func newEdits(w *World, seed uint64, pause time.Duration) *edits {
	e := &edits{
		World: w, pause: pause, r: rand.New(rand.NewPCG(seed, 7)), seed: seed, parallel: seed%3 == 2, ordered: seed%5 == 4,
		trouble: map[byte]int{}, paused: map[int]bool{}, journeys: map[string]*journey{}, table: new(channel.Table),
	}
	e.mode = []channel.ShortCircuit{channel.Always, channel.Never}[e.r.IntN(2)]
	for _, role := range []byte(roles) {
		for address := range maxReplaced {
			e.Step("http://"+branch{role: role, address: address}.String(), e.behave(role))
		}
	}
	for _, filter := range []string{"F", "G"} {
		e.Step("http://"+filter, Reply(func(in *event.Event) *event.Event { return in }))
	}
	e.Step("http://end", e.end)
	for range 2 + e.r.IntN(4) {
		e.flow = append(e.flow, e.fresh())
	}
	e.versions = [][]branch{e.flow}
	e.use()
	return e
}

// fresh returns a step that the flow has never had.
func (e *edits) fresh() branch {
	b := branch{role: roles[e.roles]}
	if e.roles++; e.parallel && e.r.IntN(2) == 0 {
		b.filter = string(rune('F' + e.r.IntN(2)))
	}
	return b
}

func (e *edits) behave(role byte) func(*egress.Request) egress.Result {
	return func(q *egress.Request) egress.Result {
		e.Mu.Lock()
		j, code := e.journeys[q.Event.ID], e.trouble[role]
		if q.Event.Get(channel.ReplayAttribute) == "" && !slices.Contains(j.keys[role], q.IdempotencyKey) {
			j.keys[role] = append(j.keys[role], q.IdempotencyKey)
		}
		e.Mu.Unlock()
		if code > 0 {
			return Status(code, "no")(q)
		}
		if code == slowStep {
			time.Sleep(5 * time.Second)
		}
		out := *q.Event
		out.Type += string(role)
		return egress.Result{Status: 200, Reply: &out}
	}
}

func (e *edits) end(q *egress.Request) egress.Result {
	e.Mu.Lock()
	defer e.Mu.Unlock()
	if j := e.journeys[q.Event.ID]; q.Event.Get(channel.ReplayAttribute) == "" {
		j.paths, j.last = append(j.paths, q.Event.Type[1:]), len(e.versions)-1
	} else {
		e.replays--
	}
	return Accept(q)
}

// edit changes the flow, or undoes the last change.
func (e *edits) edit() {
	was, now := e.flow, slices.Clone(e.flow)
	at := e.r.IntN(len(now))
	switch op := e.r.IntN(9); {
	case op == 0 && len(e.versions) > 1:
		now = e.versions[len(e.versions)-2]
	case op <= 2 && len(now) < 6:
		now = slices.Insert(now, e.r.IntN(len(now)+1), e.fresh())
	case op <= 5 && len(now) > 1:
		now = slices.Delete(now, at, at+1)
	case op == 6 && now[at].address+1 < maxReplaced:
		now[at].address++
	default:
		i := e.r.IntN(len(now))
		now[at], now[i] = now[i], now[at]
	}
	e.Mu.Lock()
	e.flow, e.versions = now, append(e.versions, now)
	e.Mu.Unlock()
	e.note("edit %v to %v", was, now)
	e.use()
}

func (e *edits) note(format string, args ...any) {
	e.did = append(e.did, time.Now().Format("2 15:04:05 ")+fmt.Sprintf(format, args...))
}

// use applies e.flow to the dispatcher. Channels of removed steps stay in the table to drain, as they do after a file reload.
func (e *edits) use() {
	e.T.Helper()
	front := &channel.Channel{Namespace: "ns", Name: "p", URL: "http://p", Retain: 1000 * time.Hour, KeepDeadLetters: 1000 * time.Hour, Ordered: e.ordered, ShortCircuit: e.mode}
	table := new(channel.Table)
	for n := range max(len(e.flow), len(e.removed)) {
		c := &channel.Channel{Namespace: "ns", Name: fmt.Sprint("c", n), URL: fmt.Sprint("http://c", n), Retain: 1000 * time.Hour, KeepDeadLetters: 1000 * time.Hour, Ordered: e.ordered, ShortCircuit: e.mode}
		table.Channels = append(table.Channels, c)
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
		table.Channels = append(table.Channels, front)
	}
	flow.Remember(e.table, table)
	e.table = table
	e.Apply(table.Channels...)
}

func (e *edits) subscription(n int) *channel.Subscription {
	s := &channel.Subscription{
		UID: fmt.Sprint("u", n), Namespace: "ns", Name: fmt.Sprint("s", n), Part: channel.Part{Flow: "s", Number: n, Parallel: e.parallel},
		Subscriber: &egress.Target{URL: "http://" + branch{role: e.flow[n].role, address: e.flow[n].address}.String()}, Paused: e.paused[n],
		Policy: egress.Policy{Retry: 1 << 20, Delay: e.pause, Backoff: egress.Linear}, Reply: ToURL("end"),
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

// something performs one random action, such as a redrive, a restart, a pause or a post.
func (e *edits) something() {
	switch e.r.IntN(10) {
	case 0:
		e.note("redriven: %+v", e.Redrive(channel.LetterChoice{}, 0))
	case 1:
		e.replaySome()
	case 2:
		e.note("restart")
		e.Stop()
		e.Backend = e.Store.Connect()
		e.Start()
		e.use()
	case 3:
		e.pauseOne()
	case 4:
		e.makeTrouble(0)
	case 5, 6:
		e.makeTrouble([]int{500, 500, 400, slowStep}[e.r.IntN(4)])
		fallthrough
	default:
		for range 1 + e.r.IntN(3) {
			e.post([]time.Duration{0, 0, time.Duration(10+e.r.IntN(3600)) * time.Second}[e.r.IntN(3)])
		}
	}
}

// pauseOne pauses or resumes a step.
func (e *edits) pauseOne() {
	n := e.r.IntN(len(e.flow))
	e.paused[n] = !e.paused[n]
	e.note("paused: %v", e.paused)
	e.use()
}

// makeTrouble makes a random step answer with the given status. The code 0 heals all steps.
func (e *edits) makeTrouble(code int) {
	e.Mu.Lock()
	defer e.Mu.Unlock()
	role := e.flow[e.r.IntN(len(e.flow))].role
	if e.trouble[role] = code; code == 0 {
		clear(e.trouble)
	}
	e.note("%c answers %d", role, code)
}

// post posts an event that is due after the given delay.
func (e *edits) post(later time.Duration) {
	e.Mu.Lock()
	id := fmt.Sprint(len(e.journeys))
	e.journeys[id] = &journey{first: len(e.versions) - 1, keys: map[byte][]string{}}
	e.Mu.Unlock()
	one := NewEvent(id).With(event.Attribute{Name: "partitionkey", Value: id})
	if later > 0 {
		one = one.With(event.Attribute{Name: "deliverat", Value: time.Now().Add(later).Format(time.RFC3339Nano)})
	}
	e.note("post %s, due in %v", id, later)
	if e.parallel {
		e.Publish("p", one)
	} else {
		e.Publish("c0", one)
	}
}

func (e *edits) replaySome() {
	uid := fmt.Sprint("u", e.r.IntN(len(e.flow)))
	p := e.Replay(channel.ReplayChoice{Of: func(_ string, s *channel.Subscription) bool { return s.UID == uid }}, nil, 0)
	e.note("replayed to %s: %+v", uid, p)
	e.Mu.Lock()
	defer e.Mu.Unlock()
	e.replays += int(p.Done)
}

// finish heals and resumes all steps, redrives their dead letters, waits until no event is left, and checks the events' paths.
func (e *edits) finish(poll, timeout time.Duration) {
	e.T.Helper()
	e.makeTrouble(0)
	clear(e.paused)
	e.use()
	// Poll until Runs is empty twice in a row, because a single call may miss an event that is moving between two logs.
	for end, quiet := time.Now().Add(timeout), 0; time.Now().Before(end) && (quiet < 2 || e.judge() != nil); time.Sleep(poll) {
		for _, l := range e.AllLetters() {
			if l.Status != 400 {
				e.T.Errorf("no step has refused this dead letter: %s", l.Reason)
			}
		}
		e.Redrive(channel.LetterChoice{SkipRemoved: true}, 0)
		runs, err := e.Dispatcher.Runs(e.T.Context(), channel.RunChoice{})
		if quiet++; err != nil || len(runs) > 0 {
			quiet = 0
		}
	}
	if err := e.judge(); err != nil || e.T.Failed() {
		e.T.Fatalf("%v\nseed %d, parallel %t, mode %d, ordered %t:\n%s", err, e.seed, e.parallel, e.mode, e.ordered, strings.Join(e.did, "\n"))
	}
}

// judge returns an error if an event has skipped or repeated a step, changed its key, or passed steps out of order.
func (e *edits) judge() error {
	e.Mu.Lock()
	defer e.Mu.Unlock()
	if e.replays != 0 && !e.parallel {
		return fmt.Errorf("%d replayed events have not reached the reply", e.replays)
	}
	for id, j := range e.journeys {
		path, seen := strings.Join(j.paths, ""), e.versions[j.first:]
		if !e.parallel && len(j.paths) != 1 {
			return fmt.Errorf("event %s has ended %d times: %q", id, len(j.paths), j.paths)
		}
		if !e.parallel {
			seen = e.versions[j.first : j.last+1]
		}
		for _, role := range []byte(roles) {
			lacks := func(version []branch) bool { return numberOf(version, role) < 0 }
			if met := strings.Count(path, string(role)); met > 1 || met == 0 && !slices.ContainsFunc(seen, lacks) {
				return fmt.Errorf("event %s has met %c %d times: %q, of %v", id, role, met, path, seen)
			}
			if len(j.keys[role]) > 1 && !slices.ContainsFunc(seen, lacks) {
				return fmt.Errorf("event %s has had %d keys at %c", id, len(j.keys[role]), role)
			}
		}
		if !e.parallel && !slices.ContainsFunc(seen, func(version []branch) bool { return inOrderOf(version, path) }) {
			return fmt.Errorf("event %s has gone the way %q, which is in the order of none of %v", id, path, seen)
		}
	}
	return nil
}

func numberOf(version []branch, role byte) int {
	return slices.IndexFunc(version, func(b branch) bool { return b.role == role })
}

// inOrderOf reports whether the path's steps are in the same order as in the given flow version. Steps not in that version are ignored.
func inOrderOf(version []branch, path string) bool {
	met := slices.DeleteFunc([]byte(path), func(role byte) bool { return numberOf(version, role) < 0 })
	return slices.IsSortedFunc(met, func(a, b byte) int { return cmp.Compare(numberOf(version, a), numberOf(version, b)) })
}
