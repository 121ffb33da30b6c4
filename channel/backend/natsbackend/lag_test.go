package natsbackend

import (
	"fmt"
	"sync"
	"testing"
)

// Lag is used to decide whether a log can be deleted. The server's count lags slightly behind a publish, but the log must not
// appear empty in that moment.
func TestARecordThatWasJustPublishedIsLeft(t *testing.T) {
	if testing.Short() {
		t.Skip("takes long: it provokes a race over a hundred times")
	}
	t.Parallel()
	b := connectTo(t, Config{Server: startServer(t, ServerConfig{})})
	var all sync.WaitGroup
	for range 8 {
		all.Go(func() {
			for i := range 50 {
				group := fmt.Sprint("g", i)
				log := makeLog(t, b, false, group)
				publish(t, b, log, "x")
				if lag, err := b.Lag(ctxOf(t), log, group); err != nil || lag.Records == 0 || lag.Oldest.IsZero() {
					t.Errorf("%+v is left, %v, want one record", lag, err)
					return
				}
			}
		})
	}
	all.Wait()
}

// If the size of the broker's response grew with the number of logs, checking the lag of all groups would have quadratic cost.
func TestTheLagOfAGroupTakesAsFewBytesAmongManyLogs(t *testing.T) {
	t.Parallel()
	var read [2]uint64
	for i, logs := range []int{10, 200} {
		b := connectTo(t, Config{Server: startServer(t, ServerConfig{}), Streams: 1})
		log := makeLog(t, b, false, "g")
		for range logs {
			makeLog(t, b, false)
		}
		publish(t, b, log, "x")
		before := b.nc.Stats().InBytes
		lag, err := b.Lag(ctxOf(t), log, "g")
		if err != nil || lag.Records != 1 || lag.Oldest.IsZero() {
			t.Fatalf("lag %+v, %v", lag, err)
		}
		read[i] = b.nc.Stats().InBytes - before
	}
	if read[1] > 2*read[0] {
		t.Errorf("%d bytes among 10 logs, and %d among 200", read[0], read[1])
	}
}
