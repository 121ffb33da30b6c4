package capacity

import (
	"fmt"
	"math"
	"slices"
	"time"
)

// This file decides how many dispatchers there should be, from their load and the backlog. It
// is a pure function of its samples, and knows nothing of Kubernetes.
//
//	each dispatcher: CPU time, events per second, concurrency in use --.
//	the brokers: number of waiting events -----------------------------+--> Decide --> number of dispatchers, and the reason
//	recent decisions (Past) -------------------------------------------'
//
// A backlog alone does not justify more dispatchers: if steps are slow, extra dispatchers would only wait too. The backlog counts
// only if the dispatchers are out of CPU, or if a step uses all its concurrency slots without slowing down.
//
// # Decisions
//
//   - Demand is summed rather than averaged, so idle new dispatchers do not lower it. A dispatcher's first minute is ignored,
//     because startup keeps it busy. A dispatcher that does not respond counts as fully busy.
//   - If concurrency looks like the bottleneck, dispatchers are added as a trial. It succeeds if throughput rises by a quarter.
//   - A simulation (kafkabackend/fleetload_test.go) tests this policy. It runs the real leader handover for 16 consumer groups,
//     and models events, brokers, steps and the network.

// Limits bounds the number of dispatchers.
type Limits struct {
	Min, Max int
}

// Report is one dispatcher's work since the last Sample.
type Report struct {
	// Cores is the average number of cores that the dispatcher used.
	Cores float64
	// Events is how many events per second the dispatcher consumed from logs.
	Events float64
	// Places is the fraction of its concurrency limit that the busiest step uses, from 0 to 1. Steps that slow down under more concurrent
	// calls are left out, because more dispatchers would not help them.
	Places float64
}

// Sample is the state of all dispatchers at one moment.
type Sample struct {
	At time.Time
	// Number is the currently requested number of dispatchers.
	Number int
	// Reports has one entry per dispatcher, except for those that have just started or do not respond.
	Reports []Report
	// Waiting counts the events that are ready for delivery. It is negative if unknown.
	Waiting int64
}

// Reason explains a scaling decision.
type Reason string

// The reasons, as they appear in Kubernetes events and in metrics.
const (
	Enough    Reason = "Enough"         // no change is needed
	Processor Reason = "ProcessorTime"  // the incoming events need more CPU
	Waiting   Reason = "EventsWait"     // draining the backlog needs more CPU
	Places    Reason = "StepsTakeMore"  // steps could handle more concurrent calls than the dispatchers can make
	Fewer     Reason = "FewerAreEnough" // fewer dispatchers would have sufficed for several minutes
	Bounds    Reason = "OutOfBounds"    // the number was outside Limits
)

// Decision is the desired number of dispatchers, with its reason.
type Decision struct {
	Number int
	Reason Reason
	// Text is a readable explanation.
	Text string
	// Needs is the number of dispatchers that each reason would require on its own.
	Needs map[Reason]float64
}

const (
	// BusyToScale is the target average CPU use of a dispatcher, in cores. The rest is left for other workloads and for bursts.
	BusyToScale = 0.75
	// tolerance is the fraction by which demand may exceed capacity without a scale-up.
	tolerance = 0.1
	// margin is the capacity that must remain after a scale-down, as a multiple of demand. It prevents flapping.
	margin = 1.2
	// The autoscaler adds enough dispatchers to drain a backlog within workOff. It ignores a backlog that will drain within smallBacklog
	// anyway.
	workOff      = 2 * time.Minute
	smallBacklog = 10 * time.Second
	// How long demand must stay high before a scale-up, and low before a scale-down. Samples are 15 s apart.
	upAfter   = 20 * time.Second
	downAfter = 5 * time.Minute
	// downInterval is the minimum time between two scale-downs, because each departing dispatcher must hand over its work.
	downInterval = time.Minute
	// Each dispatcher limits its concurrent calls to a step. If the fraction fullSlots of that limit is in use, the limit may be the
	// bottleneck. To find out, the autoscaler tries trialFactor times as many dispatchers.
	fullSlots   = 0.95
	trialFactor = 1.5
	// Dispatchers that are added as a trial get trialDuration to prove useful. If they do not, the next trial waits for trialBackoff.
	trialDuration = 2 * time.Minute
	trialBackoff  = time.Hour
)

// Past is the state kept between decisions. The zero value is no history.
type Past struct {
	wanted []wanted // desired numbers over the last few minutes
	number int      // Sample.Number at the previous decision
	left   time.Time
	trial  trial
}

type wanted struct {
	at     time.Time
	number int
}

// trial is an experiment in which the autoscaler adds more dispatchers than CPU load requires. It tests whether more concurrent calls to
// the steps raise throughput.
type trial struct {
	until time.Time // end of the trial; zero if none is running
	// minRate is the events per second that the dispatchers must reach for the trial to succeed.
	minRate float64
	failed  time.Time // when the last trial failed; zero if it succeeded
}

// Decide returns how many dispatchers there should be, and the Past for the next call.
func (l Limits) Decide(past Past, s Sample) (Decision, Past) {
	if s.Number == 0 {
		return Decision{Reason: Enough, Text: "there are to be none, and that stays"}, Past{}
	}
	if n := min(max(s.Number, l.Min), l.Max); n != s.Number {
		return Decision{Number: n, Reason: Bounds, Text: fmt.Sprintf("there are to be %d to %d", l.Min, l.Max)}, Past{}
	}
	if len(past.wanted) == 0 {
		past.wanted = []wanted{{s.At, s.Number}} // assume that the current number has been right so far
	}
	if s.Number < past.number {
		past.left = s.At // record the time of this scale-down, so that the next one waits for downInterval
	}
	past.number = s.Number
	past.trial = past.trial.judge(&s)
	needs := s.needs(&past.trial)
	reason := Processor
	for _, r := range []Reason{Waiting, Places} {
		if needs[r] > needs[reason] {
			reason = r
		}
	}
	past.wanted = append(recent(past.wanted, s.At, downAfter), wanted{s.At, l.want(&s, needs[reason])})

	d := Decision{Number: s.Number, Reason: Enough, Needs: needs}
	now := recent(past.wanted, s.At, upAfter)
	up := slices.MinFunc(now, byNumber).number
	down := slices.MaxFunc(past.wanted, byNumber).number
	switch {
	case up > s.Number:
		d.Number, d.Reason, d.Text = up, reason, s.why(reason)
		if reason == Places {
			more := float64(up)/float64(s.Number) - 1
			past.trial = trial{until: s.At.Add(trialDuration), minRate: s.events() * (1 + more/2)}
		}
	case down < s.Number && s.At.Sub(past.left) >= downInterval:
		d.Number, d.Reason, d.Text = s.Number-1, Fewer, fmt.Sprintf("%d have been enough for %.0f minutes", down, downAfter.Minutes())
	}
	return d, past
}

func byNumber(a, b wanted) int { return a.number - b.number }

// recent returns the entries that are no older than maxAge. It does not modify its input.
func recent(all []wanted, now time.Time, maxAge time.Duration) []wanted {
	i := slices.IndexFunc(all, func(w wanted) bool { return now.Sub(w.at) <= maxAge })
	if i < 0 {
		return nil
	}
	return slices.Clip(all[i:])
}

// want returns the number of dispatchers for the current demand, ignoring earlier samples.
func (l Limits) want(s *Sample, need float64) int {
	// When scaling down, count each dispatcher that sent no report as fully needed, because it may be busy.
	silent := float64(max(0, s.Number-len(s.Reports)))
	switch is := float64(s.Number); {
	case need > is*(1+tolerance):
		return min(int(math.Ceil(need)), max(2*s.Number, s.Number+4), l.Max)
	case s.Waiting >= 0:
		return min(s.Number, max(int(math.Ceil(need*margin+silent)), l.Min))
	}
	// An unknown backlog means that a broker is down. Keep all dispatchers, to handle the backlog when the broker returns.
	return s.Number
}

// needs returns the number of dispatchers that each reason would require on its own.
func (s *Sample) needs(t *trial) map[Reason]float64 {
	var cores, slots float64
	for _, r := range s.Reports {
		cores += r.Cores
		slots += r.Places
	}
	is, reported := float64(s.Number), float64(len(s.Reports))
	needs := map[Reason]float64{Processor: cores / BusyToScale, Waiting: 0, Places: 0}
	events := s.events()
	much := float64(s.Waiting) > events*smallBacklog.Seconds()
	if much && events > 0 && needs[Processor] >= reported*(1-tolerance) {
		// The dispatchers are out of CPU, so draining the backlog takes extra dispatchers.
		needs[Waiting] = needs[Processor] * (1 + float64(s.Waiting)/(events*workOff.Seconds()))
	}
	switch {
	case reported == 0 || !t.failed.IsZero():
	case slots < fullSlots*reported:
		needs[Places] = min(is, slots/fullSlots) // enough dispatchers to keep the slots from filling up
	case much && t.until.IsZero():
		needs[Places] = is * trialFactor
	default:
		needs[Places] = is
	}
	return needs
}

// events returns the total throughput of all dispatchers, in events per second.
func (s *Sample) events() (all float64) {
	for _, r := range s.Reports {
		all += r.Events
	}
	return all
}

// judge checks whether the dispatchers that were added as a trial have raised throughput or cleared the backlog. It returns the trial's new
// state. The zero value means that another trial may start.
func (t trial) judge(s *Sample) trial {
	switch {
	case !t.failed.IsZero() && s.At.Sub(t.failed) >= trialBackoff:
		return trial{}
	case t.until.IsZero() || s.At.Before(t.until) || s.Waiting < 0:
		return t
	case s.events() >= t.minRate || float64(s.Waiting) <= s.events()*smallBacklog.Seconds():
		return trial{}
	}
	return trial{failed: s.At}
}

func (s *Sample) why(r Reason) string {
	switch r {
	case Waiting:
		return fmt.Sprintf("%d events wait, and the dispatchers have no processor time left", s.Waiting)
	case Places:
		return fmt.Sprintf("%d events wait, and steps take as many at a time as the dispatchers may send", s.Waiting)
	default:
		var cores float64
		for _, r := range s.Reports {
			cores += r.Cores
		}
		return fmt.Sprintf("%d dispatchers use %.1f cores, and are to use %v each", len(s.Reports), cores, BusyToScale)
	}
}
