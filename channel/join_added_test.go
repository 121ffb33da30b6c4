package channel_test

import (
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel/egress"
	"github.com/sidestep-dev/sidestep/channel/join"
)

func TestAnEventThatEnteredWithoutAJoinGoesOnWithoutOne(t *testing.T) {
	for _, tt := range []struct {
		name   string
		paused []string
	}{{"a branch waits", []string{"b1"}}, {"a filter waits", []string{"f1"}}, {"all wait", []string{"b0", "f1"}}} {
		t.Run(tt.name, func(t *testing.T) {
			joinTest(t, func(w *world) {
				var keys []string
				var mu sync.Mutex
				w.step("http://reply", func(r *egress.Request) egress.Result {
					mu.Lock()
					defer mu.Unlock()
					keys = append(keys, r.IdempotencyKey)
					return accept(r)
				})
				w.apply(pausing(joining(2, nil), tt.paused...)...)
				w.publish("p", ev("1"))
				time.Sleep(time.Second)
				w.apply(joining(2, &join.Spec{Within: time.Minute})...)
				time.Sleep(time.Hour)
				w.wantLetters()
				synctest.Wait()
				got := w.called("http://reply")
				if len(got) != 2 || got[0].event.Type == join.Type || keys[0] == keys[1] {
					t.Fatalf("the reply has got %+v, want each answer with a key of its own", got)
				}
				w.publish("p", ev("2"))
				time.Sleep(time.Second)
				if got = w.called("http://reply"); len(got) != 3 || got[2].event.Type != join.Type {
					t.Errorf("after a new event the reply has got %+v, want a joined one more", got)
				}
			})
		})
	}
}
