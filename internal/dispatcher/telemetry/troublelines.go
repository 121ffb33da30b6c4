package telemetry

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/address"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/internal/admin/adminapi"
	reasons "github.com/sidestep-dev/sidestep/internal/history"
)

// Rate limits for log lines about failures.
const (
	logInterval = time.Second
	// maxLines limits the log lines per interval. One extra line reports how many were suppressed.
	maxLines = 20
	// lasting keeps a flapping target out of the log. If it fails again soon after recovering, it must keep failing this long to be
	// logged.
	lasting = 10 * time.Second
	// remembered is how long after a recovery a new failure counts as a recurrence.
	remembered = 10 * time.Minute
	// forgotten is how long we keep tracking a target that was logged as failing, counted from its last failure.
	forgotten = 24 * time.Hour
)

// pauses are the increasing delays between log lines about the same target.
var pauses = [...]time.Duration{10 * time.Second, time.Minute, 5 * time.Minute, 15 * time.Minute, time.Hour}

// nextLine returns when the next log line is due, and advances *pause.
func nextLine(now time.Time, pause *int) time.Time {
	d := pauses[*pause]
	*pause = min(*pause+1, len(pauses)-1)
	return now.Add(d)
}

// logDue writes the pending log lines about failures and recoveries. It stops tracking targets whose last failure was long ago.
func (t *trouble) logDue() {
	now := time.Now()
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.closed {
		return
	}
	t.lines = 0
	for at, s := range t.targets {
		if s.succeeded && now.Sub(s.last) > overdue {
			t.prune(s, now)
		}
		t.logFinal(s, now)
		t.logState(s, now)
		if s.old(now) {
			t.waiting.Add(s.namespace, -int64(len(s.waiting)))
			t.failing.Add(s.namespace, -1)
			delete(t.targets, at)
		}
	}
	if more := t.lines - maxLines; more > 0 {
		t.logger.Warn(fmt.Sprintf("and %d more lines like these: the metrics sidestep_hops_total and sidestep_failed_records_total name the channels", more))
	}
	t.open.Store(int64(len(t.targets)))
	if t.timer = nil; len(t.targets) > 0 {
		t.timer = time.AfterFunc(logInterval, t.logDue)
	}
}

// allowLine counts a log line, and reports whether it is still within maxLines.
func (t *trouble) allowLine() bool {
	t.lines++
	return t.lines <= maxLines
}

// over reports whether the last attempt succeeded and no event waits any more.
func (s *failingTarget) over() bool { return s.succeeded && len(s.waiting) == 0 }

// old reports whether the target can be forgotten.
func (s *failingTarget) old(now time.Time) bool {
	keep := remembered
	if s.logged {
		keep = forgotten
	}
	return now.Sub(s.last) > keep && !s.final.pending()
}

// logState logs that a target is failing or has recovered, if a line is due.
func (t *trouble) logState(s *failingTarget, now time.Time) {
	switch over := s.over(); {
	case over && s.logged:
		state := "is well again"
		if s.replaced {
			state = "was changed, moved or removed"
		}
		if t.allowLine() {
			t.logger.Info(fmt.Sprintf("%s %s after %s: %s", s.what, state, brief(now.Sub(s.since)), s.outcome()), s.attrs...)
		}
		// A flapping target would flood the log. So if it fails again before logAt, we log that only if it keeps failing.
		s.pause, s.logAt = 0, now.Add(remembered)
		s.reset()
	case over:
		s.reset() // the target recovered before its failure was logged
	case s.logged && !now.Before(s.logAt) && s.last.After(s.loggedAt):
		t.logFailing(s, now)
	case s.logged, len(s.waiting) == 0 && s.final.all != [3]int{}:
		// This failure is already in the log, so do not repeat it.
	case now.Sub(s.since) >= lasting, now.Sub(s.since) >= logInterval/2 && !now.Before(s.logAt):
		t.logFailing(s, now)
	}
}

// logFailing logs a target's fault, for the first time or again.
func (t *trouble) logFailing(s *failingTarget, now time.Time) {
	since := ""
	if s.logged {
		since = fmt.Sprintf(", for %s now", brief(now.Sub(s.since)))
	}
	s.logged, s.loggedAt, s.logAt = true, now, nextLine(now, &s.pause)
	if t.allowLine() {
		t.logger.Warn(fmt.Sprintf("%s %s%s; %s", s.what, s.fault, since, t.waits(s, now)),
			append(slices.Clip(s.attrs), "attempts", s.failed, "event", s.event)...)
	}
}

func (s *failingTarget) reset() {
	s.logged, s.since, s.failed, s.passed, s.final.all = false, time.Time{}, 0, 0, [3]int{}
}

// prune stops tracking events whose retry is long overdue, since another process must have taken them.
func (t *trouble) prune(s *failingTarget, now time.Time) {
	for id, at := range s.waiting {
		if now.Sub(at) > overdue {
			t.forget(s, id)
		}
	}
}

// waits describes a target's pending retries for a log line, such as "3 events wait; next try now".
func (t *trouble) waits(s *failingTarget, now time.Time) string {
	t.prune(s, now)
	var first time.Time
	for _, at := range s.waiting {
		if first.IsZero() || at.Before(first) {
			first = at
		}
	}
	n := len(s.waiting)
	if n == 0 {
		return "this process knows of no retry"
	}
	at := "now"
	if wait := first.Sub(now); wait > 0 {
		at = "in " + brief(wait)
	}
	some := ""
	if !t.waiting.Admits(s.namespace, maxWaiting) {
		some = " or more"
	}
	return fmt.Sprintf("%s%s %s; next try %s", events(n), some, verb(n, "waits", "wait"), at)
}

// outcome summarizes what happened to the affected events, for the recovery message.
func (s *failingTarget) outcome() string {
	parts := []string{events(s.passed) + " got through"}
	if s.passed == 0 { // do not say "0 events": s.passed counts only the retries that this process scheduled
		parts[0] = "events get through"
	}
	for i, n := range s.final.all {
		if n > 0 {
			parts = append(parts, fmt.Sprintf("%d %s", n, outcomes[i].short))
		}
	}
	return strings.Join(parts, ", ")
}

// outcomes holds the log texts for permanently failed events, indexed by failureIndex.
var outcomes = [3]struct{ short, long, sinkFailed string }{
	{"went to the dead letter sink", "sent to the dead letter sink", ""},
	{
		"became dead letters", "sidestep dead list shows the dead letters, which stay in the store as there is no dead letter sink",
		"kept, as " + FailedSink + ": ask the sink before you redrive what sidestep dead list shows",
	},
	{"were dropped", "dropped, as there is no dead letter sink: name one in the step's delivery.deadLetterSink", "dropped, as " + FailedSink},
}

func (d *finalFailures) pending() bool { return d.unlogged != [3]int{} }

// logFinal logs how many events have failed permanently since the last such line, if a line is due.
func (t *trouble) logFinal(s *failingTarget, now time.Time) {
	if !s.final.pending() || now.Before(s.final.logAt) && !t.closed {
		return
	}
	for i, n := range s.final.unlogged {
		outcome := outcomes[i].long
		if s.lost.SinkFailed {
			outcome = cmp.Or(outcomes[i].sinkFailed, outcome)
		}
		if n > 0 && t.allowLine() {
			t.logger.Warn(fmt.Sprintf("%s failed for good, as %s %s: %s", events(n), s.what, s.final.fault, outcome),
				append(slices.Clip(s.attrs), "last", s.final.event)...)
		}
	}
	t.reportLost(s)
	if now.Sub(s.final.logAt) > remembered {
		s.final.pause = 0
	}
	s.final.unlogged, s.final.logAt = [3]int{}, nextLine(now, &s.final.pause)
}

// reportLost tells the callback t.lost how many events failed permanently since the last log line and reached no dead letter sink.
func (t *trouble) reportLost(s *failingTarget) {
	if t.lost == nil {
		return
	}
	for e, kept := range map[channel.Ending]bool{channel.Kept: true, channel.Dropped: false} {
		if n := s.final.unlogged[failureIndex(e)]; n > 0 {
			lost := s.lost
			lost.Why, lost.Events, lost.Kept = s.what+" "+s.final.fault, n, kept
			t.lost(lost)
		}
	}
}

func events(n int) string { return fmt.Sprintf("%d %s", n, verb(n, "event", "events")) }

func verb(n int, one, many string) string {
	if n == 1 {
		return one
	}
	return many
}

// brief rounds a duration for display.
func brief(d time.Duration) string {
	if d < time.Second {
		return cmp.Or(d.Round(100*time.Millisecond), 100*time.Millisecond).String()
	}
	return d.Round(time.Second).String()
}

// fault describes a failure as a verb phrase, such as "answers 500", to follow subject(h) in a log line.
func fault(h *channel.Hop) string {
	r := h.Result
	var timeout interface{ Timeout() bool }
	switch {
	case h.Stores:
		return "does not take an event"
	case h.Subscription != nil && h.Subscription.Workflow != nil && !h.IsTaskCall() && h.Leg == channel.ToStep:
		return "meets an error that it does not catch" // omit the error text, which may contain event data
	case h.Subscription != nil && h.Subscription.Source != nil:
		return "has a record that is invalid or too large"
	case h.Subscription != nil && h.Subscription.Sink != nil:
		return "does not take a record"
	case errors.Is(r.Err, egress.ErrReply):
		return "answers wrongly (" + adminapi.Why(r.Status, r.Err.Error(), "") + ")"
	case r.Status != 0:
		return fmt.Sprintf("answers %d", r.Status)
	case errors.Is(r.Err, egress.ErrPayload):
		return "cannot be sent the data of an event"
	case errors.Is(r.Err, egress.ErrHandshake):
		return "fails the TLS handshake"
	case errors.As(r.Err, &timeout) && timeout.Timeout() && errors.Is(r.Err, egress.ErrDial):
		return "cannot be reached"
	case errors.As(r.Err, &timeout) && timeout.Timeout():
		return "gives " + cmp.Or(timedOut(r), "no answer in time")
	case errors.Is(r.Err, egress.ErrDial):
		return "refuses connections"
	case errors.Is(r.Err, egress.ErrHungUp):
		return "closes connections and does not answer"
	case reasons.Reason(0, r.Err.Error(), "") == reasons.NotHTTP:
		return "answers wrongly (" + reasons.NotHTTP + ")"
	}
	return "cannot be called"
}

// timedOut returns "no answer within 1 s", or "" if the result does not name the time limit.
func timedOut(r *egress.Result) string {
	if why := adminapi.Why(0, r.Err.Error(), string(r.Body)); strings.HasPrefix(why, "no answer") {
		return why
	}
	return ""
}

// subject names h's destination for a log line, such as "step pay of shop/orders".
func subject(h *channel.Hop) string {
	flow, _ := adminapi.FlowOfStep(h.Channel.Name, replyChannel(h.Subscription))
	flow = h.Channel.Namespace + "/" + cmp.Or(flow, h.Channel.Name)
	what := map[channel.Leg]string{
		channel.ToStep: "step", channel.ToReply: "reply address", channel.ToDeadLetter: "dead letter sink", channel.ToSpill: "channel",
	}[h.Leg]
	if h.Stores {
		what = "channel"
	}
	if h.Stores && backend.MainLog(h.Dest) != h.Dest {
		return "the store for the dead letters of " + flow
	}
	name := address.Short(h.Dest)
	if h.Leg == channel.ToStep && !h.Stores {
		name = h.Subscription.StepName()
	}
	return fmt.Sprintf("%s %s of %s", what, name, flow)
}

// attrs returns log attributes with the names of the Kubernetes objects, so that users can search for them.
func attrs(h *channel.Hop) []any {
	return []any{
		"channel", h.Channel.Namespace + "/" + h.Channel.Name,
		"subscription", h.Subscription.Namespace + "/" + h.Subscription.Name,
	}
}
