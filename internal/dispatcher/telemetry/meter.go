package telemetry

import (
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
)

// meters holds the call statistics of all steps: one meter per step, keyed by meterKey.
type meters struct {
	all    sync.Map     // string -> *meter
	many   atomic.Int64 // meters added since the last tidy
	forget sync.Mutex
	hours  hours
	began  time.Time // when counting began; needed for rates during the first minute
	// dispatcher is used to look up each step's current subscription. If it is nil, a meter keeps its original subscription.
	dispatcher atomic.Pointer[channel.Dispatcher]
}

// meterKey returns the key of a step's statistics. Within a flow it is the step's identity rather than the subscription's UID,
// because a change to the flow can move the step to another subscription.
func meterKey(s *channel.Subscription, identity string) string {
	if s.Part.Flow == "" || identity == "" {
		return s.UID
	}
	return identity
}

// steps returns the table's steps keyed by meterKey, or nil if no dispatcher is set.
func (s *meters) steps() map[string]*flow.Step {
	d := s.dispatcher.Load()
	if d == nil {
		return nil
	}
	v := d.Hold()
	defer v.Release()
	all := make(map[string]*flow.Step)
	for step := range v.Steps() {
		// If two steps have the same key, prefer the step that is not removed. A removed step stays in the table while it drains.
		if key := meterKey(step.Subscription, step.Identity()); all[key] == nil || all[key].Removed() {
			all[key] = step
		}
	}
	return all
}

// keyOf returns the meterKey of the step that a subscription currently calls.
func (s *meters) keyOf(uid string) string {
	d := s.dispatcher.Load()
	if d == nil {
		return uid
	}
	v := d.Hold()
	defer v.Release()
	if step := v.Step(uid); step != nil {
		return meterKey(step.Subscription, step.Identity())
	}
	return uid
}

// each calls visit for the meter of each step that c selects, passing the step's current channel and subscription.
func (s *meters) each(c *adminapi.Choice, visit func(m *meter, channel, subscription string)) {
	steps := s.steps()
	s.all.Range(func(_, one any) bool {
		m := one.(*meter)
		log, subscription := m.channel, m.subscription
		if step := steps[m.key]; step != nil {
			log, subscription = step.Channel.LogName(), step.FullName()
		} else if steps != nil && m.inFlow {
			return true // skip a removed step, whose subscription may now call a different step
		}
		if c.Has(m.flow, log, subscription) {
			visit(m, log, subscription)
		}
		return true
	})
}

// meter counts a step's calls over the last minute, in five-second buckets.
type meter struct {
	key                         string
	flow, channel, subscription string // each "namespace/name", as of the meter's creation
	inFlow                      bool
	forgotten                   atomic.Bool // set when tidy deletes the meter

	mu    sync.Mutex
	of    adminapi.Activity
	last  time.Time
	usual time.Duration // moving average of the call duration
	parts [meterParts]part
	hour  *hour // per-minute statistics; nil if too many steps have them (maxHours)
}

// A meter has enough buckets for one minute, plus the bucket that is being filled.
const (
	meterPart  = 5 * time.Second
	meterParts = int(time.Minute/meterPart) + 1
)

// part holds a step's call counts for one five-second period.
type part struct {
	at                           int64 // the bucket's Unix time divided by meterPart
	calls, failed, inPod, direct int64
	took                         time.Duration
}

// forgetMeters is the number of new meters after which we look for idle meters to delete.
const forgetMeters = 1000

// of returns the call statistics of h's step. To save a map lookup next time, it caches the result in the given pointer.
func (s *meters) of(h *channel.Hop, known *atomic.Pointer[meter]) *meter {
	key := meterKey(h.Subscription, h.Identity)
	if m := known.Load(); m != nil && m.key == key && !m.forgotten.Load() {
		return m
	}
	m, ok := s.all.Load(key)
	if !ok {
		m = s.add(key, h.Channel, h.Subscription, h.Start)
	}
	known.Store(m.(*meter))
	return m.(*meter)
}

// add returns the meter for key, creating it if needed.
func (s *meters) add(key string, c *channel.Channel, sub *channel.Subscription, now time.Time) *meter {
	m, found := s.all.LoadOrStore(key, newMeter(key, c, sub, now))
	if !found {
		m.(*meter).setHour(s.hours.take(c.Namespace))
		if s.many.Add(1) >= forgetMeters {
			s.tidy(now)
		}
	}
	return m.(*meter)
}

// tidy deletes the meters that have been idle for a minute, or for an hour if they keep an hour of statistics.
func (s *meters) tidy(now time.Time) {
	if !s.forget.TryLock() {
		return
	}
	defer s.forget.Unlock()
	s.many.Store(0)
	s.all.Range(func(key, m any) bool {
		if m := m.(*meter); m.quiet(now) {
			m.forgotten.Store(true)
			s.all.Delete(key)
			if m.setHour(nil) {
				namespace, _, _ := strings.Cut(m.flow, "/")
				s.hours.giveBack(namespace)
			}
		}
		return true
	})
}

func (s *meters) read(c *adminapi.Choice) (all []adminapi.Activity) {
	now := time.Now()
	seconds := secondsCounted(s.began, now)
	s.each(c, func(m *meter, log, subscription string) {
		if a := m.read(now); a.Calls > 0 {
			a.Channel, a.Subscription, a.Seconds = log, subscription, seconds
			all = append(all, a)
		}
	})
	return all
}

// secondsCounted returns how many seconds the "last minute" statistics really cover: just under 60, or fewer if counting began recently.
func secondsCounted(began, now time.Time) float64 {
	counted := time.Minute - meterPart + time.Duration(now.UnixNano()%int64(meterPart)) // the newest bucket is incomplete
	return max(time.Second, min(counted, now.Sub(began))).Seconds()
}

func newMeter(key string, c *channel.Channel, s *channel.Subscription, now time.Time) *meter {
	name, _ := adminapi.FlowOfStep(c.Name, replyChannel(s))
	return &meter{
		key: key, flow: c.Namespace + "/" + strings.Clone(name), channel: c.Log().Name, subscription: s.FullName(),
		inFlow: s.Part.Flow != "", last: now,
	}
}

// replyChannel returns the channel that receives a step's replies, or "" if there is none.
func replyChannel(s *channel.Subscription) string {
	if s.Reply == nil {
		return ""
	}
	return s.Reply.Channel
}

func (m *meter) quiet(now time.Time) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.hour != nil {
		return now.Sub(m.last) > time.Hour
	}
	return now.Sub(m.last) > time.Minute
}

// add counts a call of a step, and reports whether it was a slow one.
func (m *meter) add(h *channel.Hop) (slow bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.last = h.Start.Add(h.Took)
	at := m.last.UnixNano() / int64(meterPart)
	p := &m.parts[at%int64(meterParts)]
	if p.at != at {
		*p = part{at: at}
	}
	p.calls++
	p.took += h.CallTime()
	if m.hour != nil {
		m.hour.add(m.last, h.Result.Err != nil)
	}
	m.of.Problem = ""
	if err := h.Result.Err; err != nil {
		p.failed++
		m.of.Problem = adminapi.Why(h.Result.Status, err.Error(), string(h.Result.Body))
	}
	switch {
	case h.Pod != "":
		p.inPod++
		m.of.Pod = h.Pod
	case h.Travel == channel.ShortCircuited:
		p.direct++
	}
	return m.slow(h.CallTime() - h.ColdStart)
}

// A call counts as slow if its duration is above slowTimes * (the step's average duration), and is at least minSlow.
const (
	slowTimes = 4
	minSlow   = 100 * time.Millisecond
)

// slow reports whether a call took much longer than the step's moving average, and then updates that average.
func (m *meter) slow(took time.Duration) bool {
	const learn = 16 // the average spans about this many calls
	if m.usual == 0 {
		m.usual = took
	}
	slow := took >= minSlow && took > slowTimes*m.usual
	m.usual += (took - m.usual) / learn
	return slow
}

func (m *meter) read(now time.Time) adminapi.Activity {
	m.mu.Lock()
	defer m.mu.Unlock()
	a := m.of
	oldest := now.Add(-time.Minute).UnixNano() / int64(meterPart)
	for _, p := range m.parts {
		if i := p.at - oldest; i >= 0 && i < int64(len(a.Recent)) {
			a.Recent[i] = p.calls
		}
		if p.at > oldest {
			a.Calls += p.calls
			a.Failed += p.failed
			a.InPod += p.inPod
			a.Direct += p.direct
			a.Took += p.took
		}
	}
	return a
}
