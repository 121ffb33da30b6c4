package telemetry

import (
	"math"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/base/budget"
)

// The last hour of each step, by the minute:
//
//	each call of a step --> meter.add -----------------> hour --> /api/v1/hours
//	once a minute, or when somebody scrapes --> lags --'
//
// maxHours is how many steps may have an hour of statistics: 4 MiB, and the reserve of package fair. Further steps get theirs
// when others have been quiet for an hour.
const maxHours = 4096

// hour has a place for each minute, and one more for that under way.
type hour [adminapi.HourMinutes + 1]minute

// minute takes 16 bytes. at counts minutes since 1970; lag is one more than the events that were left, 0: it is
// not known.
type minute struct{ at, calls, failed, lag uint32 }

// of returns the minute of a time.
func (h *hour) of(t time.Time) *minute {
	at := uint32(t.Unix() / 60)
	m := &h[at%uint32(len(h))]
	if m.at != at {
		*m = minute{at: at}
	}
	return m
}

func (h *hour) add(end time.Time, failed bool) {
	m := h.of(end)
	m.calls++
	if failed {
		m.failed++
	}
}

// read returns the numbers of the hour that ends with the minute of now.
func (h *hour) read(now time.Time) (calls, failed, lag [adminapi.HourMinutes]int64) {
	first := uint32(now.Unix()/60) + 1 - adminapi.HourMinutes
	for i := range lag {
		lag[i] = -1
	}
	for _, m := range h {
		if i := m.at - first; i < adminapi.HourMinutes {
			calls[i], failed[i], lag[i] = int64(m.calls), int64(m.failed), int64(m.lag)-1
		}
	}
	return calls, failed, lag
}

// hours bounds how many there are.
type hours struct{ taken budget.Usage }

// take returns an empty hour, or nil if there are too many.
func (s *hours) take(namespace string) *hour {
	if !s.taken.Take(namespace, 1, maxHours) {
		return nil
	}
	return new(hour)
}

func (s *hours) giveBack(namespace string) { s.taken.Add(namespace, -1) }

// lags notes how many events each subscription has left.
func (s *History) lags(known []channel.Status, now time.Time) {
	steps := s.meters.steps()
	for i := range known {
		st := &known[i]
		if st.Unknown != nil || st.Subscription == nil {
			continue
		}
		key := s.meters.keyOf(st.Subscription.UID)
		if step := steps[key]; step != nil && step.UID != st.Subscription.UID {
			continue // it drains, and its step has another number
		}
		waiting := st.Unsettled.Records + st.Unanswered + st.Unjoined + st.Limited
		m, ok := s.meters.all.Load(key)
		if !ok {
			if waiting == 0 {
				continue // most of thousands have never done anything
			}
			m = s.meters.add(key, st.Channel, st.Subscription, now)
		}
		m.(*meter).lag(waiting, now)
	}
	if s.meters.hours.taken.Total() >= maxHours {
		s.meters.tidy(now)
	}
}

// setHour reports whether the meter had an hour before.
func (m *meter) setHour(h *hour) (had bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	had, m.hour = m.hour != nil, h
	return had
}

func (m *meter) lag(events int64, now time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if events > 0 {
		m.last = now
	}
	if m.hour != nil {
		m.hour.of(now).lag = uint32(min(max(events, 0), math.MaxUint32-1)) + 1
	}
}

// Hours returns the last hour of the subscriptions chosen.
func (s *History) Hours(c adminapi.Choice) (all []adminapi.Hour) {
	now := time.Now()
	s.meters.each(&c, func(m *meter, log, subscription string) {
		m.mu.Lock()
		defer m.mu.Unlock()
		if m.hour != nil {
			h := adminapi.Hour{Channel: log, Subscription: subscription, Last: now.Truncate(time.Minute).UTC()}
			h.Calls, h.Failed, h.Lag = m.hour.read(now)
			all = append(all, h)
		}
	})
	return all
}
