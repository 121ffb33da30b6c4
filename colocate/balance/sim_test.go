package balance

import (
	"math"
	"math/rand/v2"
	"strconv"
	"time"
)

// workload is a random sequence of chains. All compared policies get the same workload.
type workload struct {
	ours, background []chain
}

type chain struct {
	at    time.Duration
	costs [2]time.Duration
}

type experiment struct {
	load       float64 // fraction of the total capacity of all pods
	background float64 // fraction of the load that the dispatcher does not route
	slots      int     // concurrent calls that each step of a pod accepts
	cost       time.Duration
	oneWay     time.Duration
	payload    int64
	rate       float64 // bytes per second; 0 means unlimited
	chains     int
	pinned     bool
	dist       string
	predict    bool
	pods       int // 2 if zero
	fronts     int // number of dispatchers; 1 if zero
}

func (e *experiment) size() int { return or(e.pods, 2) }

func exp(r *rand.Rand, mean time.Duration, dist string) time.Duration {
	switch dist {
	case "det":
		return mean
	case "uni":
		return time.Duration((0.5 + r.Float64()) * float64(mean))
	}
	return time.Duration(r.ExpFloat64() * float64(mean))
}

func (e *experiment) workload(seed uint64) *workload {
	r := rand.New(rand.NewPCG(seed, 1))
	rate := e.load * float64(e.size()*e.slots) / float64(e.cost) // chains per ns
	gen := func(n int, rate float64, until time.Duration) (cs []chain) {
		var at float64
		if rate == 0 {
			return nil
		}
		for i := 0; n == 0 || i < n; i++ {
			at += r.ExpFloat64() / rate
			if until > 0 && time.Duration(at) > until {
				break
			}
			cs = append(cs, chain{time.Duration(at), [2]time.Duration{exp(r, e.cost/10, e.dist), exp(r, e.cost, e.dist)}})
		}
		return cs
	}
	ours := gen(e.chains, rate*(1-e.background), 0)
	return &workload{ours, gen(0, rate*e.background, ours[len(ours)-1].at)}
}

type kind uint8

const (
	arriveDispatcher kind = iota
	arrivePod
	finishStep
	giveUp
	answer
)

type event struct {
	at  time.Duration
	seq uint64
	k   kind
	gen uint32
	j   *job
}

type job struct {
	chain
	bg         bool
	pod        int
	step       int
	gen        uint32
	waiting    bool
	spill      bool // whether the pod returned the job to the dispatcher
	handed     bool
	spillAfter time.Duration
	choice     Choice
	entered    time.Duration
	report     Report
	front      *front
}

type station struct {
	slots, busy, waiting int
	queue                []*job
	service              average
}

type simPod struct {
	steps   [2]station
	in, out time.Duration // when each direction of the link becomes free
}

const (
	alwaysLocal = iota
	alwaysRemote
	balanced
	perStep // a pod is chosen again before each step
	compared
)

// front is a simulated dispatcher.
type front struct {
	chains, last *Set
}

type sim struct {
	e      *experiment
	policy int
	now    time.Duration
	seq    uint64
	heap   []event
	pods   []*simPod
	fronts []*front
	done   []time.Duration
	warm   time.Duration
	spills int
}

var steps = [2]string{"9101", "9102"}

func (s *sim) push(at time.Duration, k kind, j *job) {
	s.seq++
	s.heap = append(s.heap, event{at, s.seq, k, j.gen, j})
	i := len(s.heap) - 1
	for i > 0 {
		p := (i - 1) / 2
		if !s.less(i, p) {
			break
		}
		s.heap[i], s.heap[p] = s.heap[p], s.heap[i]
		i = p
	}
}

func (s *sim) less(i, j int) bool {
	a, b := &s.heap[i], &s.heap[j]
	return a.at < b.at || a.at == b.at && a.seq < b.seq
}

func (s *sim) pop() event {
	e := s.heap[0]
	n := len(s.heap) - 1
	s.heap[0] = s.heap[n]
	s.heap[n] = event{}
	s.heap = s.heap[:n]
	i := 0
	for {
		c := 2*i + 1
		if c >= n {
			break
		}
		if c+1 < n && s.less(c+1, c) {
			c++
		}
		if !s.less(c, i) {
			break
		}
		s.heap[i], s.heap[c] = s.heap[c], s.heap[i]
		i = c
	}
	return e
}

func (e *experiment) run(w *workload, policy int, seed uint64) ([]time.Duration, *sim) {
	s := &sim{e: e, policy: policy}
	r := rand.New(rand.NewPCG(seed, 2))
	var replicas []Replica
	for i := range e.size() {
		p := &simPod{}
		p.steps[0].slots, p.steps[1].slots = e.slots, e.slots
		s.pods = append(s.pods, p)
		replicas = append(replicas, Replica{ID: "p" + strconv.Itoa(i)})
	}
	for range or(e.fronts, 1) {
		b, err := New(Config{Now: func() time.Time { return time.Unix(0, 0).Add(s.now) }, Rand: r.Uint64, BytesPerSecond: e.rate, RoundTrip: 2 * e.oneWay})
		if err != nil {
			panic(err)
		}
		s.fronts = append(s.fronts, &front{chains: b.NewSet(replicas...), last: b.NewSet(replicas...)})
	}
	for i := range w.ours {
		s.push(w.ours[i].at, arriveDispatcher, &job{chain: w.ours[i], front: s.fronts[i%len(s.fronts)]})
	}
	for i := range w.background {
		s.push(w.background[i].at, arrivePod, &job{chain: w.background[i], bg: true})
	}
	s.warm = w.ours[len(w.ours)/10].at
	for len(s.heap) > 0 {
		ev := s.pop()
		s.now = ev.at
		s.handle(ev)
	}
	return s.done, s
}

func (s *sim) link(busy *time.Duration) time.Duration {
	if s.e.rate == 0 || s.e.payload == 0 {
		return s.now
	}
	start := max(s.now, *busy)
	*busy = start + time.Duration(float64(s.e.payload)/s.e.rate*1e9)
	return *busy
}

func (s *sim) send(j *job, k Choice) {
	j.choice = k
	j.pod, _ = strconv.Atoi(k.Replica()[1:])
	s.push(s.link(&s.pods[j.pod].in)+s.e.oneWay, arrivePod, j)
}

func (s *sim) handle(ev event) {
	j := ev.j
	switch ev.k {
	case arriveDispatcher:
		var c Choice
		switch {
		case s.e.pinned:
			c, _ = j.front.chains.Pick("", "p1")
		case s.policy == perStep:
			c, _ = j.front.last.HandOff(steps[0], s.e.payload)
		default:
			c, _ = j.front.chains.Pick("")
		}
		s.begin(j, c)
	case arrivePod:
		j.entered = s.now
		s.place(j)
	case finishStep:
		st := &s.pods[j.pod].steps[j.step]
		st.busy--
		st.service.add(j.costs[j.step].Seconds())
		s.next(st)
		j.step++
		switch {
		case j.step == 2:
			s.leave(j)
		case (s.policy == alwaysRemote || s.policy == perStep) && !j.bg:
			j.spill = true
			s.leave(j)
		default:
			s.place(j)
		}
	case giveUp:
		if j.waiting && j.gen == ev.gen {
			j.waiting = false
			s.pods[j.pod].steps[j.step].waiting--
			j.spill = true
			s.leave(j)
		}
	case answer:
		j.choice.Done(Outcome{Result: Succeeded, Report: &j.report, Bytes: s.bytes()})
		if !j.spill {
			if j.at >= s.warm {
				s.done = append(s.done, s.now-j.at)
			}
			return
		}
		s.spills++
		j.spill, j.handed = false, true
		exclude := []string{j.choice.Replica()}
		if s.policy == perStep {
			exclude = nil
		}
		c, ok := j.front.last.HandOff(steps[1], s.e.payload, exclude...)
		if !ok {
			panic("nobody")
		}
		j.spillAfter = math.MaxInt64
		s.send(j, c)
	}
}

// begin sends a chain to its first pod.
func (s *sim) begin(j *job, c Choice) {
	j.spillAfter = math.MaxInt64
	if s.policy == balanced {
		j.spillAfter = j.front.last.SpillAfter(c.Replica(), steps[1], s.e.payload, time.Hour)
	}
	s.send(j, c)
}

func (s *sim) bytes() int64 { return max(1024, 2*s.e.payload) }

func (s *sim) place(j *job) {
	st := &s.pods[j.pod].steps[j.step]
	if st.busy < st.slots {
		st.busy++
		s.push(s.now+j.costs[j.step], finishStep, j)
		return
	}
	if j.step == 1 && !j.bg && !j.handed {
		expected := time.Duration(float64(st.waiting+1) * st.service.v / float64(st.slots) * 1e9)
		if j.spillAfter == 0 || s.e.predict && expected > j.spillAfter {
			j.spill = true
			s.leave(j)
			return
		}
		if j.spillAfter < time.Hour && !s.e.predict {
			j.gen++
			s.push(s.now+j.spillAfter, giveUp, j)
		}
	}
	j.waiting = true
	st.waiting++
	st.queue = append(st.queue, j)
}

func (s *sim) next(st *station) {
	for len(st.queue) > 0 && st.busy < st.slots {
		j := st.queue[0]
		st.queue = st.queue[1:]
		if !j.waiting {
			continue
		}
		j.waiting = false
		st.waiting--
		st.busy++
		s.push(s.now+j.costs[j.step], finishStep, j)
	}
}

func (s *sim) leave(j *job) {
	if j.bg {
		return
	}
	p := s.pods[j.pod]
	j.report.Elapsed = s.now - j.entered
	j.report.Steps = j.report.Steps[:0]
	for i := range p.steps {
		st := &p.steps[i]
		j.report.Steps = append(j.report.Steps, Load{steps[i], st.busy, st.waiting, st.slots, time.Duration(st.service.v * 1e9)})
	}
	s.push(s.link(&p.out)+s.e.oneWay, answer, j)
}

// ideal simulates the best case, in which all pods serve one shared queue per step.
func (e *experiment) ideal(w *workload) []time.Duration {
	s := &sim{e: e}
	p := &simPod{}
	p.steps[0].slots, p.steps[1].slots = e.size()*e.slots, e.size()*e.slots
	var extra time.Duration
	if e.rate > 0 {
		extra = time.Duration(float64(e.payload) / e.rate * 1e9)
	}
	s.pods = []*simPod{p}
	for i := range w.ours {
		j := &job{chain: w.ours[i]}
		s.push(j.at+e.oneWay+extra, arrivePod, j)
	}
	for i := range w.background {
		s.push(w.background[i].at, arrivePod, &job{chain: w.background[i], bg: true})
	}
	warm := w.ours[len(w.ours)/10].at
	for len(s.heap) > 0 {
		ev := s.pop()
		s.now = ev.at
		j := ev.j
		switch ev.k {
		case arrivePod:
			j.handed = true
			s.place(j)
		case finishStep:
			st := &p.steps[j.step]
			st.busy--
			s.next(st)
			if j.step++; j.step == 1 {
				s.place(j)
			} else if !j.bg && j.at >= warm {
				s.done = append(s.done, s.now+e.oneWay+extra-j.at)
			}
		}
	}
	return s.done
}
