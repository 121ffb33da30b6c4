package runs

import (
	"context"
	"fmt"
	"testing"

	"github.com/sidestep-dev/sidestep/channel/event"
	"github.com/sidestep-dev/sidestep/channel/flow"
	"github.com/sidestep-dev/sidestep/channel/internal/engine"
	"github.com/sidestep-dev/sidestep/channel/internal/enginetest"
	"github.com/sidestep-dev/sidestep/channel/internal/waits"
)

// start simulates a process start: it returns a new Canceller that has loaded the cancellations.
func start(t *testing.T, eng *engine.Engine) *Canceller {
	cn := &Canceller{
		Registry: New(Deps{
			Backend: eng.Backend, Tables: &eng.Tables, Sides: eng.Sides, Codec: &eng.Codec, Signer: &eng.Signer, Versions: &eng.Versions,
			Logger: eng.Warner, Claims: eng.Claims, Links: &waits.Links{Claims: eng.Claims},
		}),
		HurryOrders: func() {},
		Record:      func(context.Context, *flow.Step, *event.Event) error { return nil },
	}
	cn.Load(t.Context())
	return cn
}

func TestACancellationStopsItsRunInEveryProcessAndNoOtherRun(t *testing.T) {
	eng, s := enginetest.Idle(t, &flow.Subscription{})
	stopped, other := enginetest.NewTask(t, eng, s, "1"), enginetest.NewTask(t, eng, s, "2")
	first, hurried := start(t, eng), 0
	first.HurryOrders = func() { hurried++ }
	if _, err := first.Cancel(t.Context(), RunChoice{Namespace: "ns", ID: "1"}); err != nil || hurried != 1 {
		t.Fatalf("got %v, and the queues of keys were read %d times", err, hurried)
	}
	for i, cn := range []*Canceller{first, start(t, eng)} {
		if a, b := cn.Check(stopped, s).Verdict, cn.Check(other, s).Verdict; a != engine.Cancelled || b != engine.Undecided {
			t.Errorf("process %d has the verdicts %d and %d", i, a, b)
		}
		if left, err := cn.Runs(t.Context(), RunChoice{}); err != nil || len(left) != 1 || left[0].Run.ID != "2" {
			t.Errorf("process %d lists %v, %v", i, left, err)
		}
	}
}

func TestAFlagGoesWithTheLastCancellationOfItsNamespace(t *testing.T) {
	eng, s := enginetest.Idle(t, &flow.Subscription{})
	enginetest.NewTask(t, eng, s, "1")
	cn := start(t, eng)
	if _, err := cn.Cancel(t.Context(), RunChoice{Namespace: "ns", ID: "1"}); err != nil {
		t.Fatal(err)
	}
	for _, want := range []int{1, 0} {
		cn.keepFlags(t.Context(), true)
		if got, err := cn.listFlags(t.Context()); err != nil || len(got) != want {
			t.Errorf("got the flags %v (%v), want %d", got, err, want)
		}
		cn.known.change(func(all map[string]*Cancellation) { clear(all) })
	}
}

func TestNotices_HaveALimitForAllNamespacesWithAReserve(t *testing.T) {
	for percent, admitted := range map[int]bool{100: true, 150: false} {
		eng, s := enginetest.Idle(t, &flow.Subscription{})
		enginetest.NewTask(t, eng, s, "1")
		cn := start(t, eng)
		cn.known.change(func(all map[string]*Cancellation) {
			for i := range sharedCancellations * percent / 100 {
				all[fmt.Sprint(i)] = &Cancellation{Namespace: fmt.Sprint(i % 10)}
			}
		})
		notices := map[string][]byte{}
		for i := range maxMigrations * percent / 100 {
			notices[fmt.Sprint(migrationPrefix, i)] = fmt.Appendf(nil, `{"workflow": "%d/w"}`, i%10)
		}
		cn.migrations.change(notices)
		migrating := cn.PutMigration(t.Context(), s, Migration{}, []string{"1"})
		if _, err := cn.Cancel(t.Context(), RunChoice{Namespace: "ns", ID: "1"}); (err == nil) != admitted || (migrating == nil) != admitted {
			t.Errorf("others have %d%% of the limit: cancel says %v, and migrate %v", percent, err, migrating)
		}
	}
}
