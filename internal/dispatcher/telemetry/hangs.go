package telemetry

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/internal/base/sleep"
)

// A call to a hanging step is not reported as failed until it times out, which may take minutes. To warn earlier, TellHangs
// checks the calls in flight every hangCheckInterval, and logs any call older than hangThreshold.
const (
	hangThreshold     = 10 * time.Second
	hangCheckInterval = 2 * time.Second
)

// Attempts is the part of channel.Dispatcher that reports in-flight attempts and the events queued behind them.
type Attempts interface {
	UnderWay(func(*channel.UnderWay))
	Statuses(context.Context, func(*channel.Channel, *channel.Subscription) bool) ([]channel.Status, error)
}

// busyTarget is a step, reply address or dead letter sink with calls in flight.
type busyTarget struct {
	target
	what   string // for example "step charge of default/order"
	attrs  []any
	events int
	// The time when the oldest call began, and the time when it times out (zero if it has no timeout).
	since, until time.Time
}

// busyTargets returns the targets with calls that have been in flight for at least longerThan, oldest call first.
func busyTargets(d Attempts, longerThan time.Duration) (all []*busyTarget) {
	now, found := time.Now(), make(map[target]*busyTarget)
	d.UnderWay(func(u *channel.UnderWay) {
		if u.Stores || u.Called.IsZero() || now.Sub(u.Called) < longerThan {
			return
		}
		at := target{u.Subscription.UID, u.Leg}
		b := found[at]
		if b == nil {
			h := &channel.Hop{Leg: u.Leg, Channel: u.Channel, Subscription: u.Subscription, Dest: u.Dest}
			b = &busyTarget{target: at, what: subject(h), attrs: attrs(h)}
			found[at], all = b, append(all, b)
		}
		if b.events++; b.since.IsZero() || u.Called.Before(b.since) {
			if b.since = u.Called; u.Timeout > 0 {
				b.until = u.Called.Add(u.Timeout)
			}
		}
	})
	slices.SortFunc(all, func(a, b *busyTarget) int { return a.since.Compare(b.since) })
	return all
}

// Awaited describes the steps with calls in flight, for a log message. It returns "" if there are none.
func Awaited(d Attempts) string {
	const maxListed = 3
	all := busyTargets(d, 0)
	var parts []string
	for _, b := range all[:min(len(all), maxListed)] {
		parts = append(parts, fmt.Sprintf("%s, which has %s", b.what, events(b.events)))
	}
	if more := len(all) - maxListed; more > 0 {
		parts = append(parts, fmt.Sprintf("%d more", more))
	}
	return strings.Join(parts, ", and ")
}

// hanging is a target that was logged as hanging.
type hanging struct {
	*busyTarget
	logAt time.Time // when the next log line is due
	pause int       // index into pauses, the growing delays between repeated log lines
}

// TellHangs logs a warning for each step whose calls hang, until ctx ends. Call m.Tell and m.Remember first.
func (m *Metrics) TellHangs(ctx context.Context, d Attempts) {
	logged := make(map[target]*hanging)
	for sleep.For(ctx, hangCheckInterval) {
		now, still, lines := time.Now(), make(map[target]*hanging), 0
		for _, b := range busyTargets(d, hangThreshold) {
			h := logged[b.target]
			if h == nil {
				if b.leg == channel.ToStep && now.Sub(b.since) < slowTimes*m.history.meters.usual(b.uid) {
					continue // do not warn: this duration is still normal for this step
				}
				h = new(hanging)
			}
			if h.busyTarget, still[b.target] = b, h; now.Before(h.logAt) || lines == maxLines {
				continue
			}
			h.logAt, lines = nextLine(now, &h.pause), lines+1
			m.trouble.logger.Warn(b.hangs(ctx, d, now), b.attrs...)
		}
		for at, h := range logged {
			// If we warned about a hanging call that has now succeeded, say so. A failed call is logged by m.trouble instead.
			if still[at] == nil && !h.logAt.IsZero() && !m.trouble.fails(at) {
				m.trouble.logger.Info(fmt.Sprintf("%s has answered after %s", h.what, brief(now.Sub(h.since))), h.attrs...)
			}
		}
		logged = still
	}
}

// hangs returns the log message for a hanging target: how long it has hung, how many events wait, and when the call times out.
func (b *busyTarget) hangs(ctx context.Context, d Attempts, now time.Time) string {
	n := b.events
	ctx, cancel := context.WithTimeout(ctx, hangCheckInterval)
	defer cancel()
	all, err := d.Statuses(ctx, func(_ *channel.Channel, s *channel.Subscription) bool { return s != nil && s.UID == b.uid })
	if err == nil && len(all) == 1 {
		n = max(n, int(all[0].Here()))
	}
	text := fmt.Sprintf("%s has not answered for %s; %s %s", b.what, brief(now.Sub(b.since)), events(n), verb(n, "waits", "wait"))
	if b.until.After(now) {
		text += "; its timeout ends in " + brief(b.until.Sub(now))
	}
	return text
}

// fails reports whether the last attempt at a target has failed.
func (t *trouble) fails(at target) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.targets[at] != nil && !t.targets[at].succeeded
}

// usual returns the moving average of a step's call duration, or 0 if the step has not been called.
func (s *meters) usual(uid string) time.Duration {
	one, ok := s.all.Load(s.keyOf(uid))
	if !ok {
		return 0
	}
	m := one.(*meter)
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.usual
}
