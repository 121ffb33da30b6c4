package reconcile

import (
	"context"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/membackend"
	"github.com/sidestep-dev/sidestep/channel/backend/swapbackend"
	"github.com/sidestep-dev/sidestep/kube/clusterbackends"
)

// With few channels, the lag that kubectl shows is at most a few seconds old.
func TestLagsAreLookedAtOften(t *testing.T) {
	swap := swapbackend.New(swapbackend.Config{Home: func(string) string { return "a" }})
	t.Cleanup(func() { _ = swap.Close(context.Background()) })
	if err := swap.Add("a", membackend.New(membackend.Options{})); err != nil {
		t.Fatal(err)
	}
	c := named("c")
	c.Spec.Subscribers = append(c.Spec.Subscribers, sub("u", 1))
	state := new(clusterbackends.State)
	state.Homes.Default = "a"
	api, now := apiServer(t, c), time.Now()
	reconcile := reconciling(t, api, swap, state, c, func() time.Time { return now })
	lag := func() int64 { return *reconcile().Status.Lag }
	if n := lag(); n != 0 {
		t.Fatalf("a new channel has a lag of %d", n)
	}
	if err := swap.Member("a").Publish(t.Context(), "n/c", &backend.Record{Data: []byte("x")}); err != nil {
		t.Fatal(err)
	}
	now = now.Add(minLagPoll)
	if n := lag(); n != 1 {
		t.Errorf("%v after an event the lag is %d", minLagPoll, n)
	}
	for channels, want := range map[int]time.Duration{1: minLagPoll, 100: 10 * time.Second, 10_000: maxLagPoll} {
		if got := lagPause(channels); got != want {
			t.Errorf("each of %d channels is looked at after %v, want %v", channels, got, want)
		}
	}
}
