package capacity

import (
	"math"
	"testing"
	"time"
)

// fleet simulates dispatchers second by second, as the scaling policy sees them. They deliver new and waiting events as fast as
// their CPUs, their concurrency slots and the step allow.
type fleet struct {
	comes      func(at time.Duration) float64 // incoming events per second
	core       float64                        // events per second that one core handles
	cores      float64                        // cores available to each dispatcher
	step       float64                        // the step's capacity in events per second; 0 is unlimited
	latency    time.Duration                  // the step's response time
	window     float64                        // concurrent calls that one dispatcher may make to the step
	brokerDown func(at time.Duration) bool    // reports whether the broker is down; may be nil
	number     int
	starting   []time.Duration // when each new dispatcher becomes ready
	waiting    float64
	unsent     float64 // events that senders buffer while the broker is down
	delivered  float64
	maxWaiting float64 // largest backlog so far
	changes    []change
}

type change struct {
	at       time.Duration
	from, to int
	reason   Reason
}

// startTakes is how long a new dispatcher needs until it takes events.
const startTakes = 20 * time.Second

func (f *fleet) run(l Limits, most time.Duration) {
	begin := time.Unix(1e9, 0)
	f.starting = nil
	var past Past
	var done, slots float64 // measured since the last sample
	for at := time.Duration(0); at < most; at += time.Second {
		ready := float64(f.number)
		for _, from := range f.starting {
			if at < from {
				ready--
			}
		}
		ready = max(ready, 0)
		brokerDown := f.brokerDown != nil && f.brokerDown(at)
		f.unsent += f.comes(at)
		if !brokerDown {
			f.waiting += f.unsent
			f.unsent = 0
			can := ready * f.cores * f.core
			if f.latency > 0 {
				can = min(can, ready*f.window/f.latency.Seconds())
			}
			if f.step > 0 {
				can = min(can, f.step)
			}
			now := min(f.waiting, can)
			f.waiting -= now
			f.delivered += now
			done += now
			if f.latency > 0 && ready > 0 {
				// A saturated step queues its calls, so all its slots fill up.
				if f.step > 0 && now >= f.step {
					slots = 1
				} else {
					slots = min(1, now*f.latency.Seconds()/(ready*f.window))
				}
			}
		}
		f.maxWaiting = max(f.maxWaiting, f.waiting)
		if at == 0 || at%sampleInterval != 0 {
			continue
		}
		s := Sample{At: begin.Add(at), Number: f.number, Waiting: int64(f.waiting)}
		if brokerDown {
			s.Waiting = -1
		}
		for range int(ready) {
			s.Reports = append(s.Reports, Report{Cores: done / sampleInterval.Seconds() / f.core / ready, Events: done / sampleInterval.Seconds() / ready, Places: slots})
		}
		done = 0
		var d Decision
		if d, past = l.Decide(past, s); d.Number == f.number {
			continue
		}
		f.changes = append(f.changes, change{at, f.number, d.Number, d.Reason})
		for range d.Number - f.number {
			f.starting = append(f.starting, at+startTakes)
		}
		f.number = d.Number
	}
}

// turns counts the scaling changes that reversed the direction of the previous change within the given time.
func (f *fleet) turns(within time.Duration) (n int) {
	for i := 1; i < len(f.changes); i++ {
		a, b := f.changes[i-1], f.changes[i]
		if (a.to > a.from) != (b.to > b.from) && b.at-a.at < within {
			n++
		}
	}
	return n
}

func steady(events float64) func(time.Duration) float64 {
	return func(time.Duration) float64 { return events }
}

func TestABurstIsWorkedOffAndTheFleetShrinksAgain(t *testing.T) {
	t.Parallel()
	f := &fleet{core: 4000, cores: 1, number: 2, comes: func(at time.Duration) float64 {
		if at > 10*time.Minute && at < 15*time.Minute {
			return 20_000
		}
		return 1000
	}}
	f.run(limits, 22*time.Minute)
	if f.waiting > 0 {
		t.Errorf("%.0f events still wait 7 minutes after the burst", f.waiting)
	}
	if f.number < 3 {
		t.Errorf("%d dispatchers are left so soon", f.number)
	}
	// Scaling up must keep the backlog well below the 3.6 million events that two dispatchers alone would build up.
	if f.maxWaiting > 1_200_000 {
		t.Errorf("%.0f events waited", f.maxWaiting)
	}
	f.comes, f.changes = steady(1000), nil
	f.run(limits, time.Hour)
	if f.number != limits.Min || f.turns(10*time.Minute) > 0 {
		t.Errorf("%d dispatchers an hour later, by %+v", f.number, f.changes)
	}
}

func TestADayIsFollowedWithoutFlapping(t *testing.T) {
	t.Parallel()
	f := &fleet{core: 4000, cores: 1, number: 2, comes: func(at time.Duration) float64 {
		wave := (1 - math.Cos(2*math.Pi*at.Hours()/24)) / 2
		ripple := 1 + 0.15*math.Sin(at.Seconds()/97) + 0.1*math.Sin(at.Seconds()/13)
		return (500 + 20_000*wave) * ripple
	}}
	f.run(limits, 48*time.Hour)
	if f.maxWaiting > 60_000 { // three seconds of peak traffic
		t.Errorf("%.0f events waited", f.maxWaiting)
	}
	if n := f.turns(10 * time.Minute); n > 0 || len(f.changes) > 60 {
		t.Errorf("%d turns, %d changes: %+v", n, len(f.changes), f.changes)
	}
}

func TestABrokerThatIsAwayChangesNothing(t *testing.T) {
	t.Parallel()
	brokerDown := func(at time.Duration) bool { return at > 20*time.Minute && at < 40*time.Minute }
	f := &fleet{core: 4000, cores: 1, number: 5, comes: steady(13_000), brokerDown: brokerDown}
	f.run(limits, 39*time.Minute)
	if len(f.changes) > 0 {
		t.Errorf("%+v", f.changes)
	}
	f = &fleet{core: 4000, cores: 1, number: 5, comes: steady(13_000), brokerDown: brokerDown}
	f.run(limits, 55*time.Minute)
	if f.waiting > 0 || f.number <= 5 {
		t.Errorf("a quarter of an hour later %.0f events wait for %d dispatchers", f.waiting, f.number)
	}
}

// Extra dispatchers do not help a slow step. The policy tries them once an hour, and removes them again.
func TestSlowStepsDoNotCallForMoreDispatchers(t *testing.T) {
	t.Parallel()
	for name, f := range map[string]*fleet{
		"it takes so many a second":          {core: 4000, cores: 1, number: 2, comes: steady(500), step: 200},
		"and what it gets waits there":       {core: 4000, cores: 1, number: 2, comes: steady(500), step: 200, latency: time.Second, window: 256},
		"it is slow and the fleet was large": {core: 4000, cores: 1, number: 9, comes: steady(500), step: 200, latency: time.Second, window: 256},
	} {
		f.run(limits, 3*time.Hour)
		ups := 0
		for _, c := range f.changes {
			if c.to > c.from {
				ups++
			}
		}
		if ups > 3 || f.number > 3 {
			t.Errorf("%s: %d dispatchers, by %+v", name, f.number, f.changes)
		}
	}
}

// A slow step with unlimited concurrency gains throughput from more dispatchers.
func TestAStepThatTakesMoreAtATimeGetsIt(t *testing.T) {
	t.Parallel()
	f := &fleet{core: 4000, cores: 1, number: 2, comes: steady(600), latency: 2 * time.Second, window: 256}
	f.run(limits, 2*time.Hour)
	if f.waiting > 0 || f.number < 5 || f.turns(5*time.Minute) > 0 {
		t.Errorf("%.0f events wait for %d dispatchers: %+v", f.waiting, f.number, f.changes)
	}
}
