package schedule

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel"
	"github.com/sidestep-dev/sidestep/channel/flow"
)

func TestAScheduledRunIsTriedUntilTheNextOneIsDue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, stop := context.WithTimeout(t.Context(), 270*time.Minute)
		defer stop()
		var log strings.Builder
		var started []int
		midnight := time.Now()
		hourly := func(after time.Time) time.Time { return after.Truncate(time.Hour).Add(time.Hour) }
		follow(ctx, slog.New(slog.NewTextHandler(&log, nil)), midnight, hourly, func(due time.Time) error {
			if minute := time.Since(midnight).Minutes(); minute < 61 || minute >= 120 && minute < 190 {
				return errors.New("the backend is away")
			}
			started = append(started, int(due.Sub(midnight).Hours()))
			return nil
		})
		if !slices.Equal(started, []int{1, 3, 4}) || strings.Count(log.String(), "are skipped") != 1 || strings.Count(log.String(), "tried again") != 3 {
			t.Errorf("the runs of the hours %v have started, want 1, 3 and 4; the log has:\n%s", started, &log)
		}
	})
}

func TestAStopTellsOfTheRunThatItSkips(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for cause, want := range map[error]int{context.Canceled: 1, errEdited: 0} {
			ctx, stop := context.WithCancelCause(t.Context())
			var log strings.Builder
			follow(ctx, slog.New(slog.NewTextHandler(&log, nil)), time.Now(), func(after time.Time) time.Time { return after.Add(time.Hour) }, func(time.Time) error {
				stop(cause)
				return errors.New("the backend is away")
			})
			if stop(nil); strings.Count(log.String(), "it is skipped") != want {
				t.Errorf("after %q the log has:\n%s", cause, &log)
			}
		}
	})
}

// starter is a fake engine that reports every start, including those that the real engine would deduplicate.
type starter struct {
	engine
	start func(due time.Time)
}

func (s starter) StartScheduled(_ context.Context, _ string, due, _ time.Time) error {
	s.start(due)
	return nil
}

// Applying a new table just when a run is due must not skip or repeat the run. In a cluster, a new table can arrive at any time.
func TestEditsSkipNoRunAndRepeatNone(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, stop := context.WithCancel(t.Context())
		s, started, midnight := New(slog.New(slog.DiscardHandler)), make(chan int, 100), time.Now()
		go s.run(ctx, starter{start: func(due time.Time) { started <- int(due.Sub(midnight).Minutes()) }}, nil)
		use := func(version int, every string, removed bool) {
			definition := fmt.Sprintf(`{"document": {"dsl": "1.0.3", "namespace": "n", "name": "w", "version": "%d"},
				"schedule": {"every": %q}, "do": [{"a": {"set": {"a": 1}}}]}`, version, every)
			s.Use(&channel.Table{Channels: []*channel.Channel{{
				Namespace: "n", Name: "w", Draining: removed, Subscriptions: []*channel.Subscription{{Workflow: &flow.Workflow{Definition: definition}}},
			}}})
		}
		for minute := range 30 {
			use(minute/2, "PT2M", false)
			time.Sleep(time.Minute)
		}
		time.Sleep(time.Second)
		use(0, "PT7M", false)
		time.Sleep(10 * time.Minute)
		use(0, "PT7M", true)
		time.Sleep(time.Hour)
		stop()
		synctest.Wait()
		close(started)
		var got []int
		for minute := range started {
			got = append(got, minute)
		}
		var want []int
		for minute := 1; minute <= 40; minute++ {
			at := midnight.Add(time.Duration(minute) * time.Minute)
			if minute <= 30 && minute%2 == 0 || minute > 30 && at.Truncate(7*time.Minute).Equal(at) {
				want = append(want, minute)
			}
		}
		if !slices.Equal(got, want) {
			t.Errorf("runs have started in the minutes %v, want %v", got, want)
		}
	})
}
