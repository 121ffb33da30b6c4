package runs

import (
	"context"
	"fmt"
	"testing"

	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/channel/internal/enginetest"
)

// fakeEngine does background work at once.
type fakeEngine struct{ hurried int }

func (*fakeEngine) Loop(_ string, run func(context.Context)) { run(context.Background()) }
func (e *fakeEngine) HurryOrders()                           { e.hurried++ }

func TestACancellationStopsItsRunInEveryProcessAndNoOtherRun(t *testing.T) {
	parts, s := enginetest.Parts(t, &flow.Subscription{})
	stopped, other := enginetest.NewTask(t, parts, s, "1"), enginetest.NewTask(t, parts, s, "2")
	var eng fakeEngine
	first, second := New(parts, &eng, nil), New(parts, new(fakeEngine), nil)
	first.Start()
	if _, err := first.Cancel(t.Context(), RunChoice{Namespace: "ns", ID: "1"}); err != nil || eng.hurried != 1 {
		t.Fatalf("got %v, and the queues of keys were read %d times", err, eng.hurried)
	}
	second.Start()
	for i, room := range []*Room{first, second} {
		if a, b := room.Check(stopped, s).Verdict, room.Check(other, s).Verdict; a != engine.Cancelled || b != engine.Undecided {
			t.Errorf("process %d has the verdicts %d and %d", i, a, b)
		}
		if left, err := room.Runs(t.Context(), RunChoice{}); err != nil || len(left) != 1 || left[0].Run.ID != "2" {
			t.Errorf("process %d lists %v, %v", i, left, err)
		}
	}
}

func TestAFlagGoesWithTheLastCancellationOfItsNamespace(t *testing.T) {
	parts, s := enginetest.Parts(t, &flow.Subscription{})
	enginetest.NewTask(t, parts, s, "1")
	room := New(parts, new(fakeEngine), nil)
	room.Start()
	if _, err := room.Cancel(t.Context(), RunChoice{Namespace: "ns", ID: "1"}); err != nil {
		t.Fatal(err)
	}
	for _, want := range []int{1, 0} {
		room.keepFlags(t.Context(), true)
		if got, err := room.listFlags(t.Context()); err != nil || len(got) != want {
			t.Errorf("got the flags %v (%v), want %d", got, err, want)
		}
		room.known.change(func(all map[string]*Cancellation) { clear(all) })
	}
}

func TestNotices_HaveALimitForAllNamespacesWithAReserve(t *testing.T) {
	for percent, admitted := range map[int]bool{100: true, 150: false} {
		parts, s := enginetest.Parts(t, &flow.Subscription{})
		enginetest.NewTask(t, parts, s, "1")
		room := New(parts, new(fakeEngine), nil)
		room.Start()
		room.known.change(func(all map[string]*Cancellation) {
			for i := range sharedCancellations * percent / 100 {
				all[fmt.Sprint(i)] = &Cancellation{Namespace: fmt.Sprint(i % 10)}
			}
		})
		notices := map[string][]byte{}
		for i := range maxMigrations * percent / 100 {
			notices[fmt.Sprint(migrationPrefix, i)] = fmt.Appendf(nil, `{"workflow": "%d/w"}`, i%10)
		}
		room.migrations.change(notices)
		migrating := room.PutMigration(t.Context(), s, Migration{}, []string{"1"})
		if _, err := room.Cancel(t.Context(), RunChoice{Namespace: "ns", ID: "1"}); (err == nil) != admitted || (migrating == nil) != admitted {
			t.Errorf("others have %d%% of the limit: cancel says %v, and migrate %v", percent, err, migrating)
		}
	}
}
