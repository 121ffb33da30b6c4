package ingress_test

import (
	"fmt"
	"net"
	"net/http"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/internal/testing/await"
)

// stall begins uploads of n bytes each to ns/a that stop half-way, until the budget has
// no room for another.
func (f *fixture) stall(n int) (stalled []net.Conn) {
	f.t.Helper()
	for used := int64(-1); used < f.budget.Used(); {
		used = f.budget.Used()
		c := f.dial()
		fmt.Fprintf(c, "%sContent-Length: %d\r\n\r\n%s", head, n, bytesOf(1, n/2))
		// Wait for the upload to be charged to the budget. Near the namespace's limit (3/4 of the budget) it may never be
		// charged, so in that case wait only briefly.
		wait := 100 * time.Millisecond
		if begun := int64(len(stalled)); begun == 0 || used+2*used/begun <= f.budget.Total()*3/4 {
			wait = testTimeout
		}
		stalled = append(stalled, c)
		for end := time.Now().Add(wait); f.budget.Used() == used && time.Now().Before(end); {
			time.Sleep(time.Millisecond)
		}
	}
	return stalled
}

// Uploads left half-finished by a network failure must not block other namespaces.
func TestUploadsThatStandStillShutOutNoOtherNamespace(t *testing.T) {
	t.Parallel()
	for name, n := range map[string]int{"events in memory": threshold, "payloads": 20 * threshold} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t, withPayloads, func(s *setup) { s.bytes = 512 << 10 }).serve()
			f.makeGroup("quiet/b", group)
			f.apply(aChannel(), &channel.Channel{Namespace: "quiet", Name: "b"})
			stalled := f.stall(n)
			for range 3 {
				f.post(string(bytesOf(2, n)), path("/quiet/b")).want(t, http.StatusAccepted, "")
			}
			for _, c := range stalled {
				c.Close()
			}
			f.wantBudgetFree()
		})
	}
}

// A stalled upload is evicted and told to retry when an event of the same namespace needs its memory. A slow upload that keeps
// making progress is accepted.
func TestUploadsThatStandStillGiveWayAndSlowOnesDoNot(t *testing.T) {
	t.Parallel()
	for name, n := range map[string]int{"events in memory": threshold, "payloads": 20 * threshold} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t, withPayloads, func(s *setup) { s.bytes = 512 << 10 })
			f.handler.BodyYield, f.handler.BudgetWait = time.Second, testTimeout
			f.serve()
			slow, body := f.dial(), bytesOf(3, n)
			fmt.Fprintf(slow, "%sContent-Length: %d\r\n\r\n", head, n)
			done := make(chan struct{})
			go func() {
				defer close(done)
				for i := range 20 {
					time.Sleep(200 * time.Millisecond)
					if _, err := slow.Write(body[i*n/20 : (i+1)*n/20]); err != nil {
						t.Error(err)
						return
					}
				}
			}()
			await.For(f.t, "the slow upload to begin", func() bool { return f.budget.Used() > 0 })
			stalled := f.stall(n)
			f.post(string(bytesOf(2, n)), nil).want(t, http.StatusAccepted, "")
			f.wantStatus(stalled[0], http.StatusServiceUnavailable)
			<-done
			f.wantStatus(slow, http.StatusAccepted)
			for _, c := range stalled {
				c.Close()
			}
			f.wantBudgetFree()
		})
	}
}
