// Package drivertest has what the tests of the stream drivers share.
package drivertest

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/internal/stream"
	"github.com/sidestep-dev/sidestep/internal/stream/driver"
)

// Access allows all servers, and fails the test if memory is still reserved at its end.
func Access(t testing.TB, secret map[string]string) driver.Access {
	var reserved atomic.Int64
	t.Cleanup(func() {
		if n := reserved.Load(); n != 0 {
			t.Errorf("%d bytes are still reserved", n)
		}
	})
	return driver.Access{
		Secret: secret, Logger: slog.New(slog.DiscardHandler), Allow: func(string) error { return nil },
		Reserve: func(_ context.Context, n int64) (func(), error) {
			reserved.Add(n)
			return func() { reserved.Add(-n) }, nil
		},
	}
}

// Must ends the test on an error.
func Must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// WantReason ends the test unless err is a Problem with the reason, or both are empty.
func WantReason(t testing.TB, err error, want stream.Reason) {
	t.Helper()
	problem, ok := errors.AsType[*stream.Problem](err)
	if (err != nil || want != "") && (!ok || problem.Reason != want) {
		t.Fatalf("got %v (%#v), want the reason %q", err, problem, want)
	}
}

// Read reads at least n records, and also returns the offsets to commit.
func Read(t testing.TB, r driver.Reader, n int) (records []driver.Record, next map[driver.Partition]int64) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	next = make(map[driver.Partition]int64)
	for len(records) < n {
		batch, err := r.Read(ctx)
		if err != nil {
			t.Fatalf("after %d of %d records: %v", len(records), n, err)
		}
		records, next[batch.Partition] = append(records, batch.Records...), batch.Next
	}
	return records, next
}

// Expect reads and commits records, and ends the test unless their data is as wanted.
func Expect(t testing.TB, r driver.Reader, want ...string) []driver.Record {
	t.Helper()
	records, next := Read(t, r, len(want))
	var got []string
	for _, record := range records {
		got = append(got, string(record.Event.Data))
	}
	if got, want := strings.Join(got, ","), strings.Join(want, ","); got != want {
		t.Fatalf("read %.300s, want %.300s", got, want)
	}
	Must(t, r.Commit(t.Context(), next))
	return records
}

// WantProgress calls Check, and compares its counts.
func WantProgress(t testing.TB, r driver.Reader, lag, expired int64) {
	t.Helper()
	if got, err := r.Check(t.Context()); err != nil || got.Lag != lag || got.Expired != expired || got.Stopped != nil {
		t.Fatalf("got %+v, %v, want a lag of %d and %d expired", got, err, lag, expired)
	}
}

// Event returns an event with the given data.
func Event(data string) *event.Event {
	return &event.Event{SpecVersion: "1.0", ID: "é 1", Source: "/test", Type: "t", DataContentType: "text/plain", Data: []byte(data)}
}
