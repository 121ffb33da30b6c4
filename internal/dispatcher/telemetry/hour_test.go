package telemetry

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
)

func sum(of [adminapi.HourMinutes]int64) (all int64) {
	for _, n := range of {
		all += n
	}
	return all
}

func TestAnHourHasWhatEachMinuteSaw(t *testing.T) {
	t.Parallel()
	m, history := remembering()
	now := time.Now()
	hop := sampleHop(0)
	call := func(ago time.Duration, err error) {
		hop.Start, hop.Took = now.Add(-ago), 0
		hop.Result = &egress.Result{Status: 200, Attempts: 1, Err: err}
		m.Hop(hop)
	}
	for _, ago := range []time.Duration{90 * time.Minute, 50 * time.Minute, 50 * time.Minute, 0} {
		call(ago, nil)
		call(ago, errors.New("not today"))
	}
	status := channel.Status{Channel: hop.Channel, Subscription: hop.Subscription}
	status.Unsettled.Records = 7
	history.lags([]channel.Status{status}, now)
	all := history.Hours(adminapi.Choice{Subscription: "ns/sub"})
	if len(all) != 1 {
		t.Fatalf("it tells of %d subscriptions, want one: %+v", len(all), all)
	}
	h := all[0]
	if sum(h.Calls) != 6 || sum(h.Failed) != 3 || max(h.Calls[9], h.Calls[10]) != 4 {
		t.Errorf("calls %v, failed %v", h.Calls, h.Failed)
	}
	// Check the last two minutes, because a new minute may have begun since the lag was recorded.
	if got := max(h.Lag[adminapi.HourMinutes-1], h.Lag[adminapi.HourMinutes-2]); got != 7 || h.Lag[30] != -1 {
		t.Errorf("lag %v", h.Lag)
	}
}

// Hourly statistics must stay within their memory limit for any number of steps. New steps get statistics once other steps have
// been idle for an hour.
func TestHoursAreBounded(t *testing.T) {
	t.Parallel()
	m, history := remembering()
	began := time.Now()
	steps := func(name string, at time.Time) {
		for i := range maxHours + 500 {
			hop := sampleHop(0)
			sub := *hop.Subscription
			sub.UID, sub.Name = fmt.Sprint(name, i), fmt.Sprint(name, i)
			hop.Subscription, hop.Start, hop.Took = &sub, at, 0
			m.Hop(hop)
		}
	}
	steps("old-", began.Add(-2*time.Hour))
	if n := len(history.Hours(adminapi.Choice{})); n != maxHours {
		t.Errorf("%d steps have an hour, want %d", n, maxHours)
	}
	history.lags(nil, began)
	steps("new-", began)
	all := history.Hours(adminapi.Choice{})
	for _, h := range all {
		if len(all) != maxHours || sum(h.Calls) != 1 {
			t.Fatalf("%d steps have an hour, and %s has %v", len(all), h.Subscription, h.Calls)
		}
	}
	if history.meters.hours.take("another-namespace") == nil {
		t.Error("one namespace has taken the hours of all")
	}
}
