package balance

import (
	"math"
	"strings"
	"sync"
	"sync/atomic"
	"time"
)

// pod holds the load statistics of one pod. Every Set that contains the pod shares them.
type pod struct {
	id   string
	sets int // number of sets that contain the pod; guarded by Balancer.mu

	// Pick reads these without a lock.
	own    atomic.Int64  // number of chains that this process is running in the pod
	others atomic.Uint64 // float64 bits: number of chains that other processes had in the pod at its last report
	fades  atomic.Int64  // time.Duration: time constant with which a report's weight decays
	seen   atomic.Int64  // when the last report arrived, as a Balancer.now value

	mu      sync.Mutex
	ownThen int64 // this process's chains in the pod when the last report arrived
	steps   []Load
	elapsed average // seconds that a chain takes, network included
	link    link
	rate    float64 // calls per second at the time pod.rated
	rated   time.Duration
}

// rateFades is the time constant of the moving average of a pod's calls per second. A call this old counts 37% (1/e) as much as a new one.
const rateFades = 10 * time.Second

func (p *pod) rateAt(now time.Duration) float64 {
	return p.rate * math.Exp(float64(p.rated-now)/float64(rateFades))
}

// learn updates the statistics with the outcome of one chain.
func (p *pod) learn(now, elapsed time.Duration, o *Outcome) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.rate, p.rated = p.rateAt(now)+1/rateFades.Seconds(), now
	if o.Result == Succeeded {
		p.elapsed.add(elapsed.Seconds())
		p.fades.Store(int64(min(max(time.Duration(fadesAfter*p.elapsed.v*float64(time.Second)), minFade), maxFade)))
	}
	if o.Report == nil {
		return
	}
	if o.Result == Succeeded && o.Report.Elapsed > 0 {
		p.link.learn(elapsed-o.Report.Elapsed, o.Bytes)
	}
	p.ownThen = p.own.Load()
	for i := range p.steps {
		p.steps[i].InFlight, p.steps[i].Queue = 0, 0 // reset first, so that a step missing from the report counts as idle
	}
	total := 0
	for i := range o.Report.Steps {
		s := &o.Report.Steps[i]
		total += s.InFlight + s.Queue
		p.store(s)
	}
	p.others.Store(math.Float64bits(float64(max(0, int64(total)-p.ownThen))))
	p.seen.Store(int64(now))
}

// store saves a copy of a step's load. It tracks at most MaxSteps steps. Entries are never evicted, because a pod's steps do not change.
func (p *pod) store(s *Load) {
	if old := p.step(s.Step); old != nil {
		name := old.Step
		*old = *s
		old.Step = name
		return
	}
	if len(p.steps) < MaxSteps {
		p.steps = append(p.steps, *s)
		p.steps[len(p.steps)-1].Step = strings.Clone(s.Step)
	}
}

func (p *pod) step(name string) *Load {
	for i := range p.steps {
		if p.steps[i].Step == name {
			return &p.steps[i]
		}
	}
	return nil
}

// load estimates the number of chains in the pod.
func (p *pod) load(now time.Duration) float64 {
	own := float64(p.own.Load())
	others := math.Float64frombits(p.others.Load())
	if others == 0 {
		return own
	}
	return own + others*p.worth(now)
}

// worth returns the weight of the last report, which decays from 1 to 0 as the report ages.
func (p *pod) worth(now time.Duration) float64 {
	fades := p.fades.Load()
	if fades == 0 {
		fades = int64(minFade)
	}
	return math.Exp(-float64(max(0, int64(now)-p.seen.Load())) / float64(fades))
}
