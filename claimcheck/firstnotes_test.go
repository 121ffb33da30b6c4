package claimcheck_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/sidestep-dev/sidestep/claimcheck"
	"github.com/sidestep-dev/sidestep/internal/testing/memstore"
)

// creator wraps a store and overrides its Create.
type creator struct {
	claimcheck.Store
	create func(ctx context.Context, name string, data []byte) error
}

func (c creator) Create(ctx context.Context, name string, data []byte) error {
	return c.create(ctx, name, data)
}

// wantOneFirst makes all Checkrooms call FirstNote for one name concurrently, and expects a single winner.
func wantOneFirst(t *testing.T, rooms ...*claimcheck.Checkroom) {
	t.Helper()
	got := make([]string, len(rooms))
	var all sync.WaitGroup
	for i, r := range rooms {
		all.Go(func() {
			text, err := r.FirstNote(t.Context(), "ns", "once-x", fmt.Append(nil, i), time.Hour, func([]byte) bool { return true })
			if got[i] = string(text); err != nil {
				t.Error(err)
			}
		})
	}
	all.Wait()
	if len(slices.Compact(slices.Clone(got))) != 1 {
		t.Errorf("the first notes are %q, want the same for all", got)
	}
}

// S3 and a NATS cluster report a name as taken while its object is still being created. The loser must wait until it is readable.
func TestANameThatIsBeingTakenIsAwaited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		inner := memstore.New()
		defer inner.Close()
		var taking sync.Map
		stores := map[string]claimcheck.Store{"a": creator{inner, func(ctx context.Context, name string, data []byte) error {
			if _, taken := taking.LoadOrStore(name, true); taken {
				return claimcheck.ErrExists
			}
			time.Sleep(2 * time.Second)
			return inner.Put(ctx, name, bytes.NewReader(data))
		}}}
		wantOneFirst(t, roomOf(t, stores, "a"), roomOf(t, stores, "a"))
	})
}

func TestANameThatIsNeverFreeNorThereIsUnavailable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		inner := memstore.New()
		defer inner.Close()
		r := roomOf(t, map[string]claimcheck.Store{"a": creator{inner, func(context.Context, string, []byte) error { return claimcheck.ErrExists }}}, "a")
		if _, err := r.FirstNote(t.Context(), "ns", "once-x", nil, time.Hour, nil); !errors.Is(err, claimcheck.ErrUnavailable) {
			t.Errorf("got %v, want ErrUnavailable", err)
		}
	})
}

func TestOneProcessGivesANameOnceOnAStoreWithoutConditions(t *testing.T) {
	for name, refuses := range map[string]bool{"it ignores them": false, "it refuses them": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				inner := memstore.New()
				defer inner.Close()
				r := roomOf(t, map[string]claimcheck.Store{"a": creator{inner, func(ctx context.Context, name string, data []byte) error {
					if time.Sleep(time.Second); refuses {
						return errors.ErrUnsupported
					}
					return inner.Put(ctx, name, bytes.NewReader(data))
				}}}, "a")
				wantOneFirst(t, r, r, r)
			})
		})
	}
}
