package ingress_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
)

// distant confirms each record after roundTrip. It loses the first write of the record whose data is lose, and all writes for
// the length of the outage.
type distant struct {
	backend.Backend
	mu     sync.Mutex
	lose   string
	outage time.Duration
	back   time.Time
	stored []int
}

const roundTrip = 20 * time.Millisecond

func (b *distant) Publish(ctx context.Context, _ string, r *backend.Record) (err error) {
	b.mu.Lock()
	if n, _ := strconv.Atoi(string(r.Data)); string(r.Data) == b.lose {
		b.lose, b.back, err = "", time.Now().Add(b.outage), backend.ErrUnavailable
	} else if time.Now().Before(b.back) {
		err = backend.ErrUnavailable
	} else {
		b.stored = append(b.stored, n)
	}
	b.mu.Unlock()
	backend.OnSent(ctx)()
	time.Sleep(roundTrip)
	return err
}

func TestBatch_SharesRoundTripsAndKeepsTheOrder(t *testing.T) {
	for name, c := range map[string]struct {
		ordered          bool
		lose             string
		outage           time.Duration
		keys, roundTrips int
	}{
		"unordered":             {keys: 1, roundTrips: 6},
		"unordered, an outage":  {lose: "150", outage: time.Second, keys: 1, roundTrips: 200},
		"ordered, a lost write": {ordered: true, lose: "150", keys: 100, roundTrips: 16},
	} {
		synctest.Test(t, func(t *testing.T) {
			b, to := &distant{lose: c.lose, outage: c.outage}, aChannel()
			f := newFixture(t, func(s *setup) {
				s.bytes, s.wrap = 64<<20, func(inner backend.Backend) backend.Backend { b.Backend = inner; return b }
			})
			f.handler.MaxBodyBytes, to.Ordered = 1<<20, c.ordered
			f.apply(to)
			events := make([]string, 1000)
			for i := range events {
				events[i] = fmt.Sprintf(`{"specversion": "1.0", "id": "%d", "source": "/s", "type": "t", "partitionkey": "%d", "data": %[1]d}`, i, i%c.keys)
			}
			r := httptest.NewRequest(http.MethodPost, "http://"+host+"/", strings.NewReader("["+strings.Join(events, ",")+"]"))
			r.Header.Set("Content-Type", "application/cloudevents-batch+json")
			w, start := httptest.NewRecorder(), time.Now()
			f.handler.ServeHTTP(w, r)
			if trips := int(time.Since(start) / roundTrip); w.Code != http.StatusAccepted || len(b.stored) != len(events) || trips > c.roundTrips {
				t.Errorf("%s: %d %s with %d events stored in %d round trips", name, w.Code, w.Body, len(b.stored), trips)
			}
			last := map[int]int{}
			for _, n := range b.stored {
				if n < last[n%c.keys] {
					t.Errorf("%s: %d is stored after %d", name, n, last[n%c.keys])
				}
				last[n%c.keys] = n
			}
			f.wantBudgetFree()
		})
	}
}
