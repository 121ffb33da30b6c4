package waits_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/faultbackend"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
)

// lapsingBackend denies the leadership once, and then continues the same term. Kafka and NATS do so when a heartbeat is late.
type lapsingBackend struct {
	*faultbackend.Backend
	callsToLapse atomic.Int64 // counts down with each call of Term
}

func (b *lapsingBackend) Subscribe(ctx context.Context, log, group string, o backend.Options) (backend.Subscription, error) {
	sub, err := b.Backend.Subscribe(ctx, log, group, o)
	if leader, ok := sub.(backend.Leader); ok {
		return lapsingLeader{leader, b}, err
	}
	return sub, err
}

type lapsingLeader struct {
	backend.Leader
	b *lapsingBackend
}

func (l lapsingLeader) Term() (term uint64, known bool) {
	if l.b.callsToLapse.Add(-1) == 0 {
		return 0, true
	}
	return l.Leader.Term()
}

func TestLeader_AnAnswerArrivesAlthoughTheLeadershipLapsesBriefly(t *testing.T) {
	for call := range int64(8) {
		Bubble(t, fmt.Sprint("at check ", call+1), func(t *testing.T) {
			w, flow := LateWorld(t)
			w.Stop()
			b := &lapsingBackend{Backend: faultbackend.New(w.World.Store.Connect(), faultbackend.Script())}
			w.Backend = b
			w.Start(func(c *channel.Config) { c.Claims = w.Claims })
			defer w.Stop()
			w.Apply(flow...)
			w.Publish("c0", NewEvent("1"))
			link := w.Links("http://s1")[0]
			w.Sleep(100 * time.Millisecond) // answer between two of the leader's periodic checks
			b.callsToLapse.Store(call + 1)
			w.Answer(link, NewEvent("late"))
			w.WantAt("http://s2", "late[]")
		})
	}
}
