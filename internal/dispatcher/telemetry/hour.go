package telemetry

import (
	"math"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	"github.com/sidestep-dev/sidestep/internal/base/budget"
)

// This file keeps per-minute statistics of each step for the last hour:
//
//	each call to a step --------------------------> meter.add -----+--> the step's hour buffer --> /api/v1/hours
//	backlog, read once a minute or on a scrape ---> History.lags --'
//
// maxHours limits how many steps have per-minute statistics (about 4 MiB in total). Another 50% is in reserve, so that one namespace
// cannot crowd out the others. To make space, we delete the statistics of steps that have been idle for an hour.
const maxHours = 4096

// hour is a ring buffer with one slot per minute, plus one for the current minute.
type hour [adminapi.HourMinutes + 1]minute

// minute holds one minute of statistics in 16 bytes. The at field is Unix time in minutes. The lag field is the backlog plus one, so that
// 0 can mean unknown.
type minute struct{ at, calls, failed, lag uint32 }

// of returns the slot for t's minute. A slot that still holds another minute is reset first.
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

// read returns the per-minute statistics for the hour up to now. An unknown lag is -1.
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

// hours allocates the buffers that each hold one step's statistics for the last hour. maxHours limits their number.
type hours struct{ taken budget.Usage }

// take allocates a buffer for one step's statistics, or returns nil if the limit maxHours does not allow another.
func (s *hours) take(namespace string) *hour {
	if !s.taken.Take(namespace, 1, maxHours) {
		return nil
	}
	return new(hour)
}

func (s *hours) giveBack(namespace string) { s.taken.Add(namespace, -1) }

// lags records the current backlog of each subscription.
func (s *History) lags(known []channel.Status, now time.Time) {
	steps := s.meters.steps()
	for i := range known {
		st := &known[i]
		if st.Unknown != nil || st.Subscription == nil {
			continue
		}
		key := s.meters.keyOf(st.Subscription.UID)
		if step := steps[key]; step != nil && step.UID != st.Subscription.UID {
			continue // skip a step's old, draining subscription, whose backlog would overwrite that of the new one
		}
		waiting := st.Unsettled.Records + st.Unanswered + st.Unjoined + st.Limited
		m, ok := s.meters.all.Load(key)
		if !ok {
			if waiting == 0 {
				continue // avoid creating meters for thousands of idle subscriptions
			}
			m = s.meters.add(key, st.Channel, st.Subscription, now)
		}
		m.(*meter).lag(waiting, now)
	}
	if s.meters.hours.taken.Total() >= maxHours {
		s.meters.tidy(now)
	}
}

// setHour sets the buffer for the step's per-minute statistics. It reports whether the meter already had a buffer.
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

// Hours returns the last hour's statistics for the subscriptions that c selects.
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
