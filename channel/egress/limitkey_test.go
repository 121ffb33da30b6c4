package egress

import (
	"context"
	"net/http"
	"testing"
	"time"
)

func TestStepsOfOneServerHaveTheirOwnLimits(t *testing.T) {
	t.Parallel()
	onBoth(t, func(t *testing.T, tr transport) {
		entered, leave := make(chan struct{}), make(chan struct{})
		server := tr.serve(t, func(_ http.ResponseWriter, r *http.Request) {
			if r.URL.Query().Has("slow") {
				close(entered)
				<-leave
			}
		})
		c := newClient(t, Config{})
		slow, quick := *server, *server
		slow.URL, slow.LimitKey, slow.MaxInFlight, slow.Rate = server.URL+"&slow", "n/slow", 1, 1.0/3600
		quick.LimitKey, quick.MaxInFlight, quick.Rate = "n/quick", 1, 1.0/3600
		if !c.Turn(t.Context(), &slow) || !c.Turn(t.Context(), &quick) {
			t.Error("one step has taken the other's turn")
		}
		done := make(chan Result)
		go func() { done <- send(t, c, &slow) }()
		<-entered
		ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
		defer cancel()
		beside := c.Send(ctx, request(&quick), Binary, testTimeout)
		close(leave)
		wantDelivered(t, <-done)
		wantDelivered(t, beside)
	})
}

func TestMaxDelayLimitsBackoffButNotRetryAfter(t *testing.T) {
	t.Parallel()
	hour := time.Hour
	for _, tt := range []struct {
		policy           Policy
		retryAfter, want time.Duration
	}{
		{Policy{Delay: time.Second, MaxDelay: 5 * time.Second}, 0, 5 * time.Second},
		{Policy{Delay: time.Second, Backoff: Linear, MaxDelay: time.Minute}, 0, 30 * time.Second},
		{Policy{MaxDelay: time.Hour}, 0, time.Hour},
		{Policy{MaxDelay: time.Second, RetryAfterMax: &hour}, time.Minute, time.Minute},
	} {
		if got := tt.policy.Pause(30, tt.retryAfter); got < tt.want || got > tt.want+tt.want/10 {
			t.Errorf("%+v: the 30th pause is %v, want %v", tt.policy, got, tt.want)
		}
	}
}
