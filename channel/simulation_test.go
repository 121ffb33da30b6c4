package channel_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/faultbackend"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/channel/backend/swapbackend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
)

// The default numbers of seeds. SIDESTEP_SEED=N runs only seed N, and SIDESTEP_SEEDS=N runs the first N seeds.
const (
	seeds      = 2_000
	seedsShort = 300
)

// This test runs random Sequences in simulated time. Steps fail, hang, answer slowly, are paused, or share a host with a step
// that hangs. Pods are busy, full, or die before or after any step. Sinks and shadows fail. The backend fails, delays,
// duplicates, loses confirmations, or is full or down. Processes are killed and restarted while more events wait than the window
// holds, for seconds or hours. Some channels retain delivered events.
//
// It checks these guarantees, quoted from docs/flows/guarantees.md:
//
//   - With any faults, each accepted event ends at its last step, at a dead letter sink, or as a stored dead letter ("Settled
//     means safe", "kill -9 loses nothing"). Each step receives the previous step's answer ("The short circuit changes nothing
//     but the time"), and no record is left over.
//   - If processes only die or lose their backend, there is at most one extra delivery for each record that was in flight at that
//     time ("kill -9 loses nothing"). The events of a key start, and are answered, in log order ("ordering: PerKey keeps the
//     order of a partitionkey").
//   - If only steps fail, each step runs once, with exactly the attempts that its policy allows ("The short circuit changes
//     nothing but the time").
func TestEngine_NoEventIsLostInAnySimulatedHistory(t *testing.T) {
	n := uint64(seeds)
	if RaceEnabled || testing.Short() {
		n = seedsShort
	}
	var aside atomic.Int64
	t.Cleanup(func() {
		if aside.Load() == 0 && os.Getenv("SIDESTEP_SEED") == "" {
			t.Error("no event was ever set aside: what waits was not simulated")
		}
	})
	Simulate(t, n, func(t *testing.T, seed uint64) {
		s := newSimulation(t, seed)
		s.New = channel.NewWith(func(hooks *engine.Hooks) { *hooks = engine.Hooks{} }) // no hooks: test the engine alone
		if seed%8 == 5 {
			s.shareHost()
		}
		s.run()
		for _, e := range s.Endings() {
			if e == channel.SetAside {
				aside.Add(1)
			}
		}
	})
}

// simulation is the state of one seeded run of a simulation test.
type simulation struct {
	*World
	r      *rand.Rand
	seed   uint64
	faults Faults
	length int
	window int
	table  []*channel.Channel
	starts int
	// payloads, if set, is a simulated payload store. Half of the events are then large enough to need it.
	payloads *simulatedPayloads
	// callers, if set, simulates clients that wait for the flow's answers.
	callers *simulatedCallers
	// host, if set, is one HTTP server for all steps, including an extra step that hangs.
	host *sharedHost
	// began, if set, is called once the logs exist.
	began func()
	// settled, if set, is called once the faults have stopped and all records are acked.
	settled func()
	inner   *membackend.Backend // the current process's connection, without injected faults
	// between, if set, wraps each process's backend.
	between func(backend.Backend) backend.Backend
	// adjust, if set, makes final changes to each process's configuration.
	adjust func(*channel.Config)

	mu       sync.Mutex
	healthy  bool // whether fault injection has stopped
	accepted []*event.Event
	arrived  map[string]int // deliveries to the last step, by event id
	dead     map[string]int // dead letters, stored or sent to a sink, by event id
	at       []stepLog      // indexed by step
	again    int            // upper bound on the redeliveries caused by crashes
}

// stepLog records the events that a step received.
type stepLog struct {
	first    map[string]int    // the order in which events first arrived, by event id
	done     map[string]int    // the order in which events first succeeded, by event id
	latest   map[string]string // the id of the event that arrived last, by key
	answered map[string]int
	failed   map[string][]egress.Result
	buried   map[string]bool // events that became dead letters at this step
}

func newSimulation(t *testing.T, seed uint64) *simulation {
	s := &simulation{
		r: rand.New(rand.NewPCG(seed, 1)), seed: seed, faults: Faults(seed % 3),
		arrived: map[string]int{}, dead: map[string]int{},
	}
	s.World = &World{T: t, Store: membackend.NewStore(membackend.Options{}), Steps: map[string]func(*egress.Request) egress.Result{}}
	s.length = 1 + s.r.IntN(6)
	s.window = []int{0, 1, 8}[s.r.IntN(3)]
	modes := []channel.ShortCircuit{channel.Colocated, channel.Colocated, channel.Always, channel.Never}
	s.table = Sequence(s.length, channel.Colocated, s.randomize)
	for _, c := range s.table {
		c.ShortCircuit = modes[s.r.IntN(len(modes))]
		c.Ordered = s.r.IntN(5) == 0
		if seed%5 == 4 {
			c.Retain = 24 * time.Hour
		}
	}
	s.table[0].Ordered = s.r.IntN(2) == 0
	for i, c := range s.table {
		if s.table[0].Ordered && seed%11 < 4 { // a whole PerKey Sequence
			c.Ordered, c.Subscriptions[0].Part = true, channel.Part{Flow: "s", Number: i}
		}
	}
	for i := range s.length {
		s.at = append(s.at, stepLog{
			first: map[string]int{}, done: map[string]int{}, answered: map[string]int{}, failed: map[string][]egress.Result{}, buried: map[string]bool{},
			latest: map[string]string{},
		})
		s.Step(fmt.Sprintf("http://s%d", i), s.behave(i, rand.New(rand.NewPCG(seed, uint64(100+i)))))
	}
	s.Step("http://dead", s.sink(rand.New(rand.NewPCG(seed, 2))))
	s.colocate()
	return s
}

// colocate puts the steps into pods. Neighbouring steps mostly share a pod, and with an even seed pods have replicas.
func (s *simulation) colocate() {
	p := &Pods{World: s.World, Hold: map[string][]string{}}
	for i, pod := 0, 0; i < s.length; i++ {
		if s.r.IntN(4) == 0 {
			pod++
		}
		name := fmt.Sprint("p", pod)
		p.Hold[name] = append(p.Hold[name], fmt.Sprint("u", i))
	}
	for name, uids := range p.Hold {
		if s.seed%2 == 0 {
			p.Hold[name+"'"] = uids
		}
	}
	r := rand.New(rand.NewPCG(s.seed, 3))
	p.Trouble = func(_ string, _ int, answered bool) Trouble {
		switch {
		case s.faults != NoFaults && s.flip(r, 4):
			s.mu.Lock()
			s.again++
			s.mu.Unlock()
			s.pause(r, 3000) // simulate the delay until the pod's death is noticed
			return PodDies
		case answered:
			return NoTrouble
		case s.flip(r, 10):
			s.pause(r, 300) // simulate waiting for the busy pod
			return PodBusy
		case s.flip(r, 2):
			return TooLarge
		}
		return NoTrouble
	}
	s.Pods = p
}

func (s *simulation) pause(r *rand.Rand, most int) {
	s.mu.Lock()
	d := time.Duration(r.IntN(most)) * time.Millisecond
	s.mu.Unlock()
	time.Sleep(d)
}

// randomize gives a subscription a random retry policy, and perhaps a shadow and a dead letter sink.
func (s *simulation) randomize(i int, sub *channel.Subscription) {
	if s.seed%4 == 3 && i%2 == 1 {
		sub.Shadow = &channel.Shadow{Target: egress.Target{URL: "http://shadow"}, Share: 0.9}
	}
	if s.r.IntN(4) > 0 {
		sub.DeadLetter = &channel.Destination{Target: egress.Target{URL: "http://dead"}}
	}
	sub.Policy = egress.Policy{
		Retry:   s.r.IntN(4),
		Delay:   time.Duration(s.r.IntN(3000)) * time.Millisecond,
		Timeout: time.Duration(1+s.r.IntN(5)) * time.Second,
	}
	if s.r.IntN(4) == 0 {
		sub.Policy.Delay *= 1000 // up to 50 minutes
	}
}

// headStart reports whether, with this seed, delivery may begin while the event is still being stored.
func (s *simulation) headStart() bool { return s.seed%7 < 3 }

// configure sets up the configuration of each new process.
func (s *simulation) configure(c *channel.Config) {
	c.Window = s.window
	c.ShadowSender = &ShadowCalls{Do: s.shadow}
	if s.headStart() {
		c.HeadStart = func(string) bool { return true }
	}
	s.payloads.configure(c)
	s.host.configure(c)
	if s.adjust != nil {
		s.adjust(c)
	}
}

// flip returns true with the given chance. Once fault injection has stopped, it always returns false.
func (s *simulation) flip(r *rand.Rand, percent int) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return r.IntN(100) < percent && !s.healthy
}

// behave returns step i, which usually passes its event on and sometimes fails.
func (s *simulation) behave(i int, r *rand.Rand) func(*egress.Request) egress.Result {
	last := i == s.length-1
	return func(q *egress.Request) egress.Result {
		s.enters(i, q.Event)
		s.callers.enters(i, q.Event)
		s.pause(r, 400)
		res := egress.Result{}
		switch {
		case s.flip(r, 3):
			time.Sleep(4 * time.Second) // longer than CheckpointAfter, and than some timeouts
			res = egress.Result{Err: context.DeadlineExceeded}
		case s.flip(r, 10):
			res = Status([]int{500, 503, 429, 404, 400, 302}[q.Event.ID[0]%6], "no")(q)
		case s.flip(r, 5):
			res = egress.Result{Err: errors.New("connection reset")}
		default:
			unread, ok := s.payloads.read(q)
			switch {
			case !ok:
				res = unread
			case last && s.callers == nil:
				res = egress.Result{Status: 202}
			default:
				res = s.callers.answer(s.payloads.answer(PassOn(i)(q), q))
			}
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		id := q.Event.ID
		switch {
		case res.Err != nil:
			s.at[i].failed[id] = append(s.at[i].failed[id], res)
		case last:
			s.arrived[id]++
			fallthrough
		default:
			s.at[i].answered[id]++
			if _, known := s.at[i].done[id]; !known {
				s.at[i].done[id] = len(s.at[i].done)
			}
		}
		return res
	}
}

// shadow plays the shadow services, which get copies of the steps' events. It hangs, fails or answers, depending on the event id.
func (s *simulation) shadow(ctx context.Context, q *egress.Request) egress.Result {
	switch q.Event.ID[0] % 3 {
	case 0:
		return Hang(ctx, q)
	case 1:
		return egress.Result{Err: errors.New("connection reset")}
	}
	if res, ok := s.payloads.read(q); !ok {
		return res
	}
	return PassOn(0)(q)
}

// enters checks and records an event that arrives at step i.
func (s *simulation) enters(i int, e *event.Event) {
	want := "t"
	for k := range i {
		want += fmt.Sprint(">", k)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if e.Type != want || !isLarge(e) && string(e.Data) != "data of "+e.ID {
		s.T.Errorf("seed %d: step %d got event %s of type %s with %q", s.seed, i, e.ID, e.Type, e.Data)
	}
	if early := time.Until(e.DeliverAt()); early > 0 {
		s.T.Errorf("seed %d: step %d got event %s %v before its time", s.seed, i, e.ID, early)
	}
	s.at[i].latest[e.Get("partitionkey")] = e.ID
	if _, known := s.at[i].first[e.ID]; !known {
		s.at[i].first[e.ID] = len(s.at[i].first)
	}
}

func (s *simulation) sink(r *rand.Rand) func(*egress.Request) egress.Result {
	return func(q *egress.Request) egress.Result {
		switch {
		case s.flip(r, 30):
			return Status(503, "sink down")(q)
		case s.faults != AllFaults && s.flip(r, 30):
			return Status(400, "not that one")(q)
		}
		if res, ok := s.payloads.read(q); !ok {
			return res
		}
		e := q.Event
		i, err := strconv.Atoi(strings.TrimPrefix(e.Get("knativeerrordest"), "http://s"))
		if err != nil || e.Get("knativeerrorcode") == "" {
			s.T.Errorf("seed %d: dead letter %s has attributes %v", s.seed, e.ID, e.Attributes)
			return egress.Result{Status: 202}
		}
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.payloads.lost(q) {
			return egress.Result{Status: 202}
		}
		s.dead[e.ID]++
		s.at[i].buried[e.ID] = true
		if strings.Count(e.Type, ">") != i || e.Payload == nil && string(e.Data) != "data of "+e.ID {
			s.T.Errorf("seed %d: dead letter %s of step %d has type %s and %q", s.seed, e.ID, i, e.Type, e.Data)
		}
		return egress.Result{Status: 202}
	}
}

// connectFirst connects the first process, which creates the logs and groups, without injected faults.
func (s *simulation) connectFirst() {
	s.inner = s.Store.Connect()
	s.reach(s.inner)
}

// connect opens a new process's connection, with injected faults, and returns the underlying connection.
func (s *simulation) connect() *membackend.Backend {
	inner := s.Store.Connect()
	if s.faults != AllFaults {
		var b backend.Backend = inner
		if s.headStart() {
			b = faultbackend.New(inner, faultbackend.Random(s.seed, faultbackend.Chance{
				Op: faultbackend.Publish, Probability: 0.7, Fault: faultbackend.Fault{Delay: 300 * time.Millisecond},
			}))
		}
		s.reach(b)
		return inner
	}
	chance := func(op faultbackend.Op, p float64, f faultbackend.Fault) faultbackend.Chance {
		return faultbackend.Chance{Op: op, Probability: p, Fault: f}
	}
	s.reach(faultbackend.New(inner, s.withFullDisks(faultbackend.Random(s.seed+uint64(s.starts)*1000,
		chance(faultbackend.Publish, 0.04, faultbackend.Fault{Do: faultbackend.Fail}),
		chance(faultbackend.Publish, 0.03, faultbackend.Fault{Do: faultbackend.LoseConfirmation}),
		chance(faultbackend.Publish, 0.03, faultbackend.Fault{Delay: 2 * time.Second}),
		chance(faultbackend.Publish, 0.02, faultbackend.Fault{Do: faultbackend.Duplicate}),
		chance(faultbackend.Receive, 0.02, faultbackend.Fault{Do: faultbackend.Duplicate}),
		chance(faultbackend.Receive, 0.02, faultbackend.Fault{Do: faultbackend.LoseConfirmation}),
		chance(faultbackend.Ack, 0.02, faultbackend.Fault{Do: faultbackend.Drop}),
		chance(faultbackend.Subscribe, 0.1, faultbackend.Fault{Do: faultbackend.Fail}),
	))))
	return inner
}

// withFullDisks wraps plan so that all writes fail with ErrFull for 4 of every 16 seconds. It also turns off all faults once
// s.healthy is set. Without that, a dropped ack would block a consumer with a window of 1 forever, because the in-memory store
// does not redeliver the record.
func (s *simulation) withFullDisks(plan faultbackend.Plan) faultbackend.Plan {
	return func(c faultbackend.Call) faultbackend.Fault {
		s.mu.Lock()
		healthy := s.healthy
		s.mu.Unlock()
		if healthy {
			return faultbackend.Fault{}
		}
		if c.Op == faultbackend.Publish && (time.Now().Unix()+int64(s.seed))%16 < 4 {
			return faultbackend.Fault{Do: faultbackend.Fail, Err: backend.ErrFull}
		}
		return plan(c)
	}
}

// reach makes b the backend of the next process.
func (s *simulation) reach(b backend.Backend) {
	if s.between != nil {
		b = s.between(b)
	}
	s.Backend = b
}

func (s *simulation) run() {
	s.T.Helper()
	s.connectFirst()
	s.Start(s.configure)
	s.Apply(s.table...)
	if s.began != nil {
		s.began()
	}
	inner := s.next()
	s.host.occupy()
	for round := range 3 + s.r.IntN(3) {
		s.pauseSome()
		s.post(round, 5+s.r.IntN(20))
		time.Sleep(time.Duration(s.r.IntN(6000)) * time.Millisecond)
		if s.faults == NoFaults {
			continue
		}
		if s.r.IntN(3) == 0 {
			s.crash()
			inner.Cut()
			time.Sleep(time.Duration(s.r.IntN(6000)) * time.Millisecond)
			inner.Mend()
			s.post(round+100, s.r.IntN(5))
		}
		if s.r.IntN(3) > 0 {
			s.crash()
			inner.Kill() // no further ack or write of this process reaches the broker
		}
		inner = s.next()
	}
	s.mu.Lock()
	s.healthy = true
	s.mu.Unlock()
	s.payloads.heal()
	s.use(Pausing(s.table))
	s.settle()
	s.host.check()
	if s.settled != nil {
		s.settled()
	}
	s.collect()
	s.Stop()
	s.check()
}

// crash counts the records that a crash now could redeliver, and adds the count to s.again, the allowed number of duplicates.
// These are the records that the process has received and not acked, and the records whose delivery began before they were stored.
func (s *simulation) crash() {
	synctest.Wait()
	back := s.inner.Held()
	if s.headStart() {
		inFlight, _ := s.Dispatcher.Totals()
		back += inFlight
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.again += back
}

// next stops the current process with a short grace period, and starts another.
func (s *simulation) next() *membackend.Backend {
	s.T.Helper()
	s.crash()
	ctx, cancel := context.WithTimeout(context.Background(), time.Duration(s.r.IntN(3000))*time.Millisecond)
	defer cancel()
	_ = s.Dispatcher.Close(ctx) // ignore a timeout: unfinished records just go back to the broker
	_ = s.Backend.Close(context.Background())
	s.starts++
	inner := s.connect()
	s.inner = inner
	s.Start(s.configure)
	s.use(s.table)
	return inner
}

func (s *simulation) use(table []*channel.Channel) {
	s.T.Helper()
	s.table = table
	if _, err := s.Dispatcher.Apply(&channel.Table{Channels: table}); err != nil {
		s.T.Fatal(err)
	}
}

// pauseSome pauses random steps, and resumes all others.
func (s *simulation) pauseSome() {
	s.T.Helper()
	var uids []string
	for i := range s.length {
		// With NoFaults, never pause an ordered step. Pausing would reset its events' attempt counts, which checkAttempts verifies.
		if s.r.IntN(4) == 0 && !(s.faults == NoFaults && s.table[i].Ordered) {
			uids = append(uids, fmt.Sprint("u", i))
		}
	}
	s.use(Pausing(s.table, uids...))
}

// post publishes n random events. Only the accepted ones must be delivered.
func (s *simulation) post(round, n int) {
	for i := range n {
		e := NewEvent(fmt.Sprintf("%c-%d-%d", 'a'+rune(s.r.IntN(6)), round, i))
		if s.r.IntN(2) == 0 {
			e = e.With(event.Attribute{Name: "partitionkey", Value: fmt.Sprint(s.r.IntN(3))})
		}
		if s.r.IntN(4) == 0 {
			at := time.Now().Add(time.Duration(s.r.IntN(120)) * time.Second)
			e = e.With(event.Attribute{Name: "deliverat", Value: at.Format(time.RFC3339Nano)})
		}
		e, end, err := s.payloads.enlarge(e, s.r)
		if err != nil {
			continue
		}
		e, accepted := s.callers.call(e)
		v := s.Dispatcher.Hold()
		err = s.Dispatcher.Publish(s.T.Context(), v.ByName("ns", "c0"), e)
		v.Release()
		end()
		accepted(err)
		if err == nil {
			s.accepted = append(s.accepted, e)
		}
		time.Sleep(time.Duration(s.r.IntN(100)) * time.Millisecond)
	}
}

// settle waits until all records are acked. If faults were injected, it first starts a new process.
func (s *simulation) settle() {
	s.T.Helper()
	if s.faults != NoFaults {
		s.next()
	}
	const long = 48 * time.Hour
	for began := time.Now(); ; {
		left := int64(0)
		for i := range s.length {
			left += s.Lag(fmt.Sprintf("c%d", i), fmt.Sprintf("u%d", i))
		}
		if left == 0 {
			return
		}
		if time.Since(began) > long {
			s.T.Fatalf("seed %d: %d records are left after %v in which nothing failed", s.seed, left, long)
		}
		time.Sleep(max(time.Second, time.Since(began)/16))
	}
}

// collect counts the stored dead letters.
func (s *simulation) collect() {
	s.T.Helper()
	for i := range s.length {
		for _, l := range s.Letters(channel.DeadLetterQuery{Channel: fmt.Sprintf("ns/c%d", i), Limit: 1 << 20}) {
			s.dead[l.ID]++
			s.at[i].buried[l.ID] = true
			if strings.Count(l.Type, ">") != i || l.Destination != fmt.Sprintf("http://s%d", i) {
				s.T.Errorf("seed %d: dead letter %+v is kept of step %d", s.seed, l, i)
			}
		}
	}
}

func (s *simulation) check() {
	more := sum(s.arrived) + sum(s.dead) - len(s.accepted)
	for _, e := range s.accepted {
		if s.arrived[e.ID]+s.dead[e.ID] == 0 {
			s.T.Errorf("seed %d: event %s was accepted and lost", s.seed, e.ID)
		}
	}
	if s.faults != AllFaults {
		if more > s.again {
			s.T.Errorf("seed %d: %d deliveries too many, but %d records at most were in flight in a crash", s.seed, more, s.again)
		}
		for i := 0; i < s.length && s.table[i].Ordered; i++ {
			s.checkOrder(i)
		}
	}
	if s.faults == NoFaults {
		for i := range s.at {
			s.checkAttempts(i)
		}
	}
	if s.T.Failed() {
		s.T.Logf("seed %d: %d steps, %d processes, %d events accepted; %d arrivals, %d dead letters",
			s.seed, s.length, s.starts, len(s.accepted), sum(s.arrived), sum(s.dead))
	}
}

// checkOrder checks that step i received and answered each key's events in the order of their posts, and that no repeat of an old event
// came last. It ignores the answer order of events that became dead letters, because a crash or a redrive may have delivered them again.
func (s *simulation) checkOrder(i int) {
	log := s.at[i]
	last, done := map[string]*event.Event{}, map[string]*event.Event{}
	skipped := map[string]bool{} // keys with a dead letter before step i
	for _, e := range s.accepted {
		key := e.Get("partitionkey")
		if slices.ContainsFunc(s.at[:i], func(earlier stepLog) bool { return earlier.buried[e.ID] }) {
			skipped[key] = true
			continue
		}
		if _, came := log.first[e.ID]; key == "" || i > 0 && (!came || s.settled != nil) {
			continue
		}
		if at, answered := log.done[e.ID]; answered && s.settled == nil && !log.buried[e.ID] {
			if before := done[key]; before != nil && log.done[before.ID] > at {
				s.T.Errorf("seed %d: step %d answered event %s of key %s before %s", s.seed, i, e.ID, key, before.ID)
			}
			done[key] = e
		}
		if before := last[key]; before != nil && log.first[before.ID] > log.first[e.ID] {
			s.T.Errorf("seed %d: step %d got event %s of key %s before %s", s.seed, i, e.ID, key, before.ID)
		}
		last[key] = e
	}
	for _, e := range s.accepted {
		if key := e.Get("partitionkey"); s.settled == nil && !skipped[key] && log.latest[key] == e.ID && last[key] != nil && last[key] != e {
			s.T.Errorf("seed %d: step %d ended key %s on event %s, and not on %s", s.seed, i, key, e.ID, last[key].ID)
		}
	}
}

// countedFailures returns an event's failures at step i that use up attempts. A 429 does not use up an unrepeatable step's only attempt.
func (s *simulation) countedFailures(i int, id string) []egress.Result {
	step := s.table[i].Subscriptions[0]
	return slices.DeleteFunc(slices.Clone(s.at[i].failed[id]), func(r egress.Result) bool {
		return step.Unrepeatable && step.Policy.Retry == 0 && r.Status == 429
	})
}

// checkAttempts checks that each event had exactly the attempts at step i that the policy allows.
func (s *simulation) checkAttempts(i int) {
	log, retry := s.at[i], s.table[i].Subscriptions[0].Policy.Retry
	for id := range log.first {
		failed := s.countedFailures(i, id)
		final := slices.IndexFunc(failed, func(r egress.Result) bool { return !egress.Retryable(r) })
		switch {
		case log.buried[id] && log.answered[id] == 0 && (len(failed) == retry+1 || final == len(failed)-1) && len(failed) > 0:
		case !log.buried[id] && log.answered[id] == 1 && len(failed) <= retry && final < 0:
		default:
			s.T.Errorf("seed %d: event %s at step %d with %d retries: %d answers, %d failures (the first final one at %d), dead-lettered %t",
				s.seed, id, i, retry, log.answered[id], len(failed), final, log.buried[id])
		}
	}
}

func sum(m map[string]int) (n int) {
	for _, c := range m {
		n += c
	}
	return n
}

func TestIntent_NoSimulatedHistoryRepeatsACallOrLosesAnEvent(t *testing.T) {
	Simulate(t, 60, func(t *testing.T, seed uint64) {
		s, payloads := newSimulation(t, seed), NewMemoryPayloads(t)
		s.adjust = func(c *channel.Config) { c.Claims = payloads.Claims }
		for _, c := range s.table {
			c.Subscriptions[0].Policy.Delay %= 3 * time.Second // keep retries short: duplicates are detected for only an hour
		}
		at := s.r.IntN(s.length)
		step := s.table[at].Subscriptions[0]
		step.Unrepeatable, step.Policy.Retry = true, int(seed/3%2)
		s.run()
		for id := range s.at[at].first {
			if calls := s.at[at].answered[id] + len(s.countedFailures(at, id)); calls > 1+step.Policy.Retry {
				t.Errorf("seed %d: step %d has %d retries, and has got event %s %d times", seed, at, step.Policy.Retry, id, calls)
			}
		}
	})
}

// The guarantees of the basic simulation, including per-key order, must also hold for logs with several partitions.
func TestPartitions_LoseNoEventInAnySimulatedHistory(t *testing.T) {
	n := uint64(600)
	if RaceEnabled || testing.Short() {
		n = 120
	}
	Simulate(t, n, func(t *testing.T, seed uint64) {
		s := newSimulation(t, seed)
		for i, c := range s.table {
			c.Partitions = 1 + (int(seed)+i)%4
		}
		s.between = func(b backend.Backend) backend.Backend {
			all := swapbackend.New(swapbackend.Config{Home: func(string) string { return "a" }})
			if err := all.Add("a", b); err != nil {
				t.Error(err)
			}
			for _, c := range s.table {
				if err := all.Set(c.Log().Name, swapbackend.Place{Home: "a", Ordered: c.Ordered, Partitions: c.Partitions}); err != nil {
					t.Error(err)
				}
			}
			return all
		}
		s.run()
	})
}
