package workflow

import "time"

// A call task's timeout is meant to limit how long the server takes. So it is paused while the call waits in our own queue. The timeouts of
// the enclosing tasks keep running.

// callTime tracks the timeout of an attempt that is in flight.
type callTime struct {
	left   moment               // how much of the timeout remained when the attempt started
	queued func() time.Duration // returns the time spent queued; see StartClock
}

// StopClock pauses the timeout of a call that is waiting to be sent. The pause counts from the time of the last Advance.
func (r *Run) StopClock(e *Effect) {
	if f := e.frame; f.Deadline != 0 && f.Left == 0 && (e.Request != nil || e.Target != "") {
		f.Left = max(1, f.Deadline-momentOf(r.now))
	}
}

// StopClockIfInTime keeps a call that has ended in time from timing out while the next Advance is delayed.
func (r *Run) StopClockIfInTime(e *Effect, ended time.Time) {
	if momentOf(ended) < e.frame.Deadline {
		r.StopClock(e)
	}
}

// IsStopped reports whether the call's timeout is paused. If so, call StartClock when the next attempt begins.
func (r *Run) IsStopped(e *Effect) bool { return e.frame.Left != 0 }

// StartClock resumes the call's timeout when an attempt begins, and returns the deadline. Call Advance at that time. Time spent waiting for
// a concurrency slot extends the deadline. queued() must return how much longer the attempt has waited since queued() last ran.
func (r *Run) StartClock(e *Effect, now time.Time, queued func() time.Duration) time.Time {
	f := e.frame
	f.clock = &callTime{f.Left, queued}
	f.Deadline, f.Left = momentOf(now)+f.Left, 0
	return f.Deadline.time()
}

// EndAttempt updates the call's timeout after an attempt. An attempt that got no concurrency slot was never sent. In that case the timeout
// is paused again, with as much time left as before the attempt.
func (r *Run) EndAttempt(e *Effect, gotSlot bool) {
	f := e.frame
	if f.effect != e || f.clock == nil {
		return
	}
	if f.addQueued(); !gotSlot {
		f.Left = f.clock.left
	}
	f.clock = nil
}

func (f *frame) addQueued() {
	if f.clock != nil {
		f.Deadline += moment((f.clock.queued() + time.Millisecond - 1).Milliseconds())
	}
}

// withinTimeout returns an error if the task's own timeout has expired. A paused timeout does not expire.
func (at *activation) withinTimeout() error {
	f := at.frame
	if f.Left != 0 {
		return nil
	}
	return at.within(at.task.timeout, &f.Deadline)
}
