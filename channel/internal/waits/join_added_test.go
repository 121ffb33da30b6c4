package waits_test

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	. "github.com/sidestep-dev/sidestep/channel/internal/channeltest"
	"github.com/sidestep-dev/sidestep/channel/join"
)

func TestJoin_AnEventThatEnteredWithoutAJoinGoesOnWithoutOne(t *testing.T) {
	for _, tt := range []struct {
		name   string
		paused []string
	}{{"a branch waits", []string{"b1"}}, {"a filter waits", []string{"f1"}}, {"all wait", []string{"b0", "f1"}}} {
		t.Run(tt.name, func(t *testing.T) {
			JoinTest(t, func(w *World) {
				var keys []string
				var mu sync.Mutex
				w.Step("http://reply", func(r *egress.Request) egress.Result {
					mu.Lock()
					defer mu.Unlock()
					keys = append(keys, r.IdempotencyKey)
					return Accept(r)
				})
				w.Apply(Pausing(Joining(2, nil), tt.paused...)...)
				w.Publish("p", NewEvent("1"))
				time.Sleep(time.Second)
				w.Apply(Joining(2, &join.Spec{Within: time.Minute})...)
				time.Sleep(time.Hour)
				w.WantLetters()
				synctest.Wait()
				got := w.Called("http://reply")
				if len(got) != 2 || got[0].Event.Type == join.Type || keys[0] == keys[1] {
					t.Fatalf("the reply has got %+v, want each answer with a key of its own", got)
				}
				w.Publish("p", NewEvent("2"))
				time.Sleep(time.Second)
				if got = w.Called("http://reply"); len(got) != 3 || got[2].Event.Type != join.Type {
					t.Errorf("after a new event the reply has got %+v, want a joined one more", got)
				}
			})
		})
	}
}
