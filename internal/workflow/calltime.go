package workflow

import "time"

// The timeout of a task that makes a call is for the server, so it stands still while the call waits on our side. The timeouts of
// the tasks around it keep running.

// callTime is for an attempt that is under way at a call with a timeout.
type callTime struct {
	left   moment               // frame.Left when it began
	queued func() time.Duration // see StartClock
}

// StopClock stops the timeout of a call that is due and not under way, as of the last Advance.
func (r *Run) StopClock(e *Effect) {
	if f := e.frame; f.Deadline != 0 && f.Left == 0 && (e.Request != nil || e.Target != "") {
		f.Left = max(1, f.Deadline-momentOf(r.now))
	}
}

// IsStopped reports whether an attempt at the effect needs StartClock.
func (r *Run) IsStopped(e *Effect) bool { return e.frame.Left != 0 }

// StartClock lets the timeout go on for an attempt, and returns when Advance is due for it. queued returns how long the attempt has
// waited for a place since it was last asked.
func (r *Run) StartClock(e *Effect, now time.Time, queued func() time.Duration) time.Time {
	f := e.frame
	f.clock = &callTime{f.Left, queued}
	f.Deadline, f.Left = momentOf(now)+f.Left, 0
	return f.Deadline.time()
}

// EndAttempt settles the time of an attempt. One that has found no place has used none, and the timeout stands until the next.
func (r *Run) EndAttempt(e *Effect, foundPlace bool) {
	f := e.frame
	if f.effect != e || f.clock == nil {
		return
	}
	if f.addQueued(); !foundPlace {
		f.Left = f.clock.left
	}
	f.clock = nil
}

func (f *frame) addQueued() {
	if f.clock != nil {
		f.Deadline += moment((f.clock.queued() + time.Millisecond - 1).Milliseconds())
	}
}

// withinTimeout is within for the task's own timeout.
func (at *activation) withinTimeout() error {
	f := at.frame
	if f.Left != 0 {
		return nil
	}
	return at.within(at.task.timeout, &f.Deadline)
}
