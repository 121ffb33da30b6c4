package records_test

import (
	"context"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/records"
)

func TestCarryInOrder_SharesRoundTripsAndKeepsEachKeyInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const count, keys, roundTrip = 400, 20, 20 * time.Millisecond
		_, b := newLogs(t, 0)
		for i := range count {
			if err := b.Publish(t.Context(), from, &backend.Record{Key: strconv.Itoa(i % keys), Data: []byte(strconv.Itoa(i))}); err != nil {
				t.Fatal(err)
			}
		}
		var failed atomic.Bool
		var stored [keys]int
		store := func(ctx context.Context, d *backend.Delivery) error {
			defer time.Sleep(roundTrip)
			defer backend.OnSent(ctx)()
			n, _ := strconv.Atoi(string(d.Data))
			if n == 105 && !failed.Swap(true) {
				return backend.ErrUnavailable
			}
			if stored[n%keys]++; stored[n%keys] != n/keys+1 {
				t.Errorf("record %d is number %d of its key", n, stored[n%keys])
			}
			return nil
		}
		start := time.Now()
		for _, fails := range []bool{true, false} {
			if err := records.Carry(t.Context(), b, from, group, records.InOrderOf(from), store); (err != nil) != fails {
				t.Fatal(err)
			}
		}
		if trips, left := time.Since(start)/roundTrip, in(t, b, from); trips > count/keys+2 || len(left) > 0 {
			t.Errorf("%d round trips have left %q", trips, left)
		}
	})
}

// withholding reports unread records, but hands out none.
type withholding struct{ backend.Backend }

func (withholding) Lag(context.Context, string, string) (backend.Lag, error) {
	return backend.Lag{Records: 1, Unread: 1}, nil
}

func TestAStalledMoveSaysSo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, b := newLogs(t, 0)
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
		defer cancel()
		var c records.Carrier
		var inSteps error
		for inSteps == nil {
			inSteps = c.Carry(ctx, withholding{b}, from, group, records.Options{Time: time.Second / 2}, nil)
		}
		move := records.Move{From: records.Group{Log: "ns/c", Name: group}, To: records.Group{Log: "ns/to", Name: group}}
		for _, err := range []error{inSteps, move.Run(ctx, withholding{b})} {
			if err == nil || !strings.Contains(err.Error(), "stalled: log ns/c") {
				t.Errorf("got %v", err)
			}
		}
	})
}
