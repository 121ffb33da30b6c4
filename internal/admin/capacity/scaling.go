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
//	each dispatcher: processor time, events a second, places at steps --.
//	the brokers: events that wait --------------------------------------+--> Decide --> number, why
//	the decisions of the last minutes (Past) ---------------------------'
//
// Events that wait do not call for more dispatchers by themselves: where steps are slow, more of them
// would only wait beside the others. They count where the dispatchers have no processor time left,
// or where a step gets as many events at a time as one dispatcher may send it, and takes them well.
//
// # Decisions
//
//   - The need is a sum, not an average, so idle new dispatchers do not lower it. A dispatcher's
//     first minute does not count, as its own start keeps it busy. A dispatcher that does not
//     answer counts as fully busy.
//   - A trial with more dispatchers has helped if they deliver a quarter more events.
//   - The simulated fleets (kafkabackend/fleetload_test.go) run this policy and the real hand-over of leaders, for 16
//     groups that stand for all. Events, brokers, steps and the network are models.

// Limits are between which numbers to choose.
type Limits struct {
	Min, Max int
}

// Report is one dispatcher's work since the last Sample.
type Report struct {
	// Cores that it has used, on average.
	Cores float64
	// Events that it took out of logs a second.
	Events float64
	// Places is how many of the events that it may send to a step at a time are under way there: of
	// the step with the greatest part, from 0 to 1. Steps that take longer with them do not count.
	Places float64
}

// Sample is how things are.
type Sample struct {
	At time.Time
	// Number of dispatchers that is asked for now.
	Number int
	// Reports of the dispatchers that have one: others may have just begun, or do not answer.
	Reports []Report
	// Waiting are events that could be delivered now; negative if that is not known.
	Waiting int64
}

// Reason for a number.
type Reason string

// The reasons, as they stand in Kubernetes' events and in metrics.
const (
	Enough    Reason = "Enough"         // it stays as it is
	Processor Reason = "ProcessorTime"  // for the incoming events
	Waiting   Reason = "EventsWait"     // to work off the backlog as well
	Places    Reason = "StepsTakeMore"  // than the dispatchers may send at a time
	Fewer     Reason = "FewerAreEnough" // for some minutes
	Bounds    Reason = "OutOfBounds"    // it was not between min and max
)

// Decision is how many there should be.
type Decision struct {
	Number int
	Reason Reason
	// Text says why, for people.
	Text string
	// Needs is how many each reason alone asks for.
	Needs map[Reason]float64
}

const (
	// BusyToScale is how many cores a dispatcher is to use on average. The rest of its machine is for
	// others, and for bursts.
	BusyToScale = 0.75
	// tolerance is how much more may be needed than is there.
	tolerance = 0.1
	// margin is the capacity that must remain when a dispatcher leaves, as a multiple of the need.
	// Otherwise the next ripple would bring it back.
	margin = 1.2
	// workOff is how soon a backlog is to be delivered. A backlog of less than littleWaits of work
	// counts as none.
	workOff     = 2 * time.Minute
	littleWaits = 10 * time.Second
	// More must be needed for so long, and fewer be enough. Samples are 15 s apart.
	upAfter   = 20 * time.Second
	downAfter = 5 * time.Minute
	// downEvery is the pause between two dispatchers that leave: each hands over its work.
	downEvery = time.Minute
	// fullPlaces is the part of the places at a step from which on more of them are worth a trial, and
	// moreForPlaces how many times as many dispatchers give them.
	fullPlaces    = 0.95
	moreForPlaces = 1.5
	// A trial shows after tryFor whether a step takes more from more dispatchers. If it does not, the
	// next one is after notAgain.
	tryFor   = 2 * time.Minute
	notAgain = time.Hour
)

// Past is the state kept between decisions. The zero value is no history.
type Past struct {
	wanted []wanted // of the last minutes
	number int      // that was asked for
	left   time.Time
	trial  trial
}

type wanted struct {
	at     time.Time
	number int
}

// trial is more dispatchers than processor time asks for, since steps seem to take more at a time.
type trial struct {
	until time.Time // zero: none is under way
	// least is how many events a second have to be delivered by then.
	least  float64
	failed time.Time // the last one: zero if it helped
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
		past.wanted = []wanted{{s.At, s.Number}} // as if it had been right until now
	}
	if s.Number < past.number {
		past.left = s.At // the caller has taken a dispatcher away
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
			past.trial = trial{until: s.At.Add(tryFor), least: s.events() * (1 + more/2)}
		}
	case down < s.Number && s.At.Sub(past.left) >= downEvery:
		d.Number, d.Reason, d.Text = s.Number-1, Fewer, fmt.Sprintf("%d have been enough for %.0f minutes", down, downAfter.Minutes())
	}
	return d, past
}

func byNumber(a, b wanted) int { return a.number - b.number }

// recent returns the entries that are no older than most. all is not changed.
func recent(all []wanted, now time.Time, most time.Duration) []wanted {
	i := slices.IndexFunc(all, func(w wanted) bool { return now.Sub(w.at) <= most })
	if i < 0 {
		return nil
	}
	return slices.Clip(all[i:])
}

// want returns the number for the current need, ignoring the past.
func (l Limits) want(s *Sample, need float64) int {
	// Dispatchers without a report may be as busy as the others.
	silent := float64(max(0, s.Number-len(s.Reports)))
	switch is := float64(s.Number); {
	case need > is*(1+tolerance):
		return min(int(math.Ceil(need)), max(2*s.Number, s.Number+4), l.Max)
	case s.Waiting >= 0:
		return min(s.Number, max(int(math.Ceil(need*margin+silent)), l.Min))
	}
	return s.Number // also while a broker is away: there will be much to do when it is back
}

// needs returns how many dispatchers each reason alone asks for.
func (s *Sample) needs(t *trial) map[Reason]float64 {
	var cores, places float64
	for _, r := range s.Reports {
		cores += r.Cores
		places += r.Places
	}
	is, reported := float64(s.Number), float64(len(s.Reports))
	needs := map[Reason]float64{Processor: cores / BusyToScale, Waiting: 0, Places: 0}
	events := s.events()
	much := float64(s.Waiting) > events*littleWaits.Seconds()
	if much && events > 0 && needs[Processor] >= reported*(1-tolerance) {
		// They have no time left: more dispatchers would work off the backlog besides the incoming events.
		needs[Waiting] = needs[Processor] * (1 + float64(s.Waiting)/(events*workOff.Seconds()))
	}
	switch {
	case reported == 0 || !t.failed.IsZero():
	case places < fullPlaces*reported:
		needs[Places] = min(is, places/fullPlaces) // so many keep it so
	case much && t.until.IsZero():
		needs[Places] = is * moreForPlaces
	default:
		needs[Places] = is
	}
	return needs
}

// events returns how many events all dispatchers deliver a second.
func (s *Sample) events() (all float64) {
	for _, r := range s.Reports {
		all += r.Events
	}
	return all
}

// judge says whether a trial is over, and how it ended.
func (t trial) judge(s *Sample) trial {
	switch {
	case !t.failed.IsZero() && s.At.Sub(t.failed) >= notAgain:
		return trial{}
	case t.until.IsZero() || s.At.Before(t.until) || s.Waiting < 0:
		return t
	case s.events() >= t.least || float64(s.Waiting) <= s.events()*littleWaits.Seconds():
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
