package kafkabackend

import (
	"fmt"
	"log/slog"
	"math"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/internal/admin/capacity"
)

// seedOfLoad is the environment variable that sets the random seed of the tests in this file.
const seedOfLoad = "LOAD_SEED"

// fleet simulates a whole installation in virtual time: dispatchers and brokers in zones, and flows under constant load.
//
// It runs the real code for leader choice (rank), for failure detection and handover (membership and role, on a sample of the
// groups), and for scaling (capacity.Plan). Events are modelled as a stream with a measured CPU cost. A dead broker's partitions
// are unavailable until another broker leads them. Messages are exchanged once per heartbeat, so steps that really take
// milliseconds take seconds here.
type fleet struct {
	t    *testing.T
	rnd  *rand.Rand
	plan *capacity.Plan
	// micros is the CPU time per event, in microseconds. resting is the number of cores that an idle dispatcher uses.
	micros, resting float64

	// topic is the view of live processes and their groups. One copy serves all dispatchers, since all read the same messages.
	topic  *membership
	offset int64
	beat   int // heartbeats since the start of the simulation
	says   []message
	seq    uint64
	all    []*dispatcher // includes dispatchers that have stopped
	roles  map[string]map[string]*role
	due    []func() // actions to run at the next heartbeat

	flows  []flow
	nodes  []node
	moving []int // indexes of the flows whose new leader has not started delivering yet
	ended  float64
	worst  time.Duration // longest time that any flow delivered nothing
}

// dispatcher is a simulated dispatcher process.
type dispatcher struct {
	id      string
	zone    int
	up      bool // the process is running
	cutOff  int  // heartbeat number until which the brokers are unreachable
	entered bool // the process has entered the groups and may lead them
	leaving bool
	seq     uint64
	says    []message
	used    float64 // core seconds, since the last sample
	ended   float64 // events processed
}

// flow is a simulated flow. Only its first channel is modelled.
type flow struct {
	name    string
	rate    float64 // events per second
	waiting float64
	leader  *dispatcher // nil while there is no leader
	rank    uint64      // the leader's rank
	begins  bool        // the new leader is still waiting for the other members
	last    int         // heartbeat number of the last delivery
	at      int         // index of the broker that leads the flow's partition
	back    int         // heartbeat number at which the partition is available again
}

// node is a simulated broker.
type node struct {
	zone int
	up   bool
}

const (
	beatOfFleet = 6 * time.Second / beatsPerAckWait // the heartbeat interval at the default AckWait
	// electionTakes is how long a dead broker's partitions have no leader. It is the default of broker.session.timeout.ms.
	electionTakes = 9 * time.Second
	// failOver is how long a flow may stand still when a dispatcher or a broker dies.
	failOver = 15 * time.Second
)

// sampledGroups are the few consumer groups for which leader changes are simulated in full. Their timing is applied to all flows.
var sampledGroups = func() (all []string) {
	for i := range 16 {
		all = append(all, fmt.Sprint("sampled-", i))
	}
	return all
}()

func beats(d time.Duration) int { return int(math.Ceil(float64(d) / float64(beatOfFleet))) }

// newFleet builds the fleet that the capacity plan proposes for l. If number is not 0, it replaces the planned dispatcher count.
func newFleet(t *testing.T, seed uint64, l capacity.Load, number int) *fleet {
	t.Helper()
	rnd := rand.New(rand.NewPCG(seed, 1))
	f := &fleet{t: t, rnd: rnd, roles: make(map[string]map[string]*role), flows: make([]flow, l.Channels/l.Steps)}
	var sum float64
	for i := range f.flows {
		// Cap each flow at ten times the typical rate, because a busier flow would need several partitions.
		f.flows[i] = flow{name: fmt.Sprint("flow-", i), rate: min(10, math.Exp(rnd.NormFloat64()))}
		sum += f.flows[i].rate
	}
	for i := range f.flows {
		f.flows[i].rate *= l.Events / sum
		l.Hottest = max(l.Hottest, f.flows[i].rate)
	}
	var err error
	if f.plan, err = l.Plan(); err != nil {
		t.Fatal(err)
	}
	if f.plan.Partitions > 1 {
		t.Fatalf("the busiest flow gets %.0f events/s, and needs partitions", l.Hottest)
	}
	f.micros = 1e6 / f.plan.Dispatchers.PerCore
	f.resting = (f.plan.Dispatchers.Busy - l.Events*f.micros/1e6) / float64(f.plan.Dispatchers.Number)
	for i := range f.plan.Brokers.Number {
		f.nodes = append(f.nodes, node{i % l.Zones, true})
	}
	for i := range f.flows {
		f.flows[i].at = rnd.IntN(len(f.nodes))
	}
	for _, g := range sampledGroups {
		f.roles[g] = make(map[string]*role)
	}
	f.topic = newMembership(listener{f}, 6*time.Second, slog.New(slog.DiscardHandler))
	f.topic.me, f.topic.incomplete = "observer", false
	f.says = []message{{Kind: msgJoin}}
	if number == 0 {
		number = f.plan.Dispatchers.Number
	}
	for range number {
		f.start()
	}
	for range 10 { // let the dispatchers divide the work
		f.step()
	}
	for i := range f.flows {
		f.flows[i].waiting = 0
	}
	f.worst = 0
	return f
}

// start adds a dispatcher to the zone that has the fewest.
func (f *fleet) start() {
	there := make([]int, f.plan.Load.Zones)
	for _, d := range f.all {
		if d.up {
			there[d.zone]++
		}
	}
	d := &dispatcher{up: true, zone: slices.Index(there, slices.Min(there))}
	f.all = append(f.all, d)
	f.join(d)
}

// join makes d join the fleet under a new identity.
func (f *fleet) join(d *dispatcher) {
	d.id = fmt.Sprint("dispatcher-", f.rnd.Uint64())
	d.seq, d.entered = 0, false
	d.says = []message{{Kind: msgJoin, Clock: f.topic.clock}}
	enter := func() {
		for _, g := range sampledGroups {
			r := &role{me: d.id}
			f.roles[g][d.id] = r
			f.act(g, d, r, r.enterOrExit(true))
		}
	}
	f.due = append(f.due, func() { f.due = append(f.due, enter) }) // enter two heartbeats later, once all peers have announced their groups
}

// act simulates localGroup.act: it performs the given duties for dispatcher d in group g. Messages arrive at the next heartbeat.
func (f *fleet) act(g string, d *dispatcher, r *role, do duties) {
	if do&doRetire != 0 {
		f.due = append(f.due, func() { f.act(g, d, r, r.finished()) }) // simulates the assigner's final commit
	}
	if do&doGreet != 0 {
		f.due = append(f.due, func() {
			if to, l := f.find(r.leader), f.roles[g][r.leader]; to != nil && l != nil && l.leading {
				f.act(g, to, l, l.hello(d.id))
			}
		})
	}
	say := func(kind string) { d.says = append(d.says, message{Kind: kind, Groups: []string{g}}) }
	switch {
	case do&doEnter != 0:
		say(msgEnter)
	case do&doResign != 0:
		say(msgResign)
	case do&doExit != 0:
		say(msgExit)
	case d.leaving:
		if next := r.enterOrExit(false); next != 0 {
			f.act(g, d, r, next)
		}
	}
}

func (f *fleet) find(id string) *dispatcher {
	i := slices.IndexFunc(f.all, func(d *dispatcher) bool { return d.id == id && d.up })
	if i < 0 {
		return nil
	}
	return f.all[i]
}

// left reports whether a leaving dispatcher has handed over all its groups.
func (f *fleet) left(d *dispatcher) bool {
	return d.leaving && !slices.ContainsFunc(sampledGroups, func(g string) bool { return f.roles[g][d.id] != nil })
}

// leave shuts a dispatcher down gracefully, as in a scale-down.
func (f *fleet) leave(d *dispatcher) {
	d.leaving = true
	for _, g := range sampledGroups {
		if r := f.roles[g][d.id]; r != nil {
			f.act(g, d, r, r.enterOrExit(false))
		}
	}
}

// listener is the simulation's membershipListener.
type listener struct{ f *fleet }

func (l listener) sendLocked(m ...message) { l.f.says = append(l.f.says, m...) }
func (listener) announcement() message     { return message{Kind: msgAnnounce} }
func (listener) heard(string, *message)    {}
func (listener) ownBeatRead()              {}
func (listener) admitted()                 {}
func (l listener) expelled()               { l.f.t.Error("the observer was expelled") }
func (l listener) changed(g string, c change) {
	f := l.f
	for _, d := range f.all {
		if r := f.roles[g][d.id]; r != nil && d.up && f.beat >= d.cutOff {
			f.act(g, d, r, r.change(&c))
		}
	}
	if c.exited != "" {
		delete(f.roles[g], c.exited)
	}
	if g != sampledGroups[0] {
		return
	}
	for _, d := range f.all {
		switch d.id {
		case c.entered:
			d.entered = true
			for i := range f.flows {
				if r := rank(d.id, f.flows[i].name); f.flows[i].leader == nil || r > f.flows[i].rank {
					f.lead(i, d, r)
				}
			}
		case c.resigned, c.exited:
			if !d.entered {
				continue
			}
			d.entered = false
			for i := range f.flows {
				if f.flows[i].leader == d {
					f.flows[i].leader, f.flows[i].rank = nil, 0
					for _, next := range f.all {
						if next.entered {
							if r := rank(next.id, f.flows[i].name); r > f.flows[i].rank {
								f.lead(i, next, r)
							}
						}
					}
				}
			}
		}
	}
}

// lead makes d the leader of flow i. Delivery resumes once the handover is complete.
func (f *fleet) lead(i int, d *dispatcher, r uint64) {
	w := &f.flows[i]
	w.leader, w.rank = d, r
	if !w.begins {
		w.begins = true
		f.moving = append(f.moving, i)
	}
}

// step advances the simulation by one heartbeat interval.
func (f *fleet) step() {
	f.beat++
	f.topic.clock += beatOfFleet.Milliseconds()
	due := f.due
	f.due = nil
	for _, do := range due {
		do()
	}
	for _, d := range f.all {
		if d.up && d.cutOff == f.beat {
			f.join(d) // the others declared d dead, so it rejoins under a new ID
		}
		if d.up && f.beat >= d.cutOff {
			d.seq++
			f.store(d.id, d.seq, append(d.says, message{Kind: msgBeat}))
			d.says = nil
		}
	}
	said := f.says
	f.says = nil
	f.seq++
	f.store(f.topic.me, f.seq, append(said, message{Kind: msgBeat}))
	f.begin()
	f.deliver()
}

func (f *fleet) store(from string, seq uint64, m []message) {
	f.offset++
	f.topic.apply(f.offset, f.topic.clock, &envelope{From: from, Seq: seq, Messages: m})
}

// begin resumes delivery for the flows that changed leader. It does nothing while any group's new leader has yet to start.
func (f *fleet) begin() {
	for _, roles := range f.roles {
		for _, r := range roles {
			if r.leading && !r.begun {
				return
			}
		}
	}
	for _, i := range f.moving {
		f.flows[i].begins = false
	}
	f.moving = f.moving[:0]
}

// works reports whether a flow's events are delivered.
func (f *fleet) works(w *flow) bool {
	return w.leader != nil && !w.begins && w.leader.up && f.beat >= w.leader.cutOff && f.beat >= w.back
}

// deliver simulates the arrival and processing of events for one heartbeat interval. An overloaded leader passes its excess to
// other dispatchers.
func (f *fleet) deliver() {
	seconds := beatOfFleet.Seconds()
	most := (float64(f.plan.Load.Cores) - f.resting) * 1e6 / f.micros * seconds
	wanted := make(map[*dispatcher]float64)
	for i := range f.flows {
		w := &f.flows[i]
		w.waiting += w.rate * seconds
		if f.works(w) {
			wanted[w.leader] += w.waiting
			f.worst = max(f.worst, time.Duration(f.beat-w.last-1)*beatOfFleet)
			w.last = f.beat
		}
	}
	var over, spare, total float64
	for _, d := range f.all {
		if d.up && f.beat >= d.cutOff && d.entered {
			over += max(0, wanted[d]-most)
			spare += max(0, most-wanted[d])
			total += min(most, wanted[d])
		}
	}
	given := 0.0 // fraction of the excess load that other dispatchers take over
	if over > 0 {
		given = min(1, spare/over)
	}
	total += given * over
	up := 0
	for _, n := range f.nodes {
		if n.up {
			up++
		}
	}
	brokers := float64(up*f.plan.Brokers.Cores) * f.plan.Brokers.PerCore * seconds
	slowed := min(1, brokers/max(total, 1))
	for i := range f.flows {
		w := &f.flows[i]
		if !f.works(w) {
			continue
		}
		own := min(1, most/max(wanted[w.leader], 1e-9))
		done := w.waiting * (own + (1-own)*given) * slowed
		w.waiting -= done
		f.ended += done
	}
	for _, d := range f.all {
		if d.up && f.beat >= d.cutOff && d.entered {
			did := min(most, wanted[d])
			if spare > 0 {
				did += max(0, most-wanted[d]) / spare * given * over
			}
			d.used += did*slowed*f.micros/1e6 + f.resting*seconds
			d.ended += did * slowed
		}
	}
}

// behind returns the backlog as a duration: the number of waiting events divided by their arrival rate.
func (f *fleet) behind() time.Duration {
	var waiting float64
	for i := range f.flows {
		waiting += f.flows[i].waiting
	}
	return time.Duration(waiting / f.plan.Load.Events * float64(time.Second))
}

// run advances the simulation by d.
func (f *fleet) run(d time.Duration) {
	for range beats(d) {
		f.step()
	}
}

func (f *fleet) any() *dispatcher {
	up := slices.DeleteFunc(slices.Clone(f.all), func(d *dispatcher) bool { return !d.up || d.leaving || f.beat < d.cutOff })
	return up[f.rnd.IntN(len(up))]
}

// kill stops the selected brokers, or restarts them if up is true.
func (f *fleet) kill(up bool, which func(i int, n node) bool) {
	for i := range f.nodes {
		if which(i, f.nodes[i]) {
			f.nodes[i].up = up
		}
	}
	for i := range f.flows {
		if w := &f.flows[i]; !f.nodes[w.at].up {
			for !f.nodes[w.at].up {
				w.at = (w.at + 1) % len(f.nodes)
			}
			w.back = f.beat + beats(electionTakes)
		}
	}
}

// troubles lists the failures to inject into a fleet, each with its recovery.
var troubles = []struct {
	name string
	do   func(f *fleet) (end func())
}{
	{"a dispatcher dies, and another takes its place", func(f *fleet) func() {
		f.any().up = false
		return f.start
	}},
	{"a dispatcher is taken for dead, and comes back", func(f *fleet) func() {
		f.any().cutOff = f.beat + beats(time.Minute/2)
		return func() {}
	}},
	{"a broker dies, and its partitions move", func(f *fleet) func() {
		dead := f.rnd.IntN(len(f.nodes))
		f.kill(false, func(i int, _ node) bool { return i == dead })
		return func() { f.kill(true, func(i int, _ node) bool { return i == dead }) }
	}},
	{"a dispatcher is scaled away, and another comes", func(f *fleet) func() {
		d := f.any()
		f.leave(d)
		return func() { d.up = false; f.start() }
	}},
	{"a zone is lost", func(f *fleet) func() {
		zone, lost := f.rnd.IntN(f.plan.Load.Zones), 0
		for _, d := range f.all {
			if d.up && d.zone == zone {
				d.up = false
				lost++
			}
		}
		f.kill(false, func(_ int, n node) bool { return n.zone == zone })
		return func() {
			f.kill(true, func(_ int, n node) bool { return n.zone == zone })
			for range lost {
				f.start()
			}
		}
	}},
}

// largeLoad returns the largest simulated load, divided by the given number to make tests faster.
func largeLoad(part int) capacity.Load {
	return capacity.Load{
		Events: 1_000_000 / float64(part), Channels: 100_000 / part, Size: 1 << 10, Steps: 5, Mode: capacity.Always, Broker: capacity.Kafka,
		Cores: 2, Zones: 3, Copies: 3,
	}
}

func seedsOfLoad(t *testing.T) []uint64 {
	t.Helper()
	if s := os.Getenv(seedOfLoad); s != "" {
		seed, err := strconv.ParseUint(s, 10, 64)
		must(t, err)
		return []uint64{seed}
	}
	n := 1
	if long() {
		n = 20
	}
	seeds := make([]uint64, n)
	for i := range seeds {
		seeds[i] = rand.Uint64()
	}
	return seeds
}

// The fleet that "sidestep capacity" proposes must keep up with its load through every failure. A fleet a third as large must
// fall behind.
func TestAFleetOfTheCalculatedSizeCarriesItsLoad(t *testing.T) {
	t.Parallel()
	part := 10
	if long() {
		part = 1
	}
	for _, seed := range seedsOfLoad(t) {
		f := newFleet(t, seed, largeLoad(part), 0)
		failed := func(format string, a ...any) { t.Errorf("%s=%d: %s", seedOfLoad, seed, fmt.Sprintf(format, a...)) }
		f.run(2 * time.Minute)
		if b := f.behind(); b > 2*beatOfFleet {
			failed("in peace it is %v behind", b)
		}
		for _, i := range append(f.rnd.Perm(len(troubles)), f.rnd.Perm(len(troubles))...) {
			f.worst = 0
			end := troubles[i].do(f)
			f.run(2 * time.Minute)
			during := f.behind()
			end()
			f.run(2 * time.Minute)
			if b := f.behind(); during > 2*beatOfFleet || b > 2*beatOfFleet {
				failed("%s: two minutes later it is %v behind, and %v when that is over", troubles[i].name, during, b)
			}
			if f.worst > failOver {
				failed("%s: a flow stood still for %v", troubles[i].name, f.worst)
			}
			t.Logf("%s: no flow stood still for more than %v", troubles[i].name, f.worst)
		}
		small := newFleet(t, seed, largeLoad(part), f.plan.Dispatchers.Number/3)
		if small.run(5 * time.Minute); small.behind() < time.Minute/2 {
			failed("%d dispatchers carry what %d were calculated for", f.plan.Dispatchers.Number/3, f.plan.Dispatchers.Number)
		}
	}
}

// A fleet of two dispatchers must scale up to the calculated size, and back down when the load drops.
func TestAFleetScalesToTheCalculatedSize(t *testing.T) {
	t.Parallel()
	for _, seed := range seedsOfLoad(t) {
		l := largeLoad(20)
		l.Cores = 1 // use one core, so that the autoscaler and the capacity plan aim at the same CPU use
		f := newFleet(t, seed, l, 2)
		need := int(math.Ceil(f.plan.Dispatchers.Busy / capacity.Busy))
		limits := capacity.Limits{Min: 2, Max: 10 * need}
		var past capacity.Past
		number := 2
		scale := func(most time.Duration) {
			const every = 15 * time.Second
			for range int(most / every) {
				f.run(every)
				s := capacity.Sample{At: time.UnixMilli(f.topic.clock), Number: number, Waiting: int64(f.behind().Seconds() * f.plan.Load.Events)}
				for _, d := range f.all {
					if f.left(d) {
						d.up = false
					}
					if d.up && d.entered {
						took := float64(beats(every)) * beatOfFleet.Seconds()
						s.Reports = append(s.Reports, capacity.Report{Cores: d.used / took, Events: d.ended / took})
					}
					d.used, d.ended = 0, 0
				}
				var d capacity.Decision
				d, past = limits.Decide(past, s)
				for ; number < d.Number; number++ {
					f.start()
				}
				for ; number > d.Number; number-- {
					f.leave(f.any())
				}
			}
		}
		scale(time.Hour)
		if b := f.behind(); b > 2*beatOfFleet || number < need || number > need*3/2+1 {
			t.Errorf("%s=%d: %d dispatchers are %v behind, and %d are needed", seedOfLoad, seed, number, b, need)
		}
		for i := range f.flows {
			f.flows[i].rate /= 4
		}
		f.plan.Load.Events /= 4
		f.worst = 0
		scale(time.Hour)
		if b := f.behind(); b > 2*beatOfFleet || number > need/2 || f.worst > 4*beatOfFleet {
			t.Errorf("%s=%d: at night there are %d, %v behind, and a flow stood still for %v", seedOfLoad, seed, number, b, f.worst)
		}
	}
}
