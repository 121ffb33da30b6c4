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

// History keeps the latest hops (attempts to deliver or store an event) in memory, so that an event's path can be looked up. It
// also tracks each subscription's recent activity.
//
//	each hop --> recent: all the latest hops, in half of the memory
//	               '-- when evicted -----> troubled: hops of events that failed, were retried or were slow
//	                                  '--> sampled: hops of a sample of the other events
//
// The history is split into shards, each with its own lock. All hops of an event are in the same shard.
type History struct {
	set    atomic.Pointer[historySetting]
	shards [shards]shard
	meters meters
	// inFlight iterates over the attempts in flight. It is nil until Watch is called.
	inFlight atomic.Pointer[func(func(*channel.UnderWay))]
}

const shards = 8

type historySetting struct {
	HistoryLimits           // with the defaults filled in
	since         time.Time // when recording was last turned on or off
}

// HistoryLimits limit the size of a History. Zero values select the defaults.
type HistoryLimits struct {
	// MaxBytes is the memory limit. Memory is allocated as hops arrive. A negative value turns the event history off.
	MaxBytes int64
	// When memory fills up, the History keeps events that failed or were slow, and a sample of the others. Sample is the fraction to keep,
	// at most 1. A negative value means none.
	Sample float64
}

// The defaults of HistoryLimits, and the minimum size of an enabled history.
const (
	DefaultHistoryBytes  = 8 << 20
	DefaultHistorySample = 0.02
	MinHistoryBytes      = 1 << 20
)

// normalized returns the limits with their defaults filled in, and with 0 for a feature that is off.
func (l HistoryLimits) normalized() HistoryLimits {
	l.MaxBytes, l.Sample = cmp.Or(l.MaxBytes, DefaultHistoryBytes), cmp.Or(l.Sample, DefaultHistorySample)
	if l.MaxBytes > 0 {
		l.MaxBytes = max(l.MaxBytes, MinHistoryBytes)
	}
	return HistoryLimits{max(l.MaxBytes, 0), min(max(l.Sample, 0), 1)}
}

// NewHistory creates an empty History.
func NewHistory(l HistoryLimits) *History {
	s := new(History)
	s.meters.began = time.Now()
	s.SetLimits(l)
	return s
}

// SetLimits changes the limits. It may be called at any time.
func (s *History) SetLimits(l HistoryLimits) {
	l = l.normalized()
	set := &historySetting{l, time.Now()}
	if was := s.set.Load(); was != nil && (was.MaxBytes == 0) == (l.MaxBytes == 0) {
		set.since = was.since
	}
	s.set.Store(set)
	for i := range s.shards {
		s.shards[i].setLimits(l)
	}
}

// hop records the delivery attempt h. "known" caches a pointer to the step's activity counters, to save a lookup on later calls.
func (s *History) hop(h *channel.Hop, known *atomic.Pointer[meter]) {
	slow := h.Leg == channel.ToStep && h.Halt == "" && !egress.FoundNoPlace(h.Result) && s.meters.of(h, known).add(h)
	if s.set.Load().MaxBytes == 0 {
		return
	}
	line := lineOf(h)
	line.Slow = slow
	troubled := slow || h.ColdStart > 0 || h.Halt == flow.RunFaulted || h.Halt == flow.StepLeftOut || h.Result.Err != nil || h.Attempt > 1 ||
		h.Leg == channel.ToDeadLetter || h.Leg == channel.ToSpill
	s.add(&line, troubled)
}

// Accepted records that the ingress has stored an event. start is when the request began. Events sent to a Broker are recorded by
// the routed method instead.
func (s *History) Accepted(c *channel.Channel, e *event.Event, start time.Time) {
	if s.set.Load().MaxBytes == 0 || c.Broker {
		return
	}
	h := storedHop(c, e, start)
	s.add(&h, false)
}

// Repeated records that a posted event was a duplicate and started no run.
func (s *History) Repeated(c *channel.Channel, e *event.Event, start time.Time) {
	if s.set.Load().MaxBytes > 0 {
		h := storedHop(c, e, start)
		h.Ending, h.Due = adminapi.Repeat, nil
		s.add(&h, false)
	}
}

// storedHop returns the history entry for storing e in channel c, lasting from start until now.
func storedHop(c *channel.Channel, e *event.Event, start time.Time) adminapi.Hop {
	return adminapi.Hop{
		Start: start, Took: time.Since(start), ID: e.ID, Source: e.Source, Type: e.Type, Trace: traceID(e), Bytes: e.Size(),
		Leg: adminapi.FromOutside, Namespace: c.Namespace, Channel: c.Name, Dest: c.LogName(),
		Attempt: 1, Status: http.StatusAccepted, Due: dueOf(e),
	}
}

// routed records which of a Broker's Triggers matched an event.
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

// ended records that an event was dropped, discarded, redriven or replayed.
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
		start = start.Add(-e.Took) // backdate the redrive, so that it sorts before the delivery that it caused
	}
	h := storedHop(e.Channel, e.Event, start)
	h.Leg, h.Subscription, h.Step, h.Ending = adminapi.ToDeadLetter, e.Subscription.Name, e.Subscription.StepName(), ending
	h.Dest, h.Due = e.Channel.Log().Name+"//"+e.UID, nil
	if e.Ending == channel.Replayed { // a replay resends a delivered event, so do not label it as a dead letter
		h.Leg, h.Dest = adminapi.ToSpill, e.Channel.Log().Name
	}
	if e.For != nil {
		h.Step = e.For.StepName()
	} else if e.Subscription.Part.Flow != "" && (e.Ending == channel.Redriven || e.Ending == channel.Discarded) {
		h.Step = adminapi.RemovedStep
	}
	s.add(&h, e.Ending != channel.Replayed)
}

// Watch connects the history to d, which it queries for in-flight attempts and for each step's current subscription.
func (s *History) Watch(d *channel.Dispatcher) {
	ask := d.UnderWay
	s.inFlight.Store(&ask)
	s.meters.dispatcher.Store(d)
}

// attempts returns the in-flight attempts in a namespace, or in all namespaces if it is "".
func (s *History) attempts(namespace string) (all []adminapi.Hop) {
	ask := s.inFlight.Load()
	if ask == nil {
		return nil
	}
	(*ask)(func(u *channel.UnderWay) {
		if u.StoreNeed != "" || namespace != "" && u.Channel.Namespace != namespace {
			return
		}
		h := adminapi.Hop{
			Start: u.Start.UTC(), Took: time.Since(u.Start), ID: u.Event.ID, Source: u.Event.Source, Type: u.Event.Type, Trace: traceID(u.Event),
			Bytes: u.Event.Size(), Leg: u.Leg.String(), Travel: u.Travel.String(), Namespace: u.Channel.Namespace, Channel: u.Channel.Name,
			Subscription: u.Subscription.Name, Step: u.Subscription.StepName(), Task: u.Task, Began: begunOf(u.Began),
			Dest: u.Dest, Attempt: u.Attempt, UnderWay: true, Timeout: u.Timeout, Steps: u.Steps, Pod: u.Pod,
		}
		nameRun(&h, u.Subscription, u.Event)
		if !u.Called.IsZero() {
			at := u.Called.UTC()
			h.Called, h.Queued = &at, max(0, u.Called.Sub(u.Start)).Truncate(time.Millisecond)
		} else {
			h.Queued = h.Took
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

// keyOf returns a hash of h's event that is the same in all processes. It hashes the trace ID if there is one, because the event
// ID may change from step to step.
func keyOf(h *adminapi.Hop) uint64 {
	if h.Trace != "" {
		return xxhash.Sum64String(h.Trace)
	}
	return keyOfID(cut(h.ID))
}

func keyOfID(id string) uint64 { return xxhash.Sum64String(id) }

// traceID returns the trace ID from an event's traceparent, or "" if there is none.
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

// size returns the history's memory use in bytes.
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
