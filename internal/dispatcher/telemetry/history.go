package telemetry

import (
	"cmp"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
)

// History remembers the last hops, so that an event's way can be looked up, and each subscription's
// recent activity.
//
//	each hop --> recent: all of the last ones, half of the memory
//	               '-- forgotten there --> troubled: of events that failed, were tried again or slow
//	                                  '--> sampled: of a share of all others
//
// It is in shards, each with a lock of its own, and all hops of an event are in the same one.
type History struct {
	set    atomic.Pointer[historySetting]
	shards [shards]shard
	meters meters
	// underWay has the attempts that have begun and are not over; nil: nobody knows them.
	underWay atomic.Pointer[func(func(*channel.UnderWay))]
}

const shards = 8

type historySetting struct {
	HistoryLimits           // plain
	since         time.Time // then hops began to be remembered, or ended
}

// HistoryLimits say how much is remembered. Zero means the default.
type HistoryLimits struct {
	// MaxBytes of memory are taken for it, as hops come; negative: no event is remembered.
	MaxBytes int64
	// Sample is the share of ordinary events, up to 1, that is remembered for longer; negative: none is.
	Sample float64
}

// Defaults of HistoryLimits, and the least that a history takes if there is one.
const (
	DefaultHistoryBytes  = 8 << 20
	DefaultHistorySample = 0.02
	MinHistoryBytes      = 1 << 20
)

// plain returns the limits with their defaults filled in, and with 0 for a feature that is off.
func (l HistoryLimits) plain() HistoryLimits {
	l.MaxBytes, l.Sample = cmp.Or(l.MaxBytes, DefaultHistoryBytes), cmp.Or(l.Sample, DefaultHistorySample)
	if l.MaxBytes > 0 {
		l.MaxBytes = max(l.MaxBytes, MinHistoryBytes)
	}
	return HistoryLimits{max(l.MaxBytes, 0), min(max(l.Sample, 0), 1)}
}

// NewHistory makes an empty one.
func NewHistory(l HistoryLimits) *History {
	s := new(History)
	s.meters.began = time.Now()
	s.SetLimits(l)
	return s
}

// SetLimits changes how much is remembered, at any time.
func (s *History) SetLimits(l HistoryLimits) {
	l = l.plain()
	set := &historySetting{l, time.Now()}
	if was := s.set.Load(); was != nil && (was.MaxBytes == 0) == (l.MaxBytes == 0) {
		set.since = was.since
	}
	s.set.Store(set)
	for i := range s.shards {
		s.shards[i].setLimits(l)
	}
}

// hop remembers one. known is the same for all hops with the metrics of this one.
func (s *History) hop(h *channel.Hop, known *atomic.Pointer[meter]) {
	slow := h.Leg == channel.ToStep && h.Halt == "" && !egress.FoundNoPlace(h.Result) && s.meters.of(h, known).add(h)
	if s.set.Load().MaxBytes == 0 {
		return
	}
	line := lineOf(h)
	line.Slow = slow
	troubled := slow || h.Halt == flow.RunFaulted || h.Halt == flow.StepLeftOut || h.Result.Err != nil || h.Attempt > 1 ||
		h.Leg == channel.ToDeadLetter || h.Leg == channel.ToSpill
	s.add(&line, troubled)
}

// Accepted remembers that an event from outside was stored, whose request began at start. Of Brokers' events
// routed is told.
func (s *History) Accepted(c *channel.Channel, e *event.Event, start time.Time) {
	if s.set.Load().MaxBytes == 0 || c.Broker {
		return
	}
	h := storedHop(c, e, start)
	s.add(&h, false)
}

// Repeated remembers that a post has begun no run.
func (s *History) Repeated(c *channel.Channel, e *event.Event, start time.Time) {
	if s.set.Load().MaxBytes > 0 {
		h := storedHop(c, e, start)
		h.Ending, h.Due = adminapi.Repeat, nil
		s.add(&h, false)
	}
}

// storedHop returns the hop of an event that the channel c has taken since start.
func storedHop(c *channel.Channel, e *event.Event, start time.Time) adminapi.Hop {
	return adminapi.Hop{
		Start: start, Took: time.Since(start), ID: e.ID, Source: e.Source, Type: e.Type, Trace: traceID(e), Bytes: e.Size(),
		Leg: adminapi.FromOutside, Namespace: c.Namespace, Channel: c.Name, Dest: c.LogName(),
		Attempt: 1, Status: http.StatusAccepted, Due: dueOf(e),
	}
}

// routed remembers for which Triggers a Broker has taken an event.
func (s *History) routed(r *channel.Route) {
	if s.set.Load().MaxBytes == 0 {
		return
	}
	h := storedHop(r.Broker, r.Event, r.Start)
	if h.For = wholeNames(r.For); h.For == "" {
		h.Ending = adminapi.Unwanted
	}
	if r.From != nil {
		h.Leg, h.Namespace, h.Channel = adminapi.ToReply, r.FromChannel.Namespace, r.FromChannel.Name
		h.Subscription, h.Step = r.From.Name, r.From.StepName()
	}
	s.add(&h, false)
}

// ended remembers the ending of a dead letter, of an event that was dropped instead, or a replay.
func (s *History) ended(e *channel.End) {
	if e.Event == nil || e.Subscription == nil {
		return
	}
	ending := map[channel.Ending]string{
		channel.Dropped: adminapi.Dropped, channel.Discarded: adminapi.Dropped, channel.Redriven: adminapi.Redriven, channel.Replayed: adminapi.Redriven,
	}[e.Ending]
	if ending == "" || s.set.Load().MaxBytes == 0 {
		return
	}
	start := time.Now()
	if ending == adminapi.Redriven {
		start = start.Add(-e.Took) // the step may have the event before its redrive is told of
	}
	h := storedHop(e.Channel, e.Event, start)
	h.Leg, h.Subscription, h.Step, h.Ending = adminapi.ToDeadLetter, e.Subscription.Name, e.Subscription.StepName(), ending
	h.Dest, h.Due = e.Channel.Log().Name+"//"+e.UID, nil
	if e.Ending == channel.Replayed { // nothing has gone wrong
		h.Leg, h.Dest = adminapi.ToSpill, e.Channel.Log().Name
	}
	if e.For != nil {
		h.Step = e.For.StepName()
	} else if e.Subscription.Part.Flow != "" && (e.Ending == channel.Redriven || e.Ending == channel.Discarded) {
		h.Step = adminapi.RemovedStep
	}
	s.add(&h, e.Ending != channel.Replayed)
}

// Watch has the history ask d which attempts are under way, and which subscription each step has.
func (s *History) Watch(d *channel.Dispatcher) {
	ask := d.UnderWay
	s.underWay.Store(&ask)
	s.meters.dispatcher.Store(d)
}

// attempts returns the attempts under way in a namespace; "": in all.
func (s *History) attempts(namespace string) (all []adminapi.Hop) {
	ask := s.underWay.Load()
	if ask == nil {
		return nil
	}
	(*ask)(func(u *channel.UnderWay) {
		if namespace != "" && u.Channel.Namespace != namespace {
			return
		}
		h := adminapi.Hop{
			Start: u.Start.UTC(), Took: time.Since(u.Start), ID: u.Event.ID, Source: u.Event.Source, Type: u.Event.Type, Trace: traceID(u.Event),
			Bytes: u.Event.Size(), Leg: u.Leg.String(), Travel: u.Travel.String(), Namespace: u.Channel.Namespace, Channel: u.Channel.Name,
			Subscription: u.Subscription.Name, Step: u.Subscription.StepName(), Task: u.Task, Began: begunOf(u.Began),
			Dest: u.Dest, Attempt: u.Attempt, UnderWay: true, Timeout: u.Timeout, Steps: u.Steps,
		}
		nameRun(&h, u.Subscription, u.Event)
		if !u.Called.IsZero() {
			at := u.Called.UTC()
			h.Called = &at
		}
		all = append(all, h)
	})
	return all
}

func (s *History) add(h *adminapi.Hop, troubled bool) {
	var buf [512]byte
	key := keyOf(h)
	s.shards[key%shards].add(key, troubled, encodeHop(buf[:0], h))
}

// keyOf returns a key that is the same for the hops of an event, in all processes. It uses the
// trace, if there is one, as steps give their answers ids of their own.
func keyOf(h *adminapi.Hop) uint64 {
	if h.Trace != "" {
		return xxhash.Sum64String(h.Trace)
	}
	return keyOfID(cut(h.ID))
}

func keyOfID(id string) uint64 { return xxhash.Sum64String(id) }

// traceID returns the trace that an event travels with, as traceparent has it, "" if there is none.
func traceID(e *event.Event) string {
	const name, before, length = "traceparent", len("00-"), 32
	parent := ""
	for i := range e.Transport {
		if e.Transport[i].Name == name {
			parent = e.Transport[i].Value
		}
	}
	if parent == "" {
		parent = e.Get(name)
	}
	if len(parent) < before+length {
		return ""
	}
	return parent[before : before+length]
}

// size returns how many bytes are taken.
func (s *History) size() (bytes int64) {
	for i := range s.shards {
		bytes += s.shards[i].size()
	}
	return bytes
}

// Activity implements adminapi.Historian.
func (s *History) Activity(c adminapi.Choice) []adminapi.Activity {
	all := s.meters.read(&c)
	slices.SortFunc(all, func(a, b adminapi.Activity) int {
		return cmp.Or(cmp.Compare(a.Channel, b.Channel), cmp.Compare(a.Subscription, b.Subscription))
	})
	return all
}
