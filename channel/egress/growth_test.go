package egress

import (
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"
)

func TestLongEventsAfterShortOnesAreNotTakenForAQueue(t *testing.T) {
	t.Parallel()
	oneInTenIsShort := func(r *rand.Rand) time.Duration {
		if r.IntN(10) == 0 {
			return 10 * time.Millisecond
		}
		return time.Second
	}
	for name, c := range map[string]struct {
		workers     int
		each        func(*rand.Rand) time.Duration
		least, most int // of the events that come to be at the server at once
	}{
		"all are long":       {256, steady(time.Second), 64, 256},
		"most are long":      {256, oneInTenIsShort, 64, 256},
		"the server is full": {1, steady(time.Second), 1, 30},
	} {
		synctest.Test(t, func(t *testing.T) {
			m := model{workers: c.workers, queue: 256, each: steady(10 * time.Millisecond)}.start(0)
			m.burst(4)
			m.each = c.each
			if got := m.burst(300); m.most < c.least || m.most > c.most {
				t.Errorf("%s: the server had up to %d events and took %v, want %d to %d events", name, m.most, got.took, c.least, c.most)
			}
		})
	}
}
