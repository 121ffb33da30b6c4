package socket

import (
	"testing"
	"testing/synctest"
	"time"
)

// deadlineRecorder records the deadline set on a connection, and how often it was set.
type deadlineRecorder struct {
	Deadline
	at    time.Time
	times int
}

func (c *deadlineRecorder) until(want time.Time) {
	if at, set := c.Move(want); set {
		c.at = at
		c.times++
	}
}

func TestABusyConnectionMovesItsDeadlineNowAndThen(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var c deadlineRecorder
		for range 10_000 {
			want := time.Now().Add(30 * time.Second)
			c.until(want)
			if late := c.at.Sub(want); late < 0 || late > DeadlineSlack {
				t.Fatalf("it ends %v late, want up to %v", late, DeadlineSlack)
			}
			time.Sleep(100 * time.Microsecond)
		}
		if c.times > 5 {
			t.Errorf("in a second the deadline was set %d times, want 5 at most", c.times)
		}
	})
}

func TestDeadlinesAreKept(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var c deadlineRecorder
		for _, tt := range []struct{ in, late time.Duration }{
			{time.Minute, DeadlineSlack},
			{100 * time.Millisecond, 10 * time.Millisecond}, // earlier than the previous deadline
			{time.Hour, DeadlineSlack},
			{-time.Second, 0}, // a deadline in the past gets no slack
			{time.Second, DeadlineSlack},
		} {
			want := time.Now().Add(tt.in)
			if c.until(want); c.at.Before(want) || c.at.Sub(want) > tt.late {
				t.Errorf("wanted in %v, it ends %v late, want up to %v", tt.in, c.at.Sub(want), tt.late)
			}
		}
		if c.until(time.Time{}); !c.at.IsZero() {
			t.Errorf("wanted none, it ends at %v", c.at)
		}
		c.until(time.Now().Add(time.Second))
		c.Forget()
		before := c.times
		if c.until(time.Now().Add(time.Second)); c.times != before+1 {
			t.Error("somebody else changed the deadline, and it was not set again")
		}
	})
}

func TestANewConnectionHasNone(t *testing.T) {
	t.Parallel()
	var l Deadline
	if _, set := l.Move(time.Time{}); set {
		t.Error("to want no deadline is no change")
	}
}
