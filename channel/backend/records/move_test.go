package records_test

import (
	"errors"
	"slices"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/channel/backend"
	"github.com/sidestep-dev/sidestep/channel/backend/faultbackend"
	"github.com/sidestep-dev/sidestep/channel/backend/records"
)

func publish(t *testing.T, b backend.Backend, log, data string) {
	t.Helper()
	if err := b.Publish(t.Context(), log, &backend.Record{Data: []byte(data)}); err != nil {
		t.Fatal(err)
	}
}

func TestAllThatAGroupHasMoves(t *testing.T) {
	for _, purpose := range []string{"", "retry-held"} {
		t.Run(purpose, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				_, b := newLogs(t, 3)
				publish(t, b, "ns/c", "main")
				retained := backend.SideLog("ns/c", group, backend.RetainedPrefix+"1")
				if err := backend.EnsureSideLog(t.Context(), b, retained); err != nil {
					t.Fatal(err)
				}
				publish(t, b, retained, "delivered")
				queues := backend.SideLog("ns/c", group, "retry-0"+backend.OrderedSuffix)
				if err := backend.EnsureSideLog(t.Context(), b, queues); err != nil {
					t.Fatal(err)
				}
				var want []string
				for i := range 200 {
					want = append(want, strconv.Itoa(i))
					publish(t, b, queues, want[i])
				}
				m := records.Move{From: records.Group{Log: "ns/c", Name: group}, To: records.Group{Log: "ns/to", Name: group}, Purpose: purpose}
				for range 2 { // Run is idempotent
					if err := m.Run(t.Context(), b); err != nil {
						t.Fatal(err)
					}
				}
				to := "ns/to"
				if purpose != "" {
					to = backend.SideLog(to, group, purpose)
				}
				if got := in(t, b, to); !slices.Equal(got, []string{"main"}) {
					t.Errorf("log %s has %q", to, got)
				}
				if got := in(t, b, backend.SideLog("ns/to", group, "dead-letters")); len(got) != 3 {
					t.Errorf("the side log has %q, want 3", got)
				}
				if got := in(t, b, backend.SideLog("ns/to", group, "retry-0"+backend.OrderedSuffix)); !slices.Equal(got, want) {
					t.Errorf("the queues of keys are not in their order: %q", got)
				}
				if got := in(t, b, retained); !slices.Equal(got, []string{"delivered"}) {
					t.Errorf("of delivered events %q are left", got)
				}
			})
		})
	}
}

// A move must finish even though the source group keeps receiving new events until it is deleted.
func TestAMoveFromAGrowingLogEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, b := newLogs(t, 0)
		var want []string
		for i := range 200 {
			want = append(want, strconv.Itoa(i))
			publish(t, b, "ns/c", want[i])
		}
		done := make(chan error)
		go func() {
			m := records.Move{From: records.Group{Log: "ns/c", Name: group, Ordered: true}, To: records.Group{Log: "ns/to", Name: group}, Growing: true}
			done <- m.Run(t.Context(), b)
		}()
		for ended := false; !ended; {
			select {
			case err := <-done:
				if err != nil {
					t.Fatal(err)
				}
				ended = true
			case <-time.After(time.Millisecond):
				publish(t, b, "ns/c", "later")
			}
		}
		if got := in(t, b, "ns/to"); len(got) < len(want) || !slices.Equal(got[:len(want)], want) {
			t.Errorf("%d records have moved, want %d in their order", len(got), len(want))
		}
	})
}

// A missing destination must be an error. If Run reported success, the caller would delete the source group and its records.
func TestAGroupHasNotMovedWhenItsDestinationIsMissing(t *testing.T) {
	_, store := newLogs(t, 0)
	b := faultbackend.New(store, nil)
	m := records.Move{From: records.Group{Log: "ns/none", Name: group}, To: records.Group{Log: "ns/to", Name: group}}
	if err := m.Run(t.Context(), b); err != nil {
		t.Errorf("without a group to move from: %v", err)
	}
	m.From.Log = "ns/c"
	publish(t, b, "ns/c", "x")
	b.SetPlan(faultbackend.Script(faultbackend.Rule{
		Op: faultbackend.Publish, First: 1, Last: -1, Fault: faultbackend.Fault{Do: faultbackend.Fail, Err: backend.ErrNotFound},
	}))
	if err := m.Run(t.Context(), b); !errors.Is(err, backend.ErrNotFound) {
		t.Errorf("with a destination that is gone: %v, want an error, as an event is left", err)
	}
}
